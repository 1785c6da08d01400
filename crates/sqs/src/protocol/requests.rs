//! Parses the calls that we serve.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::error::{Kind, Result, invalid};
use super::message_attributes::Attributes;
use super::move_tasks::{StartMove, parse_handle, queue_in};
use super::names::{QueueName, is_identifier};
use pilgrimage_core::record::replace_half_surrogates;

/// The largest request: 1 MiB of text in which JSON escapes every character.
pub const BODY_BYTES: usize = 7 * 1024 * 1024;
/// Most JSON values in a request. A parsed one can take a hundred times the memory of its text.
const VALUES: usize = 2_000;
/// The longest trace header that is passed on.
const TRACE_BYTES: usize = 1024;
pub(crate) const BATCH_ENTRIES: u32 = 10;

pub(crate) type Strings = BTreeMap<String, String>;

/// A call on one queue.
#[derive(Debug)]
pub(crate) enum Action {
    Create(Strings, Strings),
    GetUrl,
    Delete,
    Purge,
    GetAttributes(Vec<String>),
    SetAttributes(Strings),
    ListTags,
    Tag(Strings),
    Untag(Vec<String>),
    Send(Entries<Outgoing>),
    Receive(Receive),
    DeleteMessages(Entries<String>),
    ChangeVisibility(Entries<(String, i64)>),
    ListSources(List),
    StartMove(StartMove),
    CancelMove(Uuid),
    ListMoves(u32),
}

#[derive(Debug)]
pub(crate) enum Request {
    List(List),
    On(QueueName, Action),
}

/// The entries of a batch with their ids, or the one of a single call.
#[derive(Debug)]
pub(crate) struct Entries<T> {
    pub(crate) ids: Option<Vec<String>>,
    pub(crate) items: Vec<T>,
}

#[derive(Debug)]
pub(crate) struct List {
    pub(crate) prefix: String,
    pub(crate) after: String,
    pub(crate) max: Option<u32>,
}

#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    pub(crate) body: String,
    pub(crate) delay: Option<i64>,
    pub(crate) attributes: Attributes,
    pub(crate) system_attributes: Attributes,
    pub(crate) deduplication_id: Option<String>,
    pub(crate) group: Option<String>,
    /// The request's `X-Amzn-Trace-Id`.
    pub(crate) trace: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Receive {
    pub(crate) system_attributes: Vec<String>,
    pub(crate) attributes: Vec<String>,
    pub(crate) max: u32,
    pub(crate) visibility: Option<u32>,
    pub(crate) wait: Option<u32>,
    pub(crate) attempt_id: Option<String>,
}

pub(crate) const VISIBILITY: RangeInclusive<u32> = 0..=43_200;
pub(crate) const DELAY: RangeInclusive<u32> = 0..=900;
pub(crate) const WAIT: RangeInclusive<u32> = 0..=20;

pub(crate) fn within(name: &str, value: i64, range: RangeInclusive<u32>) -> Result<u32> {
    let valid = u32::try_from(value).ok().filter(|it| range.contains(it));
    valid.ok_or_else(|| {
        invalid(format!(
            "{name} must be a whole number from {} to {}",
            range.start(),
            range.end()
        ))
    })
}

/// The parameters that have not been read yet.
#[derive(Deserialize)]
struct Parameters(Map<String, Value>);

impl Parameters {
    fn optional<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>> {
        serde_json::from_value(self.0.remove(name).unwrap_or_default())
            .map_err(|error| invalid(format!("{name}: {error}")))
    }

    fn or_empty<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T> {
        Ok(self.optional(name)?.unwrap_or_default())
    }

    fn required<T: DeserializeOwned>(&mut self, name: &str) -> Result<T> {
        self.optional(name)?
            .ok_or_else(|| super::error::missing(name))
    }

    /// SDKs for dynamic languages pass on a number that was read from the environment as text.
    fn integer(&mut self, name: &str) -> Result<Option<i64>> {
        if let Some(value) = self.0.get_mut(name)
            && let Some(Ok(number)) = value.as_str().map(str::parse::<i64>)
        {
            *value = number.into();
        }
        self.optional(name)
    }

    fn bounded(&mut self, name: &str, range: RangeInclusive<u32>) -> Result<Option<u32>> {
        self.integer(name)?
            .map(|value| within(name, value, range))
            .transpose()
    }

    fn refuse_rest(&self) -> Result<()> {
        self.0.keys().next().map_or(Ok(()), |name| {
            Err(invalid(format!("the parameter {name} is not supported")))
        })
    }

    fn entries<T>(&mut self, call: &str, read: fn(&mut Self) -> Result<T>) -> Result<Entries<T>> {
        if !call.ends_with("Batch") {
            return Ok(Entries {
                ids: None,
                items: vec![read(self)?],
            });
        }
        let entries: Vec<Self> = self.or_empty("Entries")?;
        if entries.is_empty() {
            return Err(Kind::EmptyBatchRequest.because("a batch needs at least one entry"));
        }
        if (BATCH_ENTRIES as usize) < entries.len() {
            return Err(Kind::TooManyEntriesInBatchRequest.because(format!(
                "a batch has at most {BATCH_ENTRIES} entries, not {}",
                entries.len()
            )));
        }
        let (mut ids, mut items) = (Vec::new(), Vec::new());
        for mut entry in entries {
            let id: String = entry.required("Id")?;
            if !is_identifier(&id) {
                return Err(Kind::InvalidBatchEntryId.because(
                    "an entry's Id has 1 to 80 letters, digits, hyphens and underscores",
                ));
            }
            if ids.contains(&id) {
                return Err(
                    Kind::BatchEntryIdsNotDistinct.because(format!("two entries have the Id {id}"))
                );
            }
            ids.push(id);
            items.push(read(&mut entry)?);
            entry.refuse_rest()?;
        }
        Ok(Entries {
            ids: Some(ids),
            items,
        })
    }

    fn outgoing(&mut self) -> Result<Outgoing> {
        Ok(Outgoing {
            body: self.or_empty("MessageBody")?,
            delay: self.integer("DelaySeconds")?,
            attributes: self.or_empty("MessageAttributes")?,
            system_attributes: self.or_empty("MessageSystemAttributes")?,
            deduplication_id: self.optional("MessageDeduplicationId")?,
            group: self.optional("MessageGroupId")?,
            trace: None,
        })
    }

    /// A list in the form of the query protocol, which Celery 5.3 and 5.4 also send in JSON.
    fn numbered(&mut self, name: &str) -> Result<Vec<String>> {
        let items = (1..).map_while(|it| self.optional(&format!("{name}.{it}")).transpose());
        items.collect()
    }

    fn page(&mut self, prefix: String) -> Result<List> {
        Ok(List {
            prefix,
            after: self.or_empty("NextToken")?,
            max: self.bounded("MaxResults", 1..=1000)?,
        })
    }

    fn receive(&mut self) -> Result<Receive> {
        let names: [Vec<String>; 3] = [
            self.numbered("AttributeName")?,
            self.or_empty("AttributeNames")?,
            self.or_empty("MessageSystemAttributeNames")?,
        ];
        Ok(Receive {
            system_attributes: names.concat(),
            attributes: self.or_empty("MessageAttributeNames")?,
            max: self
                .bounded("MaxNumberOfMessages", 1..=BATCH_ENTRIES)?
                .unwrap_or(1),
            visibility: self.bounded("VisibilityTimeout", VISIBILITY)?,
            wait: self.bounded("WaitTimeSeconds", WAIT)?,
            attempt_id: self.optional("ReceiveRequestAttemptId")?,
        })
    }

    /// The Go SDK leaves a timeout of 0 out.
    fn visibility(&mut self) -> Result<(String, i64)> {
        Ok((
            self.required("ReceiptHandle")?,
            self.integer("VisibilityTimeout")?.unwrap_or(0),
        ))
    }

    fn request(&mut self, call: &str) -> Result<Request> {
        let action = match call {
            "ListQueues" => {
                let prefix = self.or_empty("QueueNamePrefix")?;
                return Ok(Request::List(self.page(prefix)?));
            }
            "CancelMessageMoveTask" => {
                let (name, id) = parse_handle(&self.required::<String>("TaskHandle")?)?;
                return Ok(Request::On(name, Action::CancelMove(id)));
            }
            "StartMessageMoveTask" => Action::StartMove(StartMove {
                source_arn: self.required("SourceArn")?,
                destination_arn: self
                    .optional("DestinationArn")?
                    .filter(|it: &String| !it.is_empty()),
                rate: self.bounded("MaxNumberOfMessagesPerSecond", 1..=500)?,
            }),
            "ListMessageMoveTasks" => {
                Action::ListMoves(self.bounded("MaxResults", 1..=10)?.unwrap_or(1))
            }
            "ListDeadLetterSourceQueues" => Action::ListSources(self.page(String::new())?),
            "AddPermission" | "RemovePermission" => {
                return Err(Kind::UnsupportedOperation.because(format!(
                    "Pilgrimage does not support the call {call}: grant rights with `pilgrimage acl`"
                )));
            }
            "CreateQueue" => Action::Create(self.or_empty("Attributes")?, self.or_empty("tags")?),
            "GetQueueUrl" => Action::GetUrl,
            "DeleteQueue" => Action::Delete,
            "PurgeQueue" => Action::Purge,
            "GetQueueAttributes" => Action::GetAttributes(self.or_empty("AttributeNames")?),
            "SetQueueAttributes" => Action::SetAttributes(self.required("Attributes")?),
            "ListQueueTags" => Action::ListTags,
            "TagQueue" => Action::Tag(self.required("Tags")?),
            "UntagQueue" => Action::Untag(self.required("TagKeys")?),
            "SendMessage" | "SendMessageBatch" => Action::Send(self.entries(call, Self::outgoing)?),
            "ReceiveMessage" => Action::Receive(self.receive()?),
            "DeleteMessage" | "DeleteMessageBatch" => {
                Action::DeleteMessages(self.entries(call, |it| it.required("ReceiptHandle"))?)
            }
            "ChangeMessageVisibility" | "ChangeMessageVisibilityBatch" => {
                Action::ChangeVisibility(self.entries(call, Self::visibility)?)
            }
            _ => {
                return Err(Kind::UnsupportedOperation
                    .because(format!("Pilgrimage does not support the call {call}")));
            }
        };
        let name = match &action {
            Action::StartMove(start) => queue_in("SourceArn", &start.source_arn)?,
            Action::ListMoves(_) => queue_in("SourceArn", &self.required::<String>("SourceArn")?)?,
            Action::Create(..) => QueueName::parse_new(&self.required::<String>("QueueName")?)?,
            Action::GetUrl => {
                // As in a URL, every account has the same queues.
                self.0.remove("QueueOwnerAWSAccountId");
                QueueName::parse(&self.required::<String>("QueueName")?)?
            }
            _ => QueueName::from_url(&self.required::<String>("QueueUrl")?)?,
        };
        Ok(Request::On(name, action))
    }
}

/// Refuses JSON with too many values, before it is parsed.
pub(crate) fn check_values(json: &[u8]) -> Result<()> {
    let (mut bytes, mut is_text, mut values) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_text = !is_text,
            b',' | b'[' | b'{' if !is_text => values += 1,
            _ => {}
        }
    }
    match VALUES < values {
        true => Err(invalid(format!(
            "the request has more than {VALUES} values; a batch has at most {BATCH_ENTRIES} entries"
        ))),
        false => Ok(()),
    }
}

impl Request {
    pub(crate) fn parse(call: &str, body: &[u8]) -> Result<Self> {
        check_values(body)?;
        // SQS allows neither half of a surrogate pair nor U+FFFF, so only the entries that have one fail.
        let is_batch = call == "SendMessageBatch";
        let replaced = is_batch.then(|| replace_half_surrogates(body, br"\uffff"));
        let body = replaced.as_ref().and_then(Option::as_deref).unwrap_or(body);
        let parsed = serde_json::from_slice(if body.is_empty() { b"{}" } else { body });
        let mut parameters: Parameters = parsed.map_err(|error| match error.to_string() {
            why if why.contains("hex escape") => {
                Kind::InvalidMessageContents.because("a text has half of a surrogate pair")
            }
            why => invalid(format!("the body is not a valid JSON object: {why}")),
        })?;
        let request = parameters.request(call)?;
        parameters.refuse_rest()?;
        Ok(request)
    }

    /// Gives the messages of a send the trace header of their request.
    pub(crate) fn traced(mut self, trace: Option<&str>) -> Self {
        let trace = trace.filter(|it| (1..=TRACE_BYTES).contains(&it.len()));
        if let Self::On(_, Action::Send(entries)) = &mut self {
            for message in &mut entries.items {
                message.trace = trace.map(Into::into);
            }
        }
        self
    }
}
