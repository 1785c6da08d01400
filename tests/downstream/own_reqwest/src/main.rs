//! Uses a reqwest client of its own first, then Pilgrimage's client and an embedded broker.
//!
//! `own_reqwest NODE_URL STORAGE_DIR`

use std::error::Error;

use pilgrimage::Broker;
use pilgrimage::client::{Client, Read};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Must come first: any call into Pilgrimage could set up process-wide state that hides a failure.
    let http = reqwest::Client::new();

    let mut arguments = std::env::args().skip(1);
    let url = arguments.next().ok_or("the node's URL is missing")?;
    let storage = arguments.next().ok_or("the storage directory is missing")?;
    let publish = http.post(format!("{url}/v1/topics/greetings/publish"));
    let response = publish.body("hello").send().await?;
    println!("reqwest got status {}", response.status().as_u16());

    let (client, topic) = (Client::new(&url)?, "greetings".parse()?);
    let page = client.read(&topic, None, &Read::default()).await?;
    println!("the client read {} record", page.records.len());

    let broker = Broker::new("broker1", 1, 1, storage).await?;
    broker.create_topic("greetings", None).await?;
    let stored = broker.publish_with_ack("greetings", "hello").await?;
    println!("the broker stored offset {}", stored.offset);
    broker.close().await;
    Ok(())
}
