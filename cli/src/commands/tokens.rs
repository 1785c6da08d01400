//! Browser tokens: `token create`.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use pilgrimage::api::v1::NewToken;
use pilgrimage::types::TopicName;

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input::{self, key::key_bytes};
use crate::output::{self, Output};

/// Issue tokens with which web pages read records.
#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print a token that reads one key of a topic, or the whole topic, and does nothing else.
    Create {
        /// The topic.
        #[arg(long, short)]
        topic: TopicName,
        /// The only key that the token reads. Default: the whole topic.
        #[arg(long, short, allow_negative_numbers = true)]
        key: Option<OsString>,
        /// KEY is in base64, as `consume` shows binary keys.
        #[arg(long, requires = "key")]
        base64: bool,
        /// How long the token is valid, from 1s to 24h. Default: 15m.
        #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
        expires_in: Option<u64>,
    },
}

/// Runs `token`.
pub(crate) async fn run(args: TokenArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let Action::Create {
        topic,
        key,
        base64,
        expires_in,
    } = args.action;
    let (mut new, reads) = match key {
        Some(key) => (
            NewToken::for_key(topic, key_bytes(&key, base64)?),
            "one key",
        ),
        None => (NewToken::for_topic(topic), "all records"),
    };
    new.expires_in = expires_in.map(output::millis);
    let issued = target.client()?.create_token(&new).await?;
    // The token is alone on stdout, for `TOKEN=$(pilgrimage token create ...)`.
    output.one(&issued, || {
        let (topic, end) = (&new.topic, &issued.expires_at);
        output::remark(&format!("The token reads {reads} of {topic} until {end}."));
        issued.token.expose().to_owned()
    })
}
