//! A mirror is an ordinary topic for every reader, and refuses stray writes. The suite needs no Apache Kafka.

use crate::support::{self, binary};

#[test]
#[ignore = "soak: takes minutes"]
fn a_mirror_is_read_like_any_topic_and_refuses_other_writes() {
    let mut suite = support::script("tests/kafka/suites/run");
    suite.arg("mirrored_topics").env("PILGRIMAGE_BIN", binary());
    assert!(suite.status().unwrap().success());
}
