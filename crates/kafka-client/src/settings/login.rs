//! The `sasl.*` settings.

use std::collections::BTreeMap;

use super::{SettingsError, Source, jaas, oauth, simple_name};
use crate::sasl::{Login, Mechanism, OAUTHBEARER, Password};

pub(super) const JAAS: &str = "sasl.jaas.config";
pub(super) const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
const REMEDY: &str = "use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or a client certificate, or else copy the topics with MirrorMaker 2";
const CREDENTIALS: &str = "username=\"NAME\" password=\"PASSWORD\"";

pub(super) fn read(source: &mut Source<'_>) -> Result<Login, SettingsError> {
    let Some(setting) = source.take(&["sasl.mechanism", "sasl.mechanisms"])? else {
        let problem = format!("is missing, and its default, GSSAPI, is not supported; {REMEDY}");
        return Err(source.error("sasl.mechanism", problem));
    };
    let mut all = Mechanism::ALL.into_iter();
    let mechanism = all.find(|it| it.name().eq_ignore_ascii_case(&setting.value));
    if mechanism.is_none() && !setting.value.eq_ignore_ascii_case(OAUTHBEARER) {
        let name = setting.value.split_whitespace().next().unwrap_or_default();
        let problem = format!("is {name}, which is not supported; {REMEDY}");
        return Err(source.error(setting.name, problem));
    }
    source.refuse_classes(&["sasl.client.callback.handler.class", "sasl.login.class"])?;
    match mechanism {
        Some(mechanism) => password(source, mechanism).map(Login::Password),
        None => {
            let form = "oauthbearer.OAuthBearerLoginModule required clientId=\"ID\" clientSecret=\"SECRET\"";
            let options = module_options(source, &["OAuthBearerLoginModule"], form)?;
            oauth::read(source, &options.unwrap_or_default()).map(Login::Bearer)
        }
    }
}

fn password(source: &mut Source<'_>, mechanism: Mechanism) -> Result<Password, SettingsError> {
    source.refuse_classes(&[LOGIN_HANDLER])?;
    let form = match mechanism {
        Mechanism::Plain => format!("plain.PlainLoginModule required {CREDENTIALS}"),
        _ => format!("scram.ScramLoginModule required {CREDENTIALS}"),
    };
    let modules = ["PlainLoginModule", "ScramLoginModule"];
    if let Some(mut options) = module_options(source, &modules, &form)? {
        let mut need = |name: &str| options.remove(name).ok_or_else(|| malformed(source, &form));
        return Ok(Password {
            mechanism,
            username: need("username")?,
            password: need("password")?,
            is_token: need("tokenauth").is_ok_and(|it| it.eq_ignore_ascii_case("true")),
        });
    }
    let username = source.take(&["sasl.username"])?;
    match (username, source.take(&["sasl.password"])?) {
        (Some(username), Some(password)) => Ok(Password {
            mechanism,
            username: username.value,
            password: password.value,
            is_token: false,
        }),
        (Some(_), None) => Err(source.error("sasl.password", "is missing; set it")),
        (None, Some(_)) => Err(source.error("sasl.username", "is missing; set it")),
        (None, None) => Err(source.error(
            JAAS,
            "is missing; set it to what Java's JAAS file has inside KafkaClient { }, or set sasl.username and sasl.password",
        )),
    }
}

/// The options of the login module, which must be one of `modules`. None without `sasl.jaas.config`.
fn module_options(
    source: &mut Source<'_>,
    modules: &[&str],
    form: &str,
) -> Result<Option<BTreeMap<String, String>>, SettingsError> {
    let Some(config) = source.take(&[JAAS])? else {
        return Ok(None);
    };
    let jaas = jaas::parse(&config.value).ok_or_else(|| malformed(source, form))?;
    if !modules.contains(&simple_name(&jaas.module)) {
        let problem = format!(
            "names a login module other than {}; {REMEDY}",
            modules.join(" and ")
        );
        return Err(source.error(JAAS, problem));
    }
    Ok(Some(jaas.options))
}

fn malformed(source: &Source<'_>, form: &str) -> SettingsError {
    let problem = format!(
        "must have this form, with a backslash at the end of each line but the last: org.apache.kafka.common.security.{form};"
    );
    source.error(JAAS, problem)
}
