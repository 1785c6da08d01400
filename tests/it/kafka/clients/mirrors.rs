//! A mirror is an ordinary topic for every reader, and refuses stray writes. The suite needs no Apache Kafka.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::binary;

#[test]
#[ignore = "soak: takes minutes"]
fn a_mirror_is_read_like_any_topic_and_refuses_other_writes() {
    let script = Path::new(ROOT).join("tests/kafka/suites/run");
    let mut suite = Command::new(script);
    suite.arg("mirrored_topics").env("PILGRIMAGE_BIN", binary());
    assert!(suite.status().unwrap().success());
}
