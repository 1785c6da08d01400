//! Converts between messages and records.

use std::collections::BTreeMap;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Serialize;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::error::{Kind, Result, invalid, missing};
use super::message_attributes::{
    self as attributes, Attribute, Attributes, as_text, is_text, md5, md5_of,
};
use super::names::{ACCOUNT, Endpoint};
use super::queue_attributes::Queue;
use super::requests::{DELAY, Outgoing, Receive, within};
use pilgrimage_broker::{DEAD_LETTER_HEADERS, Message, Placed};
use pilgrimage_core::record::{DELIVER_AFTER, Format, Record, hash_key};
use pilgrimage_core::types::{Offset, Partition, Timestamp};

const DEDUPLICATION_ID: &str = "aws.deduplication-id";
const TRACE_HEADER: &str = "aws.trace-header";

/// Stored nowhere, so that every record has one. The time tells apart the records of a topic that was created again.
fn id_at(
    topic: &str,
    Placed {
        partition,
        offset,
        timestamp,
    }: Placed,
) -> Uuid {
    let hash = hash_key(format!("{topic}/{partition}/{offset}/{}", timestamp.0).as_bytes());
    uuid::Builder::from_random_bytes(hash).into_uuid()
}

/// Has a fixed length, so that it sorts as a number and as text.
fn sequence_number(offset: Offset) -> String {
    format!("1{:019}", offset.0)
}

pub(crate) fn check_id(name: &str, id: Option<&str>) -> Result<()> {
    match id.is_none_or(|id| {
        (1..=128).contains(&id.len()) && id.bytes().all(|it| it.is_ascii_graphic())
    }) {
        true => Ok(()),
        false => Err(invalid(format!(
            "{name} has 1 to 128 ASCII letters, digits and punctuation marks"
        ))),
    }
}

/// The result of sending one message.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Sent {
    message_id: Uuid,
    #[serde(rename = "MD5OfMessageBody")]
    body_md5: String,
    #[serde(
        rename = "MD5OfMessageAttributes",
        skip_serializing_if = "Option::is_none"
    )]
    attributes_md5: Option<String>,
    #[serde(
        rename = "MD5OfMessageSystemAttributes",
        skip_serializing_if = "Option::is_none"
    )]
    system_attributes_md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence_number: Option<String>,
}

/// A valid message that is to be appended.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) record: Record,
    /// Equal for duplicates in a FIFO queue.
    pub(crate) identity: String,
    /// What that would be under the other `DeduplicationScope`.
    pub(crate) other_identity: String,
    sent: Sent,
}

impl Prepared {
    pub(crate) fn placed(self, queue: &Queue, place: Placed) -> Sent {
        Sent {
            message_id: id_at(queue.name.topic.as_str(), place),
            sequence_number: queue.profile.is_fifo.then(|| sequence_number(place.offset)),
            ..self.sent
        }
    }
}

impl Outgoing {
    pub(crate) fn size(&self) -> usize {
        self.body.len() + attributes::size(&self.attributes)
    }

    fn check(&self, max_bytes: u32) -> Result<()> {
        if self.body.is_empty() {
            return Err(missing("MessageBody"));
        }
        if (max_bytes as usize) < self.size() {
            return Err(invalid(format!(
                "the message has {} bytes, and the queue's MaximumMessageSize is {max_bytes}",
                self.size()
            )));
        }
        if !is_text(&self.body) {
            return Err(Kind::InvalidMessageContents
                .because("the body has control characters or half of a surrogate pair, which SQS does not allow"));
        }
        check_id("MessageGroupId", self.group.as_deref())?;
        check_id("MessageDeduplicationId", self.deduplication_id.as_deref())
    }

    fn delay_seconds(&self, queue: &Queue) -> Result<u32> {
        let seconds = match (self.delay, queue.profile.is_fifo) {
            (None, _) | (Some(0), true) => queue.profile.delay,
            (Some(seconds), false) => within("DelaySeconds", seconds, DELAY)?,
            (Some(_), true) => {
                return Err(invalid(
                    "a FIFO queue takes DelaySeconds only as an attribute of the queue",
                ));
            }
        };
        match queue
            .period_ms()
            .is_some_and(|ms| ms <= u64::from(seconds) * 1000)
        {
            true => Err(invalid(
                "DelaySeconds must be less than the queue's MessageRetentionPeriod",
            )),
            false => Ok(seconds),
        }
    }

    fn check_fifo(&self, Queue { profile, .. }: &Queue) -> Result<()> {
        match (&self.group, &self.deduplication_id) {
            (None, _) => Err(missing("MessageGroupId")),
            (_, None) if !profile.deduplicates_content => Err(invalid(
                "the message needs a MessageDeduplicationId, or the queue ContentBasedDeduplication",
            )),
            _ => Ok(()),
        }
    }

    fn effective_deduplication_id(&self, queue: &Queue) -> Result<Option<String>> {
        match (self.deduplication_id.clone(), queue.profile.is_fifo) {
            (None, false) => Ok(None),
            (Some(_), false) => Err(invalid("only a FIFO queue takes a MessageDeduplicationId")),
            (id, true) => {
                self.check_fifo(queue)?;
                Ok(id.or_else(|| Some(hex::encode(Sha256::digest(&self.body)))))
            }
        }
    }

    /// What fails a whole batch, and not only this entry.
    pub(crate) fn check_in_batch(&self, queue: &Queue) -> Result<()> {
        match queue.profile.is_fifo {
            true => self.check_fifo(queue).map_err(|it| invalid(it.message)),
            false => Ok(()),
        }
    }

    pub(crate) fn prepare(self, queue: &Queue) -> Result<Prepared> {
        self.check(queue.profile.max_bytes)?;
        let mut headers = attributes::to_headers(&self.attributes)?;
        for (name, it) in &self.system_attributes {
            if name != "AWSTraceHeader" || !it.is_string() {
                return Err(invalid(format!(
                    "the system attribute {name} is not supported: only AWSTraceHeader is, as a String"
                )));
            }
            headers.push((TRACE_HEADER.into(), it.value().into()));
        }
        if let Some(trace) = self
            .trace
            .clone()
            .filter(|_| self.system_attributes.is_empty())
        {
            headers.push((TRACE_HEADER.into(), trace.into()));
        }
        if let seconds @ 1.. = self.delay_seconds(queue)? {
            headers.push((DELIVER_AFTER.into(), format!("{seconds}s").into()));
        }
        let [mut identity, mut other_identity] = [String::new(), String::new()];
        if let Some(id) = self.effective_deduplication_id(queue)? {
            let profile = &queue.profile;
            let purges = profile
                .purges
                .map(|it| format!(" {it}"))
                .unwrap_or_default();
            let scopes = [
                profile.deduplicates_per_group,
                !profile.deduplicates_per_group,
            ];
            [identity, other_identity] = scopes.map(|is_per_group| {
                let group = self.group.as_deref().filter(|_| is_per_group);
                format!("{} {id}{purges}", group.unwrap_or_default())
            });
            headers.push((DEDUPLICATION_ID.into(), id.into()));
        }
        let sent = Sent {
            body_md5: md5(self.body.as_bytes()),
            attributes_md5: md5_of(&self.attributes),
            system_attributes_md5: md5_of(&self.system_attributes),
            ..Sent::default()
        };
        let record = Record {
            key: self.group.map(Into::into),
            headers,
            ..Record::text(self.body)
        };
        Ok(Prepared {
            record,
            identity,
            other_identity,
            sent,
        })
    }
}

fn header<T: FromStr>(record: &Record, name: &str) -> Option<T> {
    let (_, value) = record.headers.iter().rfind(|it| it.0 == name)?;
    as_text(value)?.parse().ok()
}

/// Where a message was sent. A dead letter keeps the id, time and receives of its original.
pub(crate) struct Origin {
    pub(crate) id: Uuid,
    pub(crate) sent: Timestamp,
    pub(crate) receives: u32,
    pub(crate) source_queue: Option<String>,
    pub(crate) partition: Partition,
    pub(crate) offset: Offset,
}

impl Origin {
    pub(crate) fn of(message: &Message) -> Self {
        let (partition, offset, timestamp) = (
            message.partition,
            message.record.offset,
            message.record.timestamp,
        );
        Self::of_dead_letter(message).unwrap_or_else(|| Self {
            id: id_at(
                message.topic.as_str(),
                Placed {
                    partition,
                    offset,
                    timestamp,
                },
            ),
            sent: timestamp,
            receives: message.attempt,
            source_queue: None,
            partition,
            offset,
        })
    }

    fn of_dead_letter(message: &Message) -> Option<Self> {
        let [queue, topic, partition, offset, timestamp, attempts, _] = DEAD_LETTER_HEADERS;
        let record = &message.record.record;
        let place = Placed {
            partition: Partition(header(record, partition)?),
            offset: Offset(header(record, offset)?),
            timestamp: Timestamp(header(record, timestamp)?),
        };
        Some(Self {
            id: id_at(&header::<String>(record, topic)?, place),
            sent: place.timestamp,
            receives: message.attempt.saturating_add(header(record, attempts)?),
            source_queue: header(record, queue),
            partition: place.partition,
            offset: place.offset,
        })
    }
}

/// A message as a receive returns it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Received {
    message_id: Uuid,
    receipt_handle: String,
    #[serde(rename = "MD5OfBody")]
    body_md5: String,
    body: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    attributes: BTreeMap<&'static str, String>,
    #[serde(
        rename = "MD5OfMessageAttributes",
        skip_serializing_if = "Option::is_none"
    )]
    attributes_md5: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    message_attributes: Attributes,
}

impl Receive {
    pub(crate) fn render(
        &self,
        queue: &Queue,
        endpoint: Endpoint<'_>,
        message: &Message,
        origin: &Origin,
        first_received: Timestamp,
    ) -> Received {
        let (record, is_fifo) = (&message.record.record, queue.profile.is_fifo);
        let mut message_attributes = attributes::from_headers(&record.headers, &self.attributes);
        let value = record.value.as_deref().unwrap_or_default();
        let body = match str::from_utf8(value) {
            Ok(text) if record.format != Format::Binary || is_text(text) => text.to_owned(),
            _ => {
                message_attributes.insert(
                    "pilgrimage.encoding".into(),
                    Attribute::new(b"base64", None),
                );
                BASE64_STANDARD.encode(value)
            }
        };
        let group = || match record.key.as_deref() {
            Some(key) => Some(as_text(key).map_or_else(|| BASE64_STANDARD.encode(key), Into::into)),
            // Consumers of FIFO queues expect one, and a record without a key is in no order with others.
            None => is_fifo.then(|| origin.id.to_string()),
        };
        let system: [(_, &dyn Fn() -> Option<String>); _] = [
            ("SenderId", &|| Some(ACCOUNT.into())),
            ("SentTimestamp", &|| Some(origin.sent.0.to_string())),
            ("ApproximateReceiveCount", &|| {
                Some(origin.receives.to_string())
            }),
            ("ApproximateFirstReceiveTimestamp", &|| {
                Some(first_received.0.to_string())
            }),
            ("MessageGroupId", &group),
            ("SequenceNumber", &|| {
                is_fifo.then(|| sequence_number(message.record.offset))
            }),
            (
                "MessageDeduplicationId",
                &|| match is_fifo && origin.source_queue.is_some() {
                    true => Some(origin.id.to_string()),
                    false => header(record, DEDUPLICATION_ID),
                },
            ),
            ("AWSTraceHeader", &|| header(record, TRACE_HEADER)),
            ("DeadLetterQueueSourceArn", &|| {
                origin.source_queue.as_ref().map(|it| endpoint.arn(it))
            }),
        ];
        let wanted = system.into_iter().filter(|(name, _)| {
            self.system_attributes
                .iter()
                .any(|it| it == name || it == "All")
        });
        Received {
            message_id: origin.id,
            receipt_handle: queue.name.receipt(message.token),
            body_md5: md5(body.as_bytes()),
            body,
            attributes: wanted
                .filter_map(|(name, value)| Some((name, value()?)))
                .collect(),
            attributes_md5: md5_of(&message_attributes),
            message_attributes,
        }
    }
}
