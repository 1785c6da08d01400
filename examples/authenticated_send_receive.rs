//! Sending and receiving as authenticated users, each limited by an ACL.
//!
//! `cargo run --example authenticated_send_receive`
#![allow(clippy::print_stdout)]

use std::error::Error;

use pilgrimage::Broker;
use pilgrimage::api::v1::UserPatch;
use pilgrimage::auth::{AclOperation, AclResource, AclRule, Credentials, Effect};
use pilgrimage::broker::UserBroker;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let storage = tempfile::tempdir()?;
    // The `Broker` itself may do everything. It hands out handles that may not.
    let broker = Broker::new("broker1", 1, 1, storage.path()).await?;
    broker.create_topic("orders", None).await?;
    let shop = user(&broker, "shop", AclOperation::Write).await?;
    let billing = user(&broker, "billing", AclOperation::Read).await?;

    let placed = shop.send_message("orders", "order 17").await?;
    println!("shop sent offset {}", placed.offset);
    let received = billing.receive_message("orders").await?;
    let value = received
        .and_then(|stored| stored.record.value)
        .unwrap_or_default();
    println!("billing received {}", String::from_utf8_lossy(&value));

    refused(shop.receive_message("orders").await)?;
    refused(billing.send_message("orders", "order 18").await)?;
    refused(shop.send_message("orders.eu", "order 19").await)?;

    // A handle follows later changes.
    broker.delete_user("shop").await?;
    refused(shop.send_message("orders", "order 20").await)?;

    broker.close().await;
    Ok(())
}

/// Creates a user who may do one thing with the topics `orders*`, and authenticates as that user.
async fn user(
    broker: &Broker,
    name: &str,
    operation: AclOperation,
) -> Result<UserBroker, Box<dyn Error>> {
    let password = uuid::Uuid::new_v4().to_string();
    broker
        .put_user(name, &UserPatch::default().password(password.as_str()))
        .await?;
    let rule = AclRule::new(
        name,
        Effect::Allow,
        [operation],
        AclResource::Topic,
        "orders*",
    );
    broker.create_acl(rule).await?;
    Ok(broker
        .authenticate(&Credentials::password(name, password))
        .await?)
}

fn refused<T>(result: Result<T, impl Error>) -> Result<(), Box<dyn Error>> {
    let error = result.err().ok_or("this should have been refused")?;
    println!("refused: {error}");
    Ok(())
}
