//! Credentials, files and variables as people and other programs write them.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pilgrimage_cluster::ClusterSecret;
use serde_json::json;

use crate::support::Node;
use crate::support::caller::acl_rule;
use crate::support::server::Server;
use crate::support::shell::{self, Ran, Shell};

const PASSWORD: &str = "Grüße aus Köln";

/// As PowerShell saves it.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn latin1_credentials_and_a_final_dot_are_accepted_and_an_unknown_user_is_reported() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin
        .put("/v1/users/ada", json!({"password": PASSWORD}))
        .await
        .expect(201);
    let latin1 = |password: &str| {
        let pair: Vec<u8> = format!("ada:{password}").chars().map(|c| c as u8).collect();
        admin.with_header("authorization", &format!("Basic {}", STANDARD.encode(pair)))
    };
    assert_eq!(latin1(PASSWORD).whoami().await.field("name"), "ada");
    latin1("Grüße aus Bonn").whoami().await.unauthorized();

    let qualified = admin.with_header("host", "log.example.org.:8080");
    qualified.get("/healthz").await.expect(200);

    for (principal, warns) in [
        ("adaa", true),
        ("ada", false),
        ("role:x", false),
        ("oidc:x", false),
    ] {
        let rule = acl_rule(&format!("{principal} deny read topic salaries"));
        let added = admin.post("/v1/acls", rule).await.expect(201);
        assert_eq!(added.json()["warning"].is_string(), warns, "{added:?}");
    }
}

#[tokio::test]
async fn every_command_reads_its_files_in_utf16() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let write = |name: &str, text: &str| std::fs::write(path(name), utf16(text)).unwrap();
    let convert = |name: &str| write(name, &std::fs::read_to_string(path(name)).unwrap());
    let run = |line: &str| shell::run(dir.path(), &Vec::from_iter(line.split(' ')));
    run("tls init").ok();
    run("keys generate master.key").ok();
    for name in [
        "tls/ca.pem",
        "tls/ca-key.pem",
        "tls/server.pem",
        "master.key",
    ] {
        convert(name);
    }
    run("tls client ada").ok();
    run("keys generate master.key --append").ok();
    write("secret", &ClusterSecret::generate().to_text());
    std::fs::set_permissions(path("secret"), Permissions::from_mode(0o600)).unwrap();
    write("password", &format!("{PASSWORD}\n"));
    write(
        "node.toml",
        "auth = true\nadmin_password_file = 'password'\nmaster_key_file = 'master.key'\ncluster_secret_file = 'secret'\n\
         tls_cert = 'tls/server.pem'\ntls_key = 'tls/server-key.pem'\n",
    );
    let mut start = shell::command(dir.path());
    start.args(["start", "--config", "node.toml"]);
    let node = Node::start_as(start, &path("data"), "127.0.0.1:0").await;
    let login = format!(
        "login -u admin --password-stdin --ca-file tls/ca.pem --url {}",
        node.url()
    );

    let shell = Shell { node, dir };
    let feed = |line: &str, text: &str| shell.feed(&Vec::from_iter(line.split(' ')), &utf16(text));
    feed(&login, &format!("{PASSWORD}\n")).ok();
    feed(
        "passwd --password-stdin",
        &format!("{PASSWORD}\nПароль два\n"),
    )
    .ok();
    feed(&login, "Пароль два").ok();
    for name in ["config/contexts.json", "config/credentials.json"] {
        let path = shell.dir.path().join(name);
        std::fs::write(&path, utf16(&std::fs::read_to_string(&path).unwrap())).unwrap();
    }
    let added = shell.run(&["acl", "add", "adaa", "--deny", "read", "--topic", "t"]);
    added.ok();
    assert!(
        added.err.starts_with("warning: there is no user adaa"),
        "{}",
        added.err
    );
    let role = "role:/Eng/Data Team";
    let added = shell.run(&["acl", "add", role, "--deny", "read", "--topic", "t"]);
    added.ok();
    let listed = shell.run(&["acl", "list", "--principal", role]);
    assert!(listed.text().contains("role:/eng/data team"));
}

#[test]
fn a_misspelt_variable_is_reported_without_its_value() {
    let dir = tempfile::tempdir().unwrap();
    for (line, code) in [
        (&["start", "--test-mode"][..], 0),
        (&["start", "--tls-cert", "no-key.pem"], 2),
        (&["context", "list"], 0),
    ] {
        let mut command = shell::command(dir.path());
        command.args(line).envs([
            ("PILGRIMAGE_MASTER_KEYFILE", "planted"),
            ("PILGRIMAGE_SERVICE_HOST", "127.0.0.1"),
        ]);
        let ran = Ran::new(line, command.output().unwrap());
        assert_eq!(ran.code, Some(code), "{}", ran.err);
        let warning = "PILGRIMAGE_MASTER_KEYFILE is unknown and ignored; the nearest known name is PILGRIMAGE_MASTER_KEY_FILE";
        assert!(ran.err.contains(warning), "{}", ran.err);
        assert!(
            !ran.err.contains("planted") && !ran.err.contains("SERVICE_HOST"),
            "{}",
            ran.err
        );
    }
}
