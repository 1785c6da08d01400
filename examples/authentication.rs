//! Authenticating with a password, a session token and an API key, and how each of them is revoked.
//!
//! `cargo run --example authentication`
#![allow(clippy::print_stdout)]

use std::error::Error;

use pilgrimage::Broker;
use pilgrimage::api::v1::{NewApiKey, UserPatch};
use pilgrimage::auth::Credentials;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let storage = tempfile::tempdir()?;
    let broker = Broker::new("broker1", 1, 1, storage.path()).await?;
    let password = "correct horse battery";
    let ada = UserPatch::default().password(password).roles(["consumer"]);
    broker.put_user("ada", &ada).await?;

    attempt(&broker, "password", &Credentials::password("ada", password)).await;
    attempt(
        &broker,
        "wrong password",
        &Credentials::password("ada", "guess"),
    )
    .await;

    let session = Credentials::Token(broker.login("ada", &password.into()).await?.token);
    attempt(&broker, "session", &session).await;
    broker.authenticate(&session).await?.logout().await?;
    attempt(&broker, "session after logout", &session).await;

    let created = broker
        .create_api_key(&NewApiKey::new("ada", "billing job"))
        .await?;
    let key = Credentials::Token(created.key.ok_or("a new key comes with its secret")?);
    attempt(&broker, "API key", &key).await;
    broker.delete_api_key(&created.id).await?;
    attempt(&broker, "revoked API key", &key).await;

    broker.close().await;
    Ok(())
}

async fn attempt(broker: &Broker, what: &str, credentials: &Credentials) {
    match broker.authenticate(credentials).await {
        Ok(user) => println!(
            "{what}: {} with roles {:?}",
            user.name(),
            user.identity().roles
        ),
        Err(error) => println!("{what}: refused, {error}"),
    }
}
