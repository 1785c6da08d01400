//! Writes and reads a record over HTTPS, and names no TLS crate or feature itself.
//!
//! `https_client NODE_URL [CA_FILE]`: without the file it trusts the system's roots.

use std::error::Error;

use pilgrimage::client::{Client, ClientOptions, ClientSecurity, ProduceOptions, Publish, Read};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let url = arguments.next().ok_or("the node's URL is missing")?;
    let client = match arguments.next() {
        Some(ca) => {
            let security = ClientSecurity::default().ca_pem(std::fs::read(ca)?);
            Client::secured(&url, ClientOptions::default(), security)?
        }
        None => Client::new(&url)?,
    };

    let (topic, options) = ("greetings".parse()?, ProduceOptions::default());
    let record = Publish::new("hello");
    client.publish(&topic, &record, &options).await?;
    let page = client.read(&topic, None, &Read::default()).await?;
    println!("records in the topic: {}", page.records.len());
    Ok(())
}
