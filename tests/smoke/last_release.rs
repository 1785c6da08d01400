//! The data of the last release opens whole and takes new writes.

use crate::support::released::single_node_opens;

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_opens_what_79beef0_stored() {
    single_node_opens("store-79beef0").await;
}
