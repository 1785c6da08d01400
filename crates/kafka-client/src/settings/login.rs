//! The `sasl.*` settings.

use super::{SettingsError, Source, jaas};
use crate::sasl::{Login, Mechanism};

const JAAS: &str = "sasl.jaas.config";
const REMEDY: &str = "use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or a client certificate, or else copy the topics with MirrorMaker 2";

pub(super) fn read(source: &mut Source<'_>) -> Result<Login, SettingsError> {
    let mechanism = mechanism(source)?;
    source.refuse_classes(&[
        "sasl.client.callback.handler.class",
        "sasl.login.callback.handler.class",
        "sasl.login.class",
    ])?;
    let Some(config) = source.take(&[JAAS])? else {
        let (username, password) = (
            source.take(&["sasl.username"])?,
            source.take(&["sasl.password"])?,
        );
        return match (username, password) {
            (Some(username), Some(password)) => Ok(Login {
                mechanism,
                username: username.value,
                password: password.value,
                is_token: false,
            }),
            (Some(_), None) => Err(source.error("sasl.password", "is missing; set it")),
            (None, Some(_)) => Err(source.error("sasl.username", "is missing; set it")),
            (None, None) => Err(source.error(
                JAAS,
                "is missing; set it, or sasl.username and sasl.password",
            )),
        };
    };
    let malformed = || {
        let module = match mechanism {
            Mechanism::Plain => "plain.PlainLoginModule",
            _ => "scram.ScramLoginModule",
        };
        let form = format!(
            "org.apache.kafka.common.security.{module} required username=\"NAME\" password=\"PASSWORD\";"
        );
        source.error(
            JAAS,
            format!(
                "must have this form, with a backslash at the end of each line but the last: {form}"
            ),
        )
    };
    let mut jaas = jaas::parse(&config.value).ok_or_else(malformed)?;
    // Programs that embed Kafka's client often move it to another package.
    if !matches!(
        jaas.module.rsplit('.').next(),
        Some("PlainLoginModule" | "ScramLoginModule")
    ) {
        let problem = format!(
            "names a login module other than PlainLoginModule and ScramLoginModule; {REMEDY}"
        );
        return Err(source.error(JAAS, problem));
    }
    Ok(Login {
        mechanism,
        username: jaas.options.remove("username").ok_or_else(malformed)?,
        password: jaas.options.remove("password").ok_or_else(malformed)?,
        is_token: (jaas.options.get("tokenauth")).is_some_and(|it| it.eq_ignore_ascii_case("true")),
    })
}

fn mechanism(source: &mut Source<'_>) -> Result<Mechanism, SettingsError> {
    let Some(setting) = source.take(&["sasl.mechanism", "sasl.mechanisms"])? else {
        let problem = format!("is missing, and its default, GSSAPI, is not supported; {REMEDY}");
        return Err(source.error("sasl.mechanism", problem));
    };
    let mut all = Mechanism::ALL.into_iter();
    all.find(|it| it.name().eq_ignore_ascii_case(&setting.value))
        .ok_or_else(|| {
            let name = setting.value.split_whitespace().next().unwrap_or_default();
            source.error(
                setting.name,
                format!("is {name}, which is not supported; {REMEDY}"),
            )
        })
}
