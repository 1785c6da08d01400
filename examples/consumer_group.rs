//! A group of two members shares the partitions of a topic; each works on several records at once, but
//! on those of one customer one after another. What a member had not finished when it died, the other
//! one gets.
//!
//! `cargo run --example consumer_group`
#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use pilgrimage::client::{Client, ProduceOptions, Publish};
use pilgrimage::config::{Config, Options};
use pilgrimage::server::Running;
use pilgrimage::types::{GroupName, TopicName, TopicPatch};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let storage = tempfile::tempdir()?;
    let options = Options {
        storage: Some(storage.path().join("data")),
        listen: Some("127.0.0.1:0".into()),
        ..Options::default()
    };
    let node = Running::start(Config::load(options, None)?).await?;
    let client = Client::new(&format!("http://{}", node.address()))?;

    let topic: TopicName = "orders".parse()?;
    let four = TopicPatch {
        partitions: Some(4),
        ..TopicPatch::default()
    };
    client.create_topic(&topic, &four).await?;
    for number in 0..200 {
        let order = Publish {
            key: Some(format!("customer-{}", number % 10)),
            ..Publish::new(number.to_string())
        };
        client
            .publish(&topic, &order, &ProduceOptions::default())
            .await?;
    }

    let group: GroupName = "billing".parse()?;
    let done = Arc::new(Mutex::new(BTreeMap::<String, Vec<u32>>::new()));
    let bill = |read: pilgrimage::api::v1::GroupRecord| {
        let done = done.clone();
        async move {
            let number = read.record.value.as_ref().map_or("", |value| value.get());
            let number = number.trim_matches('"').parse().unwrap_or_default();
            let customer = read.record.key.unwrap_or_default();
            let mut done = done.lock().unwrap_or_else(PoisonError::into_inner);
            done.entry(customer).or_default().push(number);
            Ok::<(), Infallible>(())
        }
    };
    let wait = Duration::from_millis(300);
    let mut ada = client.consumer(group.clone(), vec!["orders".into()]);
    let mut bob = client.consumer(group.clone(), vec!["orders".into()]);
    ada.request().limit = Some(20);
    bob.request().limit = Some(20);
    // Bob joins, gets something to do, and is never heard of again.
    bob.request().session_timeout = Some("1s".into());
    let taken = bob.poll(wait).await?.len();
    println!("a member took {taken} orders and died");

    // Ada gets the partitions when his session ends, with all that he had not finished.
    while client.group(&group).await?.lag != 0 {
        ada.each(8, wait, bill).await?;
    }
    ada.leave().await?;

    let done = done.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let in_order = done.values().all(|orders| orders.is_sorted());
    let count: usize = done.values().map(Vec::len).sum();
    println!("{count} orders of {} customers are billed", done.len());
    println!("each customer's in their order: {in_order}");
    node.shutdown().await?;
    Ok(())
}
