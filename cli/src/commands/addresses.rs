//! Finds the job, the record or the dead letter that an address names.

use pilgrimage::api::v1::{ConsumerKind, DeadLetterId, JobId};
use pilgrimage::client::{Client, Read, Start};
use pilgrimage::types::{Code, GroupName};

use crate::failure::{Exit, Failure};
use crate::input::address::{Address, Letter};

const LETTER_HINT: &str = "`dead-letters` lists the letters. If retention has deleted the message, give the position in \
    its LETTER column";

/// The id of the job at this address. A job's own id needs no request, and so outlasts its record.
pub(crate) async fn job_id(client: &Client, at: Address) -> Result<JobId, Failure> {
    let timestamp = match at.timestamp {
        Some(timestamp) => timestamp,
        None => stored_timestamp(client, &at).await?,
    };
    Ok(JobId::new(at.topic, at.partition.0, at.offset.0, timestamp))
}

/// Refuses a job's id whose offset now holds another record, because the routes for messages take only the offset.
pub(crate) async fn verify(client: &Client, at: &Address) -> Result<(), Failure> {
    if at.timestamp.is_some() && !at.matches(stored_timestamp(client, at).await?) {
        return Err(other_record(at));
    }
    Ok(())
}

/// The positions of these pending dead letters of a queue or subscription.
pub(crate) async fn letters(
    client: &Client,
    kind: ConsumerKind,
    consumer: &GroupName,
    letters: Vec<Letter>,
) -> Result<Vec<DeadLetterId>, Failure> {
    let mut found = Vec::new();
    for letter in letters {
        found.push(match letter {
            Letter::At(position) => position,
            Letter::Of(message) => letter_of(client, kind, consumer, &message).await?,
        });
    }
    Ok(found)
}

async fn letter_of(
    client: &Client,
    kind: ConsumerKind,
    consumer: &GroupName,
    at: &Address,
) -> Result<DeadLetterId, Failure> {
    let trace = client.trace_record(&at.topic, at.partition, at.offset);
    let Some(traced) = trace.await?.records.pop() else {
        return Err(no_record(at).hint(LETTER_HINT));
    };
    if !at.matches(traced.record.timestamp) {
        return Err(other_record(at));
    }
    let mut consumers = traced.consumers.iter();
    let own = consumers.find(|it| it.name == consumer.as_str() && it.kind == kind);
    own.and_then(|it| it.letter).ok_or_else(|| {
        let why = format!("{consumer} has no pending dead letter of {at}");
        Failure::new(Exit::NotFound, why).hint(format!("`pilgrimage trace {at}` shows its state"))
    })
}

async fn stored_timestamp(client: &Client, at: &Address) -> Result<i64, Failure> {
    let read = Read {
        from: Start::Offset(at.offset),
        limit: Some(1),
        ..Read::default()
    };
    // A redriven copy is a job too.
    let client = client.clone().with_redriven();
    let page = client.read(&at.topic, Some(at.partition), &read).await;
    let page = page.map_err(|error| match error.code() {
        Some(Code::OffsetTrimmed | Code::OffsetOutOfRange) => no_record(at),
        _ => error.into(),
    })?;
    let record = page.records.iter().find(|it| it.offset == at.offset.0);
    record.map(|it| it.timestamp).ok_or_else(|| no_record(at))
}

fn no_record(at: &Address) -> Failure {
    Failure::new(Exit::NotFound, format!("there is no record {at}"))
}

/// The failure for a job's id whose timestamp is not that of the record at its offset.
pub(crate) fn other_record(at: &Address) -> Failure {
    let why = format!("there is no job with this id: the record {at} has another timestamp");
    Failure::new(Exit::NotFound, why)
}
