//! Runs the tasks of many partitions inside a few tasks of the runtime.
//!
//! When writes are spread over many partitions, each has few of them. With a runtime task of its own, a partition would
//! be scheduled for every step of every write, and wake the journal's thread or a replication stream for that one
//! write. Here all partitions that are ready take their steps in one turn, and share those wake-ups.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, poll_fn};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{coop, yield_now};

use pilgrimage_core::tasks::Tasks;

const NAME: &str = "partition";

type Partition = BoxFuture<'static, ()>;

/// Spreads partitions over its shards. Each shard is a task of the runtime, which starts with its first partition.
pub(crate) struct Executor {
    shards: Box<[OnceLock<mpsc::UnboundedSender<Partition>>]>,
    next: AtomicUsize,
}

impl Default for Executor {
    /// One shard for every two workers: partitions take far less than half of a node's time.
    fn default() -> Self {
        let workers = Handle::try_current().map_or(1, |it| it.metrics().num_workers());
        Self {
            shards: (0..workers.div_ceil(2)).map(|_| OnceLock::new()).collect(),
            next: AtomicUsize::new(0),
        }
    }
}

impl Executor {
    /// Runs a partition, which must not block. As with [`Tasks::spawn`], shutdown waits for it, and its panic is
    /// reported and ends no other.
    pub(super) fn spawn(&self, tasks: &Tasks, partition: Partition) {
        let index = self.next.fetch_add(1, Ordering::Relaxed) % self.shards.len();
        let shard = self.shards[index].get_or_init(|| {
            let (shard, added) = mpsc::unbounded_channel();
            tasks.spawn(NAME, run_shard(tasks.clone(), added));
            shard
        });
        // The shard has ended, because the node is stopping.
        if let Err(refused) = shard.send(partition) {
            tasks.spawn(NAME, refused.0);
        }
    }
}

/// Ends with its last partition, once the node stops or the executor is gone.
async fn run_shard(tasks: Tasks, mut added: mpsc::UnboundedReceiver<Partition>) {
    let mut stop = pin!(tasks.stopping().cancelled_owned());
    let mut partitions = FuturesUnordered::new();
    let mut has_yielded = false;
    poll_fn(|cx| {
        // The worker first runs its other tasks, whose messages then share this turn.
        has_yielded = !has_yielded;
        if has_yielded {
            return pin!(yield_now()).poll(cx);
        }
        loop {
            let is_closed = loop {
                match added.poll_recv(cx) {
                    Poll::Ready(Some(mut partition)) => {
                        let run = poll_fn(move |cx| poll_within_budget(&mut partition, cx));
                        partitions.push(AssertUnwindSafe(run).catch_unwind());
                    }
                    polled => break polled.is_ready(),
                }
            };
            match std::task::ready!(partitions.poll_next_unpin(cx)) {
                Some(Ok(())) => {}
                Some(Err(_)) => {
                    tracing::error!(task = NAME, "task panicked");
                    tasks.report_panic(NAME);
                }
                None if is_closed => return Poll::Ready(()),
                None if added.is_closed() => return Poll::Pending,
                None => {
                    std::task::ready!(stop.as_mut().poll(cx));
                    added.close();
                }
            }
        }
    })
    .await;
}

/// Once the turn's budget is spent, every partition that is ready would be polled in vain. `FuturesUnordered` instead
/// ends the turn when its futures wake themselves.
fn poll_within_budget(partition: &mut Partition, cx: &mut Context<'_>) -> Poll<()> {
    if coop::has_budget_remaining() {
        return partition.poll_unpin(cx);
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(30);

    /// Starts a partition that ends when its sender is gone, and tells when it has.
    fn waiting(executor: &Executor, tasks: &Tasks) -> (oneshot::Sender<()>, oneshot::Receiver<()>) {
        let ((end, ends), (tell, ended)) = (oneshot::channel(), oneshot::channel());
        executor.spawn(tasks, ends.map(|_| tell.send(()).unwrap()).boxed());
        (end, ended)
    }

    #[tokio::test]
    async fn a_panic_is_reported_and_ends_no_other_partition() {
        let (executor, tasks) = (Executor::default(), Tasks::new());
        let (end, ended) = waiting(&executor, &tasks);
        executor.spawn(&tasks, async { panic!("on purpose") }.boxed());
        assert_eq!(tasks.panicked().await, "partition");
        drop(end);
        ended.await.unwrap();
    }

    #[tokio::test]
    async fn a_partition_that_is_always_ready_starves_none_of_a_thousand() {
        let (executor, tasks) = (Executor::default(), Tasks::new());
        let busy = async {
            loop {
                coop::consume_budget().await;
            }
        };
        executor.spawn(&tasks, busy.boxed());
        let others: Vec<_> = (0..1_000).map(|_| waiting(&executor, &tasks).1).collect();
        assert_eq!(tasks.running(), 1);
        for ended in others {
            ended.await.unwrap();
        }
    }

    #[tokio::test]
    async fn shutdown_waits_for_partitions_and_a_later_one_still_runs() {
        let (executor, tasks) = (Executor::default(), Tasks::new());
        let (end, mut ended) = waiting(&executor, &tasks);
        let mut shutdown = pin!(tasks.shutdown(DEADLINE));
        for _ in 0..10 {
            assert!(shutdown.as_mut().now_or_never().is_none());
            yield_now().await;
        }
        drop(end);
        shutdown.await.unwrap();
        ended.try_recv().unwrap();
        let (_, ended) = waiting(&executor, &tasks);
        ended.await.unwrap();
    }
}
