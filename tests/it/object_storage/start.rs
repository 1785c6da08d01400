//! A start that cannot work exits with its cause.

use std::io::ErrorKind;
use std::net::TcpListener;

use super::api::assert_records;
use super::site::{KEY, Site};

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_cannot_use_the_bucket_says_why_and_changes_nothing() {
    let mut site = Site::with_minio().await;
    site.encrypt();
    let refuses = |site: &Site, flags: &str, causes: &[&str]| {
        site.refuses("new", site.start_command("new", flags), causes);
    };

    let mut start = site.start_command("new", "");
    start.env("AWS_SECRET_ACCESS_KEY", "another-secret");
    site.refuses("new", start, &["credentials", "signature"]);
    let store = site.store.replace("s3://absent/prefix".to_owned());
    refuses(
        &site,
        "",
        &["does not exist", "no such bucket", "nosuchbucket"],
    );
    site.store = Some(site.directory_url("unmounted/bucket"));
    refuses(&site, "", &["unmounted"]);
    site.store = store;
    refuses(&site, "--restore", &["restore point"]);
    let objects = site.objects("");
    assert!(objects.is_empty(), "refused starts wrote {objects:?}");

    let node = site.start("one", "").await;
    node.create_cold("orders", 10).await;
    node.destroy();
    let owners = site.objects("owner/");
    refuses(&site, "", &["--restore"]);
    site.run("keys generate other.key").ok();
    for key in [None, Some("other.key")] {
        site.key = key;
        refuses(&site, "--restore", &["master key"]);
    }
    assert_eq!(site.objects("owner/"), owners, "after refused starts");

    // Neither the directory nor the bucket is spoiled.
    site.key = Some(KEY);
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..10);
}

#[test]
fn a_node_without_keys_does_not_contact_the_metadata_service_if_that_is_disabled() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let mut site = Site::without_store();
    site.store = Some("s3://bucket/prefix".to_owned());
    let mut start = site.start_command("one", "");
    start.env_remove("AWS_ACCESS_KEY_ID");
    start.env_remove("AWS_SECRET_ACCESS_KEY");
    start.env("AWS_METADATA_ENDPOINT", url);
    site.refuses("one", start, &["aws_access_key_id", "credentials"]);

    listener.set_nonblocking(true).unwrap();
    let connection = listener.accept().map_err(|error| error.kind());
    assert!(
        matches!(connection, Err(ErrorKind::WouldBlock)),
        "{connection:?}"
    );
}
