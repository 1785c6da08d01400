//! Properties files as people write them.

use super::{fixture, read};
use crate::sasl::{Login, Mechanism, Password};
use crate::{Settings, SettingsError};

const SASL: &str =
    "bootstrap.servers=a:1\nsecurity.protocol=sasl_plaintext\nsasl.mechanism=PLAIN\n";
const OAUTH: &str = "bootstrap.servers=a:1\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
    sasl.oauthbearer.token.endpoint.url=http://a/\nsasl.jaas.config=OAuthBearerLoginModule required clientId=a clientSecret=secret;\n";
const PROVIDERS: &str = "config.providers=f, d,e,v\nconfig.providers.f.class=a.FileConfigProvider\n\
    config.providers.d.class=a.DirectoryConfigProvider\nconfig.providers.e.class=a.EnvVarConfigProvider\nconfig.providers.v.class=a.Vault\n";
const SSL: &str = "bootstrap.servers=a:1\nsecurity.protocol=SSL\nssl.ca.location=ca.pem\n";

fn credentials(settings: &Settings) -> (&str, &str) {
    let Some(Login::Password(login)) = &settings.0.login else {
        panic!("{settings:?}");
    };
    (&login.username, &login.password)
}

#[test]
fn javas_syntax_is_read_in_each_encoding() {
    let text = "# a comment \\\r\n ! another\r\n\r\nclient.id=first\rbootstrap.servers : SASL_SSL://a:1 , \\ \r\n   [::1]:2,b, \r\n\
        client\\.id  K\u{f6}ln\\t\\u00e9\\ud83d\\ude00\\\\\\=  \r\n";
    let latin1 = Vec::from_iter(text.chars().map(|c| c as u8));
    for bytes in [text.into(), format!("\u{feff}{text}").into_bytes(), latin1] {
        let settings = read(bytes).unwrap();
        let servers = Vec::from_iter(settings.bootstrap().iter().map(ToString::to_string));
        assert_eq!(servers, ["a:1", "[::1]:2", "b:9092"]);
        assert_eq!(settings.0.client_id, "K\u{f6}ln\t\u{e9}\u{1f600}\\=");
        assert_eq!(settings.unused(), [""; 0]);
    }
}

#[test]
fn credentials_come_from_jaas_or_from_librdkafkas_settings() {
    let module =
        "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required";
    for (lines, password) in [
        (
            format!("{module} username=\"ada\" password=\"a b;='c\";"),
            "a b;='c",
        ),
        (
            format!("{module} \\\n  username = 'ada' \\\n  password='a\"b' ;"),
            "a\"b",
        ),
        (
            format!(r#"{module} password="a\\"b\\\\c" username=ada"#),
            r#"a"b\c"#,
        ),
        (
            format!(
                r#"{module} /* old="x" */ username=ada password="/*\\101\\477\\a"; // since May"#
            ),
            "/*A'7\x07",
        ),
        (
            "sasl.username=ada\nsasl.password=a\\nb\\\nacks=1".into(),
            "a\\nb\\",
        ),
    ] {
        let settings = read(format!("{SASL}{lines}")).unwrap();
        assert_eq!(credentials(&settings), ("ada", password));
        assert!(!format!("{settings:?}").contains(password));
    }
}

#[test]
fn config_providers_supply_values_from_files_and_the_environment() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("all"), "user=old\nuser=ada\n").unwrap();
    std::fs::write(directory.path().join("one"), "${e:PATH}\n").unwrap();
    let path = directory.path().display();
    let settings = read(format!(
        "{SASL}{PROVIDERS}sasl.username=${{f:{path}/all:user}}\nsasl.password=${{a}}${{e:CARGO_PKG_NAME}}/${{d:{path}:one}}"
    ))
    .unwrap();
    let password = concat!("${a}", env!("CARGO_PKG_NAME"), "/${e:PATH}");
    assert_eq!(credentials(&settings), ("ada", password));
    assert_eq!(settings.unused(), [""; 0]);
}

#[test]
fn settings_without_effect_are_named_without_their_values() {
    let settings =
        read("bootstrap.servers=a:1\ngroup.id=${env:G}\nsasl.password=secret\nsecret\nc2VjcmV0==")
            .unwrap();
    let (named, stray) = settings.unused().split_at(2);
    assert_eq!(
        named,
        [
            "The setting group.id has no effect on mirroring.",
            "The setting sasl.password has no effect, because security.protocol is PLAINTEXT.",
        ]
    );
    assert_eq!(
        Vec::from_iter(stray.iter().map(|it| &it[..9])),
        ["Line 4 of", "Line 5 of"]
    );
}

#[test]
fn an_unusable_setting_is_named_with_its_remedy() {
    for (base, lines, expected, remedy) in [
        ("", "", "bootstrap.servers", "kafka-1:9092"),
        (
            "",
            "bootstrap.servers=a:port",
            "bootstrap.servers",
            "kafka-1:9092",
        ),
        (
            SASL,
            "security.protocol=TLS",
            "security.protocol",
            "SASL_SSL",
        ),
        (SASL, "sasl.mechanism=", "sasl.mechanism", "GSSAPI"),
        (
            SASL,
            "sasl.mechanism=AWS_MSK_IAM",
            "sasl.mechanism",
            "MirrorMaker 2",
        ),
        (
            SASL,
            "sasl.login.class=A",
            "sasl.login.class",
            "MirrorMaker 2",
        ),
        (SASL, "", "sasl.jaas.config", "sasl.username"),
        (
            SASL,
            "sasl.jaas.config=a.Krb5LoginModule required;",
            "sasl.jaas.config",
            "MirrorMaker 2",
        ),
        (
            SASL,
            "sasl.jaas.config=PlainLoginModule required password='secret",
            "sasl.jaas.config",
            "this form",
        ),
        (
            SASL,
            "sasl.username=a\nsasl.password=${file:/secret:b}",
            "sasl.password",
            "the value itself",
        ),
        (
            SSL,
            "ssl.ca.location=absent.pem",
            "ssl.ca.location",
            "absent.pem",
        ),
        (
            OAUTH,
            "sasl.oauthbearer.token.endpoint.url=",
            "sasl.oauthbearer.token.endpoint.url",
            "missing",
        ),
        (
            OAUTH,
            "sasl.oauthbearer.token.endpoint.url=ftp://secret",
            "sasl.oauthbearer.token.endpoint.url",
            "https://",
        ),
        (
            OAUTH,
            "sasl.jaas.config=",
            "sasl.oauthbearer.client.credentials.client.id",
            "clientId",
        ),
        (
            OAUTH,
            "sasl.login.callback.handler.class=a.Handler",
            "sasl.login.callback.handler.class",
            "file: URL",
        ),
        (
            OAUTH,
            "sasl.oauthbearer.assertion.file=a",
            "sasl.oauthbearer.assertion.file",
            "file: URL",
        ),
        (
            OAUTH,
            "sasl.oauthbearer.extensions=auth=secret",
            "sasl.oauthbearer.extensions",
            "other than auth",
        ),
        (
            PROVIDERS,
            "bootstrap.servers=${v:a:b}",
            "bootstrap.servers",
            "a.Vault",
        ),
        (
            PROVIDERS,
            "bootstrap.servers=${e:PILGRIMAGE_UNSET}",
            "bootstrap.servers",
            "PILGRIMAGE_UNSET",
        ),
        (
            PROVIDERS,
            "bootstrap.servers=${f:/dev/null:key}",
            "bootstrap.servers",
            "key in /dev/null",
        ),
        (
            SSL,
            "ssl.keystore.type=PKCS11",
            "ssl.keystore.type",
            "PEM file",
        ),
        (
            SSL,
            "ssl.keystore.location=keystore.jceks\nssl.keystore.password=store-secret",
            "ssl.keystore.location",
            "keytool",
        ),
        (
            SSL,
            "ssl.keystore.location=two-passwords.p12\nssl.keystore.password=store-secret",
            "ssl.key.password",
            "missing or wrong",
        ),
        (SSL, "ssl.ca.location=make", "ssl.ca.location", "keytool"),
        (
            SSL,
            "ssl.ca.location=key.pem",
            "ssl.ca.location",
            "no certificate",
        ),
        (
            SSL,
            "ssl.truststore.location=truststore.p12",
            "ssl.truststore.password",
            "missing or wrong",
        ),
        (
            SSL,
            "ssl.keystore.location=keystore.jks\nssl.keystore.password=store-secret",
            "ssl.key.password",
            "missing or wrong",
        ),
        (
            SSL,
            "ssl.keystore.location=truststore.jks",
            "ssl.keystore.location",
            "no private key",
        ),
        (
            SSL,
            "ssl.certificate.location=leaf.pem",
            "ssl.certificate.location",
            "ssl.key.location",
        ),
        (
            SSL,
            "ssl.key.location=key.pem\nssl.certificate.location=ca.pem",
            "ssl.key.location",
            "without its certificate",
        ),
    ] {
        let Err(SettingsError::Setting {
            setting, problem, ..
        }) = read(format!("{base}{lines}"))
        else {
            panic!("{lines}");
        };
        assert_eq!(setting, expected);
        assert!(
            problem.contains(remedy) && !problem.replace("client.secret", "").contains("secret"),
            "{problem}"
        );
    }
}

#[test]
fn pem_may_be_inline_with_continued_lines_or_escaped_line_breaks() {
    for line_break in [" \\\n", "\\\n", "\\n"] {
        let inline = |name| {
            String::from_utf8(fixture(name))
                .unwrap()
                .trim()
                .replace('\n', line_break)
        };
        let (ca, leaf, key) = (
            inline("ca.pem"),
            inline("leaf.pem"),
            inline("encrypted-key.pem"),
        );
        let settings = read(format!(
            "bootstrap.servers=a:1\nsecurity.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.certificates={ca}\n\
             ssl.keystore.certificate.chain={ca}{line_break}{leaf}\nssl.keystore.key={key}\nssl.key.password=key-secret"
        ))
        .unwrap();
        assert_eq!(settings.unused(), [""; 0]);
        assert!(
            settings
                .0
                .tls
                .as_ref()
                .unwrap()
                .client_auth_cert_resolver
                .has_certs()
        );
    }
}

#[test]
fn scram_follows_rfc_7677_and_refuses_a_weak_or_foreign_challenge() {
    let login = Password {
        mechanism: Mechanism::ScramSha256,
        username: "user".into(),
        password: "pencil".into(),
        is_token: false,
    };
    let nonce = "rOprNGfwEbeRWgbNEkqO";
    let joined = format!("r={nonce}%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
    let respond = |nonce, count: u32| {
        login.final_message(
            nonce,
            format!("{joined},s=W22ZaJ0SNY7soEsUEjb6gQ==,i={count}").as_bytes(),
        )
    };
    assert_eq!(login.first_message(nonce), format!("n,,n=user,r={nonce}"));
    let (message, expected) = respond(nonce, 4096).unwrap();
    assert_eq!(
        message,
        format!("c=biws,{joined},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
    );
    assert!(expected.is_met_by(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
    assert!(
        !expected.is_met_by(b"v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")
            && !expected.is_met_by(b"")
    );
    assert!(
        respond(nonce, 1).is_err()
            && respond(nonce, u32::MAX).is_err()
            && respond("other", 4096).is_err()
    );
}
