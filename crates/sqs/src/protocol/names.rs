//! Queue names, and the URLs, ARNs and receipt handles that refer to them.

use std::fmt;

use super::error::{Error, Kind, Result, invalid, missing};
use pilgrimage_core::record::murmur2;
use pilgrimage_core::types::{GroupName, TopicName};
use pilgrimage_engine::queue::Token;

/// The AWS account in URLs and ARNs.
pub const ACCOUNT: &str = "000000000000";
const FIFO_SUFFIX: &str = ".fifo";
const NAME_BYTES: usize = 80;
/// ARNs are stored as clients have written them.
const ARN_BYTES: usize = 512;

/// The one name of a queue and its topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QueueName {
    pub(crate) queue: GroupName,
    pub(crate) topic: TopicName,
}

/// Whether it has the form of a new queue's name or a batch entry's id.
pub(crate) fn is_identifier(text: &str) -> bool {
    (1..=NAME_BYTES).contains(&text.len())
        && text
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
}

pub(crate) fn no_queue(name: impl fmt::Display) -> Error {
    Kind::QueueDoesNotExist.because(format!(
        "there is no queue {name} with a topic of that name"
    ))
}

impl QueueName {
    /// Takes any name that our own API allows.
    pub(crate) fn parse(name: &str) -> Result<Self> {
        let both = name
            .parse::<GroupName>()
            .ok()
            .zip(name.parse::<TopicName>().ok());
        let open = both.filter(|(queue, topic)| !queue.is_reserved() && !topic.is_internal());
        open.map(|(queue, topic)| Self { queue, topic })
            .ok_or_else(|| no_queue(name))
    }

    /// Takes only what SQS allows.
    pub(crate) fn parse_new(name: &str) -> Result<Self> {
        if NAME_BYTES < name.len() || !is_identifier(name.strip_suffix(FIFO_SUFFIX).unwrap_or(name))
        {
            return Err(invalid(
                "QueueName has 1 to 80 letters, digits, hyphens and underscores, and may end in .fifo",
            ));
        }
        Self::parse(name).map_err(|_| invalid(format!("the name {name} is reserved")))
    }

    /// The host and the account do not count, so a URL works through every node.
    pub(crate) fn from_url(url: &str) -> Result<Self> {
        let name = url.trim().trim_end_matches('/').rsplit('/').next();
        Self::parse(
            name.filter(|it| !it.is_empty())
                .ok_or_else(|| missing("QueueUrl"))?,
        )
    }

    pub(crate) fn from_arn(arn: &str) -> Option<Self> {
        match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", _, "sqs", _, _, name] if arn.len() <= ARN_BYTES => Self::parse(name).ok(),
            _ => None,
        }
    }

    pub(crate) fn is_fifo(&self) -> bool {
        self.queue.as_str().ends_with(FIFO_SUFFIX)
    }

    /// Queues that were created in the same millisecond issue equal tokens.
    fn receipt_prefix(&self) -> String {
        format!("{:08x}", murmur2(self.queue.as_str().as_bytes()))
    }

    pub(crate) fn receipt(&self, token: Token) -> String {
        format!("{}{token}", self.receipt_prefix())
    }

    pub(crate) fn token(&self, receipt: &str) -> Result<Token> {
        let token = receipt
            .strip_prefix(&self.receipt_prefix())
            .and_then(|it| it.parse().ok());
        token.ok_or_else(|| {
            Kind::ReceiptHandleIsInvalid.because(format!(
                "queue {} did not issue this receipt handle",
                self.queue
            ))
        })
    }
}

/// How the client addresses this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Endpoint<'a> {
    pub(crate) is_https: bool,
    pub(crate) host: &'a str,
    pub(crate) region: &'a str,
}

impl Endpoint<'_> {
    pub(crate) fn url(self, queue: impl fmt::Display) -> String {
        let scheme = if self.is_https { "https" } else { "http" };
        format!("{scheme}://{}/{ACCOUNT}/{queue}", self.host)
    }

    pub(crate) fn arn(self, queue: impl fmt::Display) -> String {
        format!("arn:aws:sqs:{}:{ACCOUNT}:{queue}", self.region)
    }
}
