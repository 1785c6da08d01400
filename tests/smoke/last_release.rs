//! The data of the last release opens whole and takes new writes.

use crate::support::released::single_node_opens;

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_opens_what_738ea33_stored() {
    single_node_opens("store-738ea33").await;
}
