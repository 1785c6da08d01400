//! Which mode the settings select, and which combinations are refused.

use super::*;

const EXPOSED: &str = "listen = '0.0.0.0:8080'";
const TLS: &str = "tls_cert = 'c'; tls_key = 'k'";
const OIDC: &str = "oidc_issuer = 'https://id.example'; oidc_audience = 'a'";

/// Loads a file whose lines are separated by semicolons here.
fn load(options: NodeOptions, file: &str) -> Result<NodeConfig, NodeConfigError> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pilgrimage.toml");
    std::fs::write(&path, file.replace("; ", "\n")).unwrap();
    NodeConfig::load(options, Some(&path))
}

#[test]
fn the_listener_and_the_settings_select_the_mode() {
    for (file, has_auth, scheme) in [
        ("", false, "http"),
        ("auth = true", true, "http"),
        (TLS, false, "https"),
        (OIDC, true, "http"),
        (&format!("{TLS}; tls_client_ca = 'ca'"), true, "https"),
        (&format!("{EXPOSED}; {TLS}"), true, "https"),
        (&format!("{EXPOSED}; allow_plaintext = true"), true, "http"),
        (&format!("{EXPOSED}; allow_anonymous = true"), false, "http"),
        (
            &format!("{EXPOSED}; allow_anonymous = true; {TLS}"),
            false,
            "https",
        ),
    ] {
        let config = load(NodeOptions::default(), file).unwrap();
        let mode = (config.auth.is_some(), config.scheme());
        assert_eq!(mode, (has_auth, scheme), "{file}");
    }
}

#[test]
fn contradictions_and_invalid_values_are_refused_by_name() {
    for (file, why) in [
        (EXPOSED, "--allow-plaintext"),
        (&format!("{EXPOSED}; auth = true"), "--tls-cert"),
        (
            &format!("{EXPOSED}; {TLS}; auth = false"),
            "--allow-anonymous",
        ),
        (
            "auth = true; allow_anonymous = true",
            "auth cannot be combined with allow_anonymous",
        ),
        (
            &format!("{OIDC}; auth = false"),
            "oidc_issuer cannot be combined with auth = false",
        ),
        ("tls_cert = 'c'", "tls_cert needs tls_key"),
        ("tls_key = 'k'", "tls_key needs tls_cert"),
        ("tls_client_ca = 'ca'", "tls_client_ca needs tls_cert"),
        (&format!("{TLS}; advertise = 'http://a'"), "https://"),
        ("oidc_issuer = 'https://a'", "needs oidc_audience"),
        ("oidc_roles_claim = 'a'", "needs oidc_issuer"),
        ("oidc_issuer = 'a:1'; oidc_audience = 'a'", "is not a URL"),
        (&format!("{OIDC}; oidc_user_claim = ''"), "not be empty"),
        ("oidc_client_id = 'a'", "needs oidc_issuer"),
        (
            &format!("{OIDC}; oidc_client_secret_file = 'a'"),
            "needs oidc_client_id",
        ),
        (
            &format!("{OIDC}; oidc_client_id = 'a'; oidc_scopes = 'openid,email'"),
            "must include openid",
        ),
        ("admin_password_file = 'p'", "needs auth"),
        ("reset_admin_password = true", "needs auth"),
        ("session_ttl = '1h'", "needs auth"),
        ("auth = true; session_ttl = '0s'", "between 1s and 365d"),
        ("auth = true; session_ttl = 3600", "with a unit"),
        (
            "tls_crt = 'c'",
            "`log_level`, `bootstrap_expect`, `finalize_without`",
        ),
        ("push_hosts = []", "push_hosts names no host"),
        ("push_hosts = ['https://a.test']", "without a scheme"),
        ("bootstrap_expect = 0", "between 1 and 1"),
        (
            "bootstrap_expect = 3; join = ['localhost:1']",
            "between 1 and 2",
        ),
        ("bootstrap_expect = 1; bootstrap = true", "be combined"),
        ("bootstrap_expect = 1; nodes = 3", "for a single node"),
    ] {
        let error = load(NodeOptions::default(), file).unwrap_err().to_string();
        assert!(error.contains(why), "{file}: {error}");
    }
}

#[test]
fn options_override_the_file() {
    let options = NodeOptions {
        admin_password: Some("hunter2 hunter2".into()),
        oidc_audience: Some("b".into()),
        ..NodeOptions::default()
    };
    let file = format!(
        "{OIDC}; oidc_user_claim = 'email'; admin_password_file = 'absent'; session_ttl = '1h'; \
         reset_admin_password = true; bootstrap_expect = 2; join = ['localhost:1']"
    );
    let config = load(options, &file).unwrap();
    assert!(!format!("{config:?}").contains("hunter2"));
    assert_eq!(config.bootstrap_expect, Some(2));
    let auth = config.auth.unwrap();
    assert_eq!(auth.admin_password, Some("hunter2 hunter2".into()));
    assert_eq!(auth.session_ttl, Some(Duration::from_secs(3600)));
    assert!(auth.reset_admin_password);
    let oidc = auth.oidc.unwrap();
    assert_eq!(
        [oidc.audience, oidc.user_claim, oidc.roles_claim],
        ["b", "email", "roles"]
    );
}

#[test]
fn a_password_in_the_configuration_file_is_refused_without_being_quoted() {
    for file in [
        "admin_password = 'hunter2'",
        "admin-password=hunter2",
        "PILGRIMAGE_ADMIN_PASSWORD=hunter2",
    ] {
        let error = load(NodeOptions::default(), file).unwrap_err();
        assert!(error.to_string().contains("use admin_password_file"));
        assert!(!format!("{error} {error:?}").contains("hunter2"));
    }
}

#[test]
fn a_password_file_is_read_as_editors_save_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("password");
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let options = NodeOptions {
            admin_password_file: Some(path.clone()),
            ..NodeOptions::default()
        };
        load(options, "auth = true").map(|config| config.auth.unwrap().admin_password.unwrap())
    };
    let windows = "\u{feff} pässword \r\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(unit).collect();
    for bytes in [
        Vec::from(" pässword "),
        Vec::from(" \n pässword \n \n"),
        Vec::from(windows),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        assert_eq!(read(&bytes).unwrap().expose(), " pässword ");
    }
    for (bytes, why) in [
        (&b"\n"[..], "is empty"),
        (b"admin\npassword\n", "one line"),
        (b"p\xe4ssword", "not UTF-8"),
        (&vec![b'x'; 5 << 20], "larger than"),
    ] {
        let error = read(bytes).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}
