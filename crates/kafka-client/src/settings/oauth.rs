//! The settings of OAUTHBEARER, as Java's client and librdkafka spell them.

use std::collections::BTreeMap;

use reqwest::Url;
use reqwest::redirect::Policy;

use super::login::{JAAS, LOGIN_HANDLER};
use super::properties::Property;
use super::{SettingsError, Source, tls};
use crate::oauth::{Bearer, Endpoint, Grant, Tokens};

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const CLIENT_ID: [&str; 2] = [
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.id",
];
const CLIENT_SECRET: [&str; 2] = [
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.secret",
];

type Options = BTreeMap<String, String>;

/// `options` are those of the login module.
pub(super) fn read(source: &mut Source<'_>, options: &Options) -> Result<Bearer, SettingsError> {
    refuse_other_grants(source)?;
    let url = source.take(&[URL])?.ok_or_else(|| {
        source.error(
            URL,
            "is missing; set it to where OAUTHBEARER gets its tokens",
        )
    })?;
    let url = Url::parse(&url.value).ok();
    let tokens = match url.as_ref().map(|it| (it, it.scheme())) {
        Some((url, "http" | "https")) => {
            let (grant, http) = (grant(source, options)?, client(source, url, options)?);
            Tokens::Endpoint(Box::new(Endpoint::new(url.clone(), grant, http)))
        }
        Some((url, "file")) if let Ok(path) = url.to_file_path() => Tokens::File(path),
        _ => return Err(source.error(URL, "must begin with https://, http:// or file:/")),
    };
    let extensions = extensions(source, options)?;
    Ok(Bearer { tokens, extensions })
}

fn refuse_other_grants(source: &mut Source<'_>) -> Result<(), SettingsError> {
    let remedy = format!(
        "remove it, and set {URL} with {} and {}, or to the file: URL of a token that another program renews",
        CLIENT_ID[0], CLIENT_SECRET[0]
    );
    let retrievers = [
        "DefaultJwtRetriever",
        "ClientCredentialsJwtRetriever",
        "FileJwtRetriever",
    ];
    for (name, known) in [
        (LOGIN_HANDLER, &["OAuthBearerLoginCallbackHandler"][..]),
        ("sasl.oauthbearer.jwt.retriever.class", &retrievers),
        ("sasl.oauthbearer.method", &["oidc", "OIDC"]),
        ("sasl.oauthbearer.grant.type", &["client_credentials"]),
        ("sasl.oauthbearer.assertion.file", &[]),
        ("sasl.oauthbearer.assertion.claim.iss", &[]),
    ] {
        if let Some(setting) = source.take(&[name])?
            && !known.contains(&super::simple_name(&setting.value))
        {
            let problem = format!("selects a way to get tokens that is not supported; {remedy}");
            return Err(source.error(name, problem));
        }
    }
    Ok(())
}

fn grant(source: &mut Source<'_>, options: &Options) -> Result<Grant, SettingsError> {
    let is_encoded = source.take(&["sasl.oauthbearer.header.urlencode"])?;
    let is_encoded = is_encoded.is_some_and(|it| it.value.eq_ignore_ascii_case("true"));
    // As in Java, a setting wins over the module's option.
    let mut either = |names: &[&'static str], option: &str| {
        let option = options.get(option).map(|it| it.trim().to_owned());
        let value = source.take(names)?.map(|it| it.value).or(option);
        Ok::<_, SettingsError>(value.filter(|it| !it.is_empty()))
    };
    let id = either(&CLIENT_ID, "clientId")?;
    let secret = either(&CLIENT_SECRET, "clientSecret")?;
    let scope = either(&["sasl.oauthbearer.scope"], "scope")?;
    let missing = |name, option: &str| {
        source.error(name, format!("is missing; set it, or {option} in {JAAS}"))
    };
    Ok(Grant {
        id: id.ok_or_else(|| missing(CLIENT_ID[0], "clientId"))?,
        secret: secret.ok_or_else(|| missing(CLIENT_SECRET[0], "clientSecret"))?,
        scope,
        is_encoded,
    })
}

/// As in Java, the `ssl.*` options of the login module apply to the endpoint, and the file's own settings do not.
fn client(
    source: &Source<'_>,
    url: &Url,
    options: &Options,
) -> Result<reqwest::Client, SettingsError> {
    let is_plain = url.scheme() == "http";
    // A redirect or a proxy must not see the secret.
    let mut builder = reqwest::Client::builder().redirect(Policy::none());
    if is_plain || pilgrimage_tls::is_loopback(url) {
        builder = builder.no_proxy();
    }
    if is_plain {
        builder = pilgrimage_tls::trust_only(builder, Vec::new());
    } else {
        // Java always checks the endpoint's name.
        let options = options.iter().filter(|it| it.0 != tls::NAME_CHECK);
        let properties = options.map(|(name, value)| Property {
            line: 0,
            name: name.clone(),
            value: value.clone(),
        });
        let config = tls::read(&mut Source::new(source.path, properties));
        builder = builder.use_preconfigured_tls(config.map_err(|error| match error {
            SettingsError::Setting {
                setting, problem, ..
            } => source.error(
                JAAS,
                format!("needs TLS for {URL}, but its {setting} {problem}"),
            ),
            other => other,
        })?);
    }
    let client = builder.build();
    client.map_err(|cause| source.error(URL, format!("cannot be used: {cause}")))
}

fn extensions(source: &mut Source<'_>, options: &Options) -> Result<Options, SettingsError> {
    let listed = source.take(&[EXTENSIONS])?;
    let listed = listed.iter().flat_map(|it| it.value.split(','));
    let listed = listed.map(|it| (EXTENSIONS, it.trim().split_once('=').unwrap_or((it, ""))));
    let prefixed = options.iter().filter_map(|(name, value)| {
        Some((JAAS, (name.strip_prefix("extension_")?, value.as_str())))
    });
    let checked = listed.chain(prefixed).map(|(setting, (name, value))| {
        // RFC 7628, section 3.1.
        let is_text = |c: char| c.is_ascii_graphic() || " \t\r\n".contains(c);
        let is_valid = !matches!(name, "" | "auth")
            && name.chars().all(|c| c.is_ascii_alphabetic())
            && !value.is_empty()
            && value.chars().all(is_text);
        let problem = "has an extension that is not valid; give it a name of letters other than auth, and a value in ASCII";
        match is_valid {
            true => Ok((name.to_owned(), value.to_owned())),
            false => Err(source.error(setting, problem)),
        }
    });
    checked.collect()
}
