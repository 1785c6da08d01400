//! The command line against nodes that require credentials, with and without TLS.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::Node;
use crate::support::shell::{Ran, command};

const ADMIN_PASSWORD: &str = "correct horse ";
const ADA_PASSWORD: &str = "battery staple";

/// A person at a shell, with a configuration directory of their own.
#[derive(Clone)]
struct Person {
    dir: PathBuf,
    env: Vec<(&'static str, String)>,
}

impl Person {
    fn new(dir: &Path, name: &str) -> Self {
        let dir = dir.to_owned();
        let config = dir.join(name).display().to_string();
        let env = vec![
            ("PILGRIMAGE_CONFIG_DIR", config),
            ("PILGRIMAGE_TOKEN", String::new()),
            ("PILGRIMAGE_CA_FILE", String::new()),
        ];
        Self { dir, env }
    }

    fn with(&self, name: &'static str, value: &str) -> Self {
        let mut changed = self.clone();
        changed.env.push((name, value.to_owned()));
        changed
    }

    fn run(&self, line: &str) -> Ran {
        self.feed(line, "")
    }

    fn feed(&self, line: &str, input: &str) -> Ran {
        let words: Vec<_> = line.split_whitespace().collect();
        let mut child = command(&self.dir)
            .args(&words)
            .envs(self.env.clone())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // The command may fail before it reads.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let ran = Ran::new(&words, child.wait_with_output().unwrap());
        let said = format!("{}{}", String::from_utf8_lossy(&ran.out), ran.err);
        assert!(
            !said.contains(ADMIN_PASSWORD) && !said.contains(ADA_PASSWORD),
            "{said}"
        );
        ran
    }

    fn login(&self, options: &str, password: &str) -> Ran {
        self.feed(
            &format!("login --password-stdin {options}"),
            &format!("{password}\r\n"),
        )
    }

    #[track_caller]
    fn name(&self, options: &str) -> Value {
        self.run(&format!("whoami -o json {options}")).json()["name"].clone()
    }
}

/// A node that requires credentials. Commands in `dir` find it without a URL.
async fn secured(dir: &Path, id: &str, options: &str) -> Node {
    let mut start = command(dir);
    start
        .args(["start", "--auth", "--id", id])
        .args(options.split_whitespace())
        .env("PILGRIMAGE_ADMIN_PASSWORD", ADMIN_PASSWORD);
    Node::start_as(start, &dir.join(id), "127.0.0.1:0").await
}

async fn secured_with_tls(dir: &Path, options: &str) -> Node {
    Person::new(dir, "tls").run("tls init --dir tls").ok();
    let options = format!("--tls-cert tls/server.pem --tls-key tls/server-key.pem {options}");
    secured(dir, "one", &options).await
}

/// The image's health check, for this node's port.
fn health_check(node: &Node) -> String {
    let docker = include_str!("../../../Dockerfile");
    let line = docker
        .lines()
        .find_map(|line| line.strip_prefix("    CMD "));
    let words: Vec<String> = serde_json::from_str(line.unwrap()).unwrap();
    words[1..]
        .join(" ")
        .replace("8080", node.url().rsplit(':').next().unwrap())
}

#[tokio::test]
async fn a_login_is_stored_privately_survives_passwd_and_is_revoked_by_logout() {
    let dir = tempfile::tempdir().unwrap();
    let node = secured(dir.path(), "one", "").await;
    let me = Person::new(dir.path(), "me");
    for line in [
        "topic list",
        "whoami",
        "send one hi",
        "status --id one",
        "produce t hi",
    ] {
        me.run(line).failed(4, "pilgrimage login");
    }
    assert!(me.run("status").text().ends_with(": ready"));
    me.run(&health_check(&node)).ok();
    me.run("login -u admin").failed(2, "--password-stdin");
    me.login("-u admin", "").failed(2, "empty");
    me.login("-u admin", ADMIN_PASSWORD.trim())
        .failed(4, "password");

    me.login("-u admin", ADMIN_PASSWORD).ok();
    assert_eq!(me.name(""), "admin");
    assert_eq!(me.run("status -o json").json()["id"], "one");
    let file = dir.path().join("me/credentials.json");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let stored_token = || {
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(!text.contains(ADMIN_PASSWORD) && !text.contains(ADA_PASSWORD));
        let stored: Value = serde_json::from_str(&text).unwrap();
        let token = stored["profiles"][0]["login"]["token"].as_str().unwrap();
        Person::new(dir.path(), "script").with("PILGRIMAGE_TOKEN", &format!(" {token}\n"))
    };
    let first = stored_token();
    assert_eq!(first.name(""), "admin");

    let passwd = |current| {
        me.feed(
            "passwd --password-stdin",
            &format!("{current}\n{ADA_PASSWORD}"),
        )
    };
    passwd("not the password").failed(4, "password");
    passwd(ADMIN_PASSWORD).ok();
    first.run("status").failed(4, "PILGRIMAGE_TOKEN is set");
    let second = stored_token();
    assert_eq!(second.name(""), "admin");

    assert_eq!(me.run("logout -o json").json()["revoked"], true);
    second.run("whoami").failed(4, "PILGRIMAGE_TOKEN");
    me.run("whoami").failed(4, "pilgrimage login");
    assert!(me.run("logout").text().starts_with("not logged in"));

    std::fs::write(&file, format!(r#"{{"profiles":"{ADA_PASSWORD}"}}"#)).unwrap();
    me.run("whoami").failed(1, "credentials.json");
}

#[tokio::test]
async fn users_keys_and_acls_are_managed() {
    let dir = tempfile::tempdir().unwrap();
    let _node = secured(dir.path(), "one", "").await;
    let (admin, ada) = (
        Person::new(dir.path(), "admin"),
        Person::new(dir.path(), "ada"),
    );
    admin.login("-u admin", ADMIN_PASSWORD).ok();
    admin.run("topic create orders-eu").ok();

    let create = "user create ada --role billing --requests-per-second 5000 --password-stdin";
    let created = admin.feed(create, ADA_PASSWORD);
    assert!(created.text().starts_with("user ada created"));
    assert!(created.err.contains("billing is not a built-in role"));
    admin.feed(create, ADA_PASSWORD).failed(4, "already exists");
    admin.run("user set ada").failed(2, "nothing to set");
    let user = admin
        .run("user set ada --bytes-per-second 1MiB -o json")
        .json();
    assert_eq!(
        user["limits"],
        json!({"requests_per_second": 5000, "bytes_per_second": 1 << 20})
    );
    assert_eq!(user["roles"], json!(["billing"]));
    admin.run("user set ada --requests-per-second none").ok();
    let user = admin.run("user describe ada -o json").json();
    assert_eq!(user["limits"], json!({"bytes_per_second": 1 << 20}));
    assert_eq!(admin.run("user list").text().lines().count(), 3);

    ada.login("-u ada", ADA_PASSWORD).ok();
    ada.run("user list").failed(4, "pilgrimage whoami");
    ada.run("produce orders-eu hi").failed(4, "ada may not");
    let acl = admin
        .run("acl add role:billing --allow read,write --topic orders* -o json")
        .json();
    ada.run("produce orders-eu hi").ok();
    let deny = admin
        .run("acl add ada --deny write --topic orders-eu -o json")
        .json();
    ada.run("produce orders-eu hi")
        .failed(4, "ada may not write");
    assert_eq!(
        admin.run("acl list -p role:billing -o json").json(),
        json!([acl])
    );
    assert!(admin.run("acl list").text().contains("read, write"));
    admin
        .run(&format!("acl delete {}", deny["id"].as_str().unwrap()))
        .ok();

    let key = admin
        .run("api-key create ci --user ada --expires-in 90d")
        .text()
        .to_owned();
    let robot = Person::new(dir.path(), "robot");
    robot.feed("login --token-stdin", "pgk_wrong").failed(4, "");
    robot.feed("login --token-stdin", &key).ok();
    robot.run("produce orders-eu hi").ok();
    assert_eq!(robot.run("logout -o json").json()["revoked"], false);
    let script = admin.with("PILGRIMAGE_TOKEN", &key);
    assert_eq!(script.name(""), "ada");
    let token = admin.run("token create --topic orders-eu --key /w== --base64 --expires-in 1h");
    assert!(token.text().starts_with("pgt_"));
    let page = admin.with("PILGRIMAGE_TOKEN", token.text());
    page.run("whoami").failed(4, "a browser token works only");
    let keys = admin.run("api-key list --user ada -o json").json();
    assert!(keys[0]["expires_at"].is_string() && keys[0]["key"].is_null());
    admin
        .run(&format!("api-key delete {key}"))
        .failed(2, "not the key itself");
    admin
        .run(&format!(
            "api-key delete {}",
            keys[0]["id"].as_str().unwrap()
        ))
        .ok();
    script.run("whoami").failed(4, "PILGRIMAGE_TOKEN");

    admin.run("user delete ada").failed(1, "--yes");
    admin.run("user delete ada --yes").ok();
    ada.run("whoami").failed(4, "pilgrimage login");
    for line in [
        "user describe ada",
        "user delete ada -y",
        "api-key delete 0",
        "acl delete 0",
    ] {
        admin.run(line).failed(3, "list` shows all");
    }
}

#[tokio::test]
async fn a_stored_login_goes_only_to_its_own_urls_and_context() {
    let dir = tempfile::tempdir().unwrap();
    let (node, other) = tokio::join!(
        secured(dir.path(), "one", ""),
        secured(dir.path(), "two", "")
    );
    let (url, other_url) = (node.url(), other.url());
    // The same node under another name would accept the token, if it were sent.
    let alias = url.replace("127.0.0.1", "localhost");
    let me = Person::new(dir.path(), "me");
    let first = me.login(&format!("-u admin --url {url} -o json"), ADMIN_PASSWORD);
    assert_eq!(first.json()["context"], "default");
    me.feed("user create ada --password-stdin", ADA_PASSWORD)
        .ok();
    me.run(&format!("whoami --url {alias}"))
        .failed(4, "pilgrimage login");
    me.run(&format!("whoami --url {url},{alias}"))
        .failed(4, "pilgrimage login");

    me.login(&format!("-u admin --url {other_url}"), ADMIN_PASSWORD)
        .ok();
    assert_eq!(
        me.run(&format!("node --url {other_url} -o json")).json()["id"],
        "two"
    );
    assert_eq!(me.run("node -o json").json()["id"], "one");

    me.run(&format!("context set ada {url}")).ok();
    me.run("whoami --context ada").failed(4, "pilgrimage login");
    me.login("-u ada --context ada", ADA_PASSWORD).ok();
    assert_eq!([me.name("--context ada"), me.name("")], ["ada", "admin"]);
    assert_eq!(me.run("context list -o json").json()[0]["user"], "ada");
    // The released format, which has no secrets.
    let contexts = json!({"current": "default", "contexts": {"ada": url, "default": url}});
    assert_eq!(me.run("context use default -o json").json(), contexts);

    assert!(
        me.run(&format!("context set ada {alias}"))
            .err
            .contains("removed")
    );
    me.run("whoami --context ada").failed(4, "pilgrimage login");
    me.run("context remove default").ok();
    me.run(&format!("whoami --url {url}"))
        .failed(4, "pilgrimage login");
}

#[tokio::test]
async fn every_command_works_over_tls_with_the_least_role() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = secured_with_tls(dir.path(), "").await;
    let admin = Person::new(dir.path(), "admin");
    admin
        .login("-u admin --ca-file tls/ca.pem", ADMIN_PASSWORD)
        .ok();
    let [producer, consumer, operator] = ["producer", "consumer", "operator"].map(|role| {
        admin.run(&format!("user create {role} --role {role}")).ok();
        let key = admin.run(&format!("api-key create test --user {role}"));
        Person::new(dir.path(), role)
            .with("PILGRIMAGE_TOKEN", key.text())
            .with("PILGRIMAGE_CA_FILE", "tls/ca.pem")
            .with("PILGRIMAGE_URL", &node.url())
    });
    operator.run("topic create t").ok();
    operator.run("queue set q --topic t").ok();
    producer.run("send one first --topic t").ok();
    producer
        .run("send nobody first --topic t")
        .failed(1, "No broker");
    producer.run("produce t second").ok();
    producer.run("topic describe t").ok();
    producer.run("status").ok();
    producer.run("consume --topic t").failed(4, "may not read");
    producer.run("stop --id one").failed(4, "producer may not");
    assert_eq!(consumer.run("consume one --topic t").text(), "first");
    for how in [
        "--topic t",
        "--topic t --from earliest --follow",
        "--topic t --group g",
        "--group q --queue",
    ] {
        let read = consumer.run(&format!("consume {how} -n 2 --format raw"));
        assert_eq!(read.text(), "first\nsecond", "{how}");
    }
    for line in [
        "status --id one",
        "node",
        "node list",
        "cluster",
        "group list",
        "queue list",
    ] {
        operator.run(line).ok();
    }
    for bench in ["produce", "consume --http2", "end-to-end --rate 1000"] {
        operator
            .run(&format!(
                "bench {bench} -n 20 --batch 10 -c 2 --rounds 1 --warmup 0"
            ))
            .ok();
    }

    // As in a container without the system's CAs.
    let bare = Person::new(dir.path(), "bare")
        .with("SSL_CERT_FILE", "none")
        .with("SSL_CERT_DIR", "none");
    assert!(bare.run(&health_check(&node)).text().contains("https://"));
    bare.run("whoami").failed(5, "--ca-file");
    let stop = tokio::task::spawn_blocking(move || bare.run("stop --id one"));
    assert_eq!(stop.await.unwrap().text(), "Broker stopped");
    assert!(node.wait_end().success());
}

/// Writes a CA to `NAME-ca.pem`, and its client certificate for `admin` to `NAME.pem` and `NAME-key.pem`.
fn client_certificate(dir: &Path, name: &str) {
    let params = |common_name: &str| {
        let mut params = rcgen::CertificateParams::default();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, common_name);
        params
    };
    let mut ca = params(name);
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca = rcgen::CertifiedIssuer::self_signed(ca, rcgen::KeyPair::generate().unwrap()).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let cert = params("admin").signed_by(&key, &ca).unwrap();
    for (suffix, pem) in [
        ("-ca", ca.pem()),
        ("", cert.pem()),
        ("-key", key.serialize_pem()),
    ] {
        std::fs::write(dir.join(format!("{name}{suffix}.pem")), pem).unwrap();
    }
}

#[tokio::test]
async fn a_context_stores_tls_settings_and_tls_errors_say_what_to_do() {
    let dir = tempfile::tempdir().unwrap();
    client_certificate(dir.path(), "good");
    client_certificate(dir.path(), "foreign");
    let node = secured_with_tls(dir.path(), "--tls-client-ca good-ca.pem").await;
    let (me, url) = (Person::new(dir.path(), "me"), node.url());
    me.run("whoami --ca-file foreign-ca.pem")
        .failed(5, "not signed by a trusted CA");
    me.run("whoami --ca-file missing.pem")
        .failed(2, "missing.pem");
    me.run("whoami --client-key good-key.pem")
        .failed(2, "--client-cert");
    me.run(&format!("whoami --url {}", url.replace("https", "http")))
        .failed(4, "https://");

    let tls = "--ca-file tls/ca.pem --client-cert good.pem --client-key good-key.pem";
    me.run(&format!("context set prod {url} {tls}")).ok();
    std::fs::remove_file(dir.path().join("tls/ca.pem")).unwrap();
    assert_eq!(me.run("whoami -o json").json()["method"], "certificate");
    me.run("whoami --client-cert good.pem")
        .failed(5, "private key");
    me.run("whoami --client-cert foreign.pem --client-key foreign-key.pem")
        .failed(5, "rejected the client certificate");
}

#[tokio::test]
async fn one_login_serves_every_broker_of_a_local_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = secured(dir.path(), "broker1", "--nodes 2").await;
    let me = Person::new(dir.path(), "me");
    me.login(&format!("-u admin --url {}", nodes.url()), ADMIN_PASSWORD)
        .ok();
    me.run("send broker2 hello").ok();
    assert_eq!(me.run("consume broker2").text(), "hello");
    me.run("status --id broker2").ok();
    assert!(nodes.terminate().success());
}
