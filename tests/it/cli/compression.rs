//! Compression between the command and nodes that are not on loopback.

use crate::support::receiver::{Receiver, status};
use crate::support::shell::command;

#[tokio::test(flavor = "multi_thread")]
async fn a_flag_turns_compression_off() {
    let (dir, proxy) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(404)),
    );
    for flags in [&[][..], &["--no-compression"]] {
        // The name is never resolved, because the request goes to the proxy.
        let mut list = command(dir.path());
        list.args(["queue", "list", "--url", "http://node.invalid"]);
        list.args(flags)
            .envs([("HTTP_PROXY", &proxy.url), ("http_proxy", &proxy.url)]);
        list.env_remove("NO_PROXY").env_remove("no_proxy");
        list.output().unwrap();
    }
    let requests = proxy.wait("/v1/queues", 2).await;
    let accepted = requests.iter().map(|it| it.header("accept-encoding"));
    assert_eq!(accepted.collect::<Vec<_>>(), ["zstd", ""]);
}
