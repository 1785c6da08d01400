//! The topic that drills write text values to.

use std::collections::BTreeMap;

use pilgrimage::client::{Client, Read};
use pilgrimage::types::{Partition, TopicName};

pub const PARTITIONS: u32 = 3;

/// The whole log: by partition, values in offset order.
pub async fn read_all(client: &Client, topic: &TopicName) -> BTreeMap<u32, Vec<String>> {
    let mut log = BTreeMap::new();
    for partition in 0..PARTITIONS {
        let mut values = Vec::new();
        let mut read = Read {
            limit: Some(10_000),
            ..Read::default()
        };
        loop {
            let page = client
                .read(topic, Some(Partition(partition)), &read)
                .await
                .unwrap();
            if page.records.is_empty() {
                break;
            }
            for record in page.records {
                assert_eq!(record.offset, values.len() as u64, "offsets are dense");
                values.push(serde_json::from_str::<String>(record.value.unwrap().get()).unwrap());
            }
            read.from = page.next.parse().unwrap();
        }
        log.insert(partition, values);
    }
    log
}
