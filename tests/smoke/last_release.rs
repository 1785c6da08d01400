//! The data of the last release opens whole and takes new writes.

use crate::support::released::single_node_opens;

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_opens_what_05eac2e_stored() {
    single_node_opens("store-05eac2e").await;
}
