//! Both ends of a stream, with a leader whose appends end when the test says so.

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::node::rpc::PartitionKey;
use crate::partition::Appended;
use pilgrimage_core::types::{Acks, Offset, Partition, Timestamp, TopicId};

type Outcome = oneshot::Receiver<Result<Answer, AskError>>;
/// An append at the leader, and what ends it.
type Running = (Bytes, oneshot::Sender<Option<Answer>>);

struct Stream {
    queue: mpsc::Sender<Queued>,
    running: mpsc::UnboundedReceiver<Running>,
    stop: CancellationToken,
    leader: JoinHandle<Result<(), StreamError>>,
}

impl Stream {
    fn open() -> Self {
        let (queue, mut queued) = mpsc::channel(QUEUED_APPENDS);
        let (requests, sent) = mpsc::channel(QUEUED_FRAMES);
        let (responses, answered) = mpsc::channel(QUEUED_FRAMES);
        let (started, running) = mpsc::unbounded_channel();
        let append = move |_, batches| {
            let (end, ended) = oneshot::channel();
            started.send((batches, end)).unwrap();
            async move { ended.await.unwrap() }
        };
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        tokio::spawn(async move { exchange(&mut queued, requests, body(answered)).await });
        Self {
            queue,
            running,
            stop,
            leader: tokio::spawn(serve_append_stream(body(sent), responses, stopped, append)),
        }
    }

    fn send(&self, value: &'static str) -> Outcome {
        let (queued, outcome) = queued(value);
        assert!(self.queue.try_send(queued).is_ok());
        outcome
    }

    /// Waits until the leader has `value`, as its next append.
    async fn expect(&mut self, value: &str) -> oneshot::Sender<Option<Answer>> {
        let (batches, end) = self.running.recv().await.unwrap();
        assert_eq!(batches, value);
        end
    }
}

/// An append to the partition whose number is the length of `value`.
fn queued(value: &'static str) -> (Queued, Outcome) {
    let append = Append {
        key: PartitionKey {
            topic: TopicId(uuid::Uuid::from_u128(1)),
            partition: Partition(value.len() as u32),
        },
        acks: Acks::All,
        expected: None,
        lengths: vec![value.len() as u32],
        claim: Default::default(),
    };
    let (reply, outcome) = oneshot::channel();
    let queued = Queued {
        append,
        batches: vec![value.into()],
        reply,
    };
    (queued, outcome)
}

fn appended_at(offset: u64) -> Option<Answer> {
    Some(Ok(Ok(vec![Appended {
        base_offset: Offset(offset),
        count: 1,
        append_time: Timestamp(0),
        replayed: None,
    }])))
}

async fn offset(outcome: Outcome) -> Result<u64, AskError> {
    let answer = outcome.await.unwrap()?;
    Ok(answer.unwrap().unwrap()[0].base_offset.0)
}

#[tokio::test]
async fn appends_to_several_partitions_share_a_frame_without_those_whose_callers_have_gone() {
    let (queue, mut waiting) = mpsc::channel(3);
    let mut outcomes = Vec::new();
    for (queued, outcome) in ["a", "bb", "ccc"].map(queued) {
        assert!(queue.try_send(queued).is_ok());
        outcomes.push(outcome);
    }
    drop(outcomes.remove(1));
    let ((frames, sent), (_responses, answered)) = (mpsc::channel(1), mpsc::channel(1));
    tokio::spawn(async move { exchange(&mut waiting, frames, body(answered)).await });
    let first = Messages::new(body(sent)).next::<Requests>().await;
    let (requests, batches) = first.unwrap().unwrap();
    let partitions = requests.iter().map(|(_, append)| append.key.partition.0);
    assert_eq!(partitions.collect::<Vec<_>>(), [1, 3]);
    assert_eq!(batches, "accc");
}

#[tokio::test]
async fn an_append_that_cannot_commit_holds_up_no_other() {
    let mut stream = Stream::open();
    let (slow, fast) = (stream.send("slow"), stream.send("a"));
    let end_slow = stream.expect("slow").await;
    stream.expect("a").await.send(appended_at(1)).unwrap();
    assert_eq!(offset(fast).await, Ok(1));
    let later = stream.send("bb");
    stream.expect("bb").await.send(appended_at(2)).unwrap();
    assert_eq!(offset(later).await, Ok(2));
    end_slow.send(appended_at(3)).unwrap();
    assert_eq!(offset(slow).await, Ok(3));
}

#[tokio::test]
async fn an_append_that_the_leader_did_not_take_may_be_sent_again() {
    let mut stream = Stream::open();
    let refused = stream.send("a");
    stream.expect("a").await.send(None).unwrap();
    assert!(matches!(offset(refused).await, Err(AskError::NotSent(_))));
}

#[tokio::test]
async fn a_leader_that_stops_finishes_what_it_has_read_and_disowns_the_rest() {
    let mut stream = Stream::open();
    let read = stream.send("a");
    let end = stream.expect("a").await;
    stream.stop.cancel();
    let unread = stream.send("bb");
    while stream.queue.capacity() < QUEUED_APPENDS {
        tokio::task::yield_now().await;
    }
    end.send(appended_at(1)).unwrap();
    assert_eq!(offset(read).await, Ok(1));
    assert!(matches!(offset(unread).await, Err(AskError::NotSent(_))));
    assert!(stream.running.recv().await.is_none());
}

#[tokio::test]
async fn the_outcome_is_unknown_if_the_stream_ends_without_its_last_frame() {
    let mut stream = Stream::open();
    let unanswered = stream.send("a");
    let _end = stream.expect("a").await;
    stream.leader.abort();
    assert!(matches!(offset(unanswered).await, Err(AskError::Lost(_))));
}

#[tokio::test]
async fn a_stream_that_is_replaced_ends_after_its_last_response() {
    let mut stream = Stream::open();
    let last = stream.send("a");
    let end = stream.expect("a").await;
    drop(stream.queue);
    end.send(appended_at(1)).unwrap();
    assert_eq!(offset(last).await, Ok(1));
    stream.leader.await.unwrap().unwrap();
}
