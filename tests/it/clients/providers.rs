//! Sources accept what the providers' own libraries sign. The scripts are in tests/providers.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::Node;

#[tokio::test]
async fn sources_store_once_what_the_providers_libraries_sign() {
    let node = Node::start().await;
    let script = Path::new(ROOT).join("tests/providers/run");
    let status = Command::new(script).arg(node.url()).status();
    assert!(status.unwrap().success());
}
