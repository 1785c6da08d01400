//! Certificates that are self-signed, concatenated in any way, or about to expire.

use std::future::ready;

use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};

use crate::support::tls_site::{Process, Site, TLS};
use crate::support::wait_until;

/// Writes a certificate as `openssl req -x509` makes it, with its key, to `file`. Returns when it expires.
fn self_signed(site: &Site, file: &str, name: &str, days: i64) -> i64 {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let end =
        (Timestamp::now() + SignedDuration::from_hours(24 * days)).to_zoned_datetime(TimeZone::UTC);
    params.not_after = rcgen::date_time_ymd(end.year().into(), end.month() as u8, end.day() as u8);
    let key = KeyPair::generate().unwrap();
    site.write(
        file,
        &(params.self_signed(&key).unwrap().pem() + &key.serialize_pem()),
    );
    params.not_after.unix_timestamp()
}

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_where_it_is_given_as_the_ca() {
    let site = Site::new();
    for name in ["node", "admin", "other"] {
        self_signed(&site, &format!("{name}.pem"), name, 30);
    }
    let node = site
        .start("--tls-cert node.pem --tls-key node.pem --tls-client-ca admin.pem")
        .await;
    let whoami = |ca: &str, own: &str| {
        let url = node.url();
        site.run(&format!(
            "whoami -o json --url {url} --ca-file {ca}.pem --client-cert {own}.pem"
        ))
    };
    assert_eq!(whoami("node", "admin").json()["name"], "admin");
    whoami("other", "admin").failed(5, "not signed by a trusted CA");
    whoami("node", "other").failed(5, "rejected the client certificate");

    // A delivery gets through the handshake, and then lacks credentials.
    site.write(
        "roots.pem",
        &format!(
            "{}{}",
            site.read("tls/ca.pem").trim_end(),
            site.read("node.pem")
        ),
    );
    let mut start = site.command("start --listen 0 --id sender --storage sender");
    start.env("SSL_CERT_FILE", site.path("roots.pem"));
    let sender = Process::spawn(&mut start).ready().await;
    let (from, to) = (sender.url(), node.url());
    site.run(&format!(
        "subscription create out {to}/v1/topics/in/publish --topic t --url {from}"
    ))
    .ok();
    let tested = site.curl(
        &format!("{from}/v1/subscriptions/out/test"),
        "--request POST",
    );
    assert_eq!(tested.json()["status"], 401, "{tested:?}");
}

#[tokio::test]
async fn pem_files_work_in_any_order_and_without_final_newlines() {
    let site = Site::new();
    site.run("tls init --dir other").ok();
    site.run("tls client admin").ok();
    let join = |file: &str, parts: &[&str]| {
        let parts = parts
            .iter()
            .map(|part| site.read(&format!("{part}.pem")).trim_end().to_owned());
        site.write(file, &parts.collect::<String>());
    };
    join("node.pem", &["tls/server-key", "tls/ca", "tls/server"]);
    join("roots.pem", &["other/ca", "tls/ca"]);
    join(
        "admin.pem",
        &["tls/ca", "tls/client-admin", "tls/client-admin-key"],
    );
    let node = site
        .start("--tls-cert node.pem --tls-key node.pem --tls-client-ca roots.pem")
        .await;
    let url = node.url();
    let whoami = format!("whoami -o json --url {url} --ca-file roots.pem --client-cert admin.pem");
    assert_eq!(site.run(&whoami).json()["name"], "admin");
    assert_eq!(site.curl(&format!("{url}/healthz"), "").status, 200);
}

#[tokio::test]
async fn an_expiring_or_expired_certificate_gets_a_warning_and_a_metric() {
    let site = Site::new();
    let renew = |days| {
        let expiry = self_signed(&site, "tls/server.pem", "node", days);
        site.write("tls/server-key.pem", &site.read("tls/server.pem"));
        expiry
    };
    let expiry = renew(5);
    site.write("tls/ca.pem", &site.read("tls/server.pem"));
    let mut node = site.start(TLS).await;
    node.wait_for_output("a certificate in tls_cert expires soon")
        .await;
    let (url, name) = (
        node.url() + "/metrics",
        pilgrimage_core::telemetry::TLS_CERTIFICATE_EXPIRY,
    );
    let line = format!("{name}{{setting=\"tls_cert\"}} {expiry}\n");
    wait_until(&line, || ready(site.curl(&url, "").body.contains(&line))).await;

    renew(-2);
    node.wait_for_output("a certificate in tls_cert expired at")
        .await;
}
