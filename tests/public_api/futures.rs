//! The futures of the main methods are `Send`, so programs can spawn them. A value held across an
//! `.await` can take that away without a change to the signature.

use pilgrimage::broker::{Broker, UserBroker};
use pilgrimage::client::{Client, JobEvents, JobWorker, Jobs, RunningJob};
use pilgrimage::types::FetchPosition;

use crate::any;

fn is_send(_: impl Future + Send) {}

fn broker(broker: &Broker) {
    is_send(broker.abort_kafka_transaction(any()));
    is_send(broker.acknowledge(any(), any()));
    is_send(broker.acquire(any(), any()));
    is_send(broker.close());
    is_send(broker.commit(any(), any(), any()));
    is_send(broker.create_topic(any(), 1));
    is_send(broker.delete_topic(any()));
    is_send(broker.fetch(any(), any(), any::<FetchPosition>(), any()));
    is_send(broker.findings());
    is_send(broker.force_trim(any(), any(), any()));
    is_send(broker.kafka_transactions());
    is_send(Broker::new(any(), any(), any(), ""));
    is_send(Broker::open(any()));
    is_send(broker.pause_queue(any()));
    is_send(broker.poll(any(), any()));
    is_send(broker.produce(any(), any(), any(), any()));
    is_send(broker.publish_with_ack(any(), ""));
    is_send(broker.put_queue_latest_per_key(any(), any(), any()));
    is_send(broker.queue_controls(any()));
    is_send(broker.queue_keys(any()));
    is_send(broker.receive_message(any()));
    is_send(broker.release(any(), any(), any(), any()));
    is_send(broker.resume_queue(any()));
    is_send(broker.rotate_api_key(any(), any()));
    is_send(broker.send_message(any(), ""));
    is_send(broker.set_queue_fairness(any(), any()));
    is_send(broker.time().describe());
    is_send(broker.time().resume_retention());
    is_send(broker.transact(any()));
}

fn user_broker(broker: &UserBroker) {
    is_send(broker.acknowledge(any(), any()));
    is_send(broker.acquire(any(), any()));
    is_send(broker.commit(any(), any(), any()));
    is_send(broker.create_token(any()));
    is_send(broker.create_topic(any(), 1));
    is_send(broker.delete_topic(any()));
    is_send(broker.fetch(any(), any(), any::<FetchPosition>(), any()));
    is_send(broker.poll(any(), any()));
    is_send(broker.receive_message(any()));
    is_send(broker.send_message(any(), ""));
}

fn client(client: &Client) {
    is_send(client.cluster_memory());
    is_send(client.cluster_report());
    is_send(client.create_token(any()));
    is_send(client.delete_source(any()));
    is_send(client.dry_run(any()));
    is_send(client.force_alter_topic(any(), any()));
    is_send(client.force_compact_topic(any()));
    is_send(client.force_trim(any(), any(), any()));
    is_send(client.impact(any()));
    is_send(client.pause_queue(any()));
    is_send(client.put_source(any(), any()));
    is_send(client.queue_items());
    is_send(client.replay_subscription(any(), any()));
    is_send(client.resend_to_subscription(any(), any(), any(), any()));
    is_send(client.resume_queue(any()));
    is_send(client.retry_subscription(any()));
    is_send(client.rotate_api_key(any(), any()));
    is_send(client.set_topic_schema_with_key_form(any(), any(), any()));
    is_send(client.source(any()));
    is_send(client.sources());
    is_send(client.subscription_attempts(any(), any()));
    is_send(client.subscriptions_in_state(any()));
    is_send(client.trace(any(), "", any()));
    is_send(client.trace_record(any(), any(), any()));
    is_send(client.trace_record_folded(any(), any(), any()));
}

fn workers(embedded: &mut pilgrimage::broker::Worker, remote: &mut pilgrimage::client::Worker) {
    is_send(embedded.flush());
    is_send(remote.flush());
    is_send(embedded.try_each(any(), any(), |_| async { Err(std::fmt::Error) }));
    is_send(remote.try_each(any(), any(), |_| async { Err(std::fmt::Error) }));
}

fn jobs(jobs: &Jobs, events: &mut JobEvents, worker: &JobWorker, running: &RunningJob) {
    is_send(jobs.add_progress(any(), any(), &[""]));
    is_send(jobs.cancel(any()));
    is_send(jobs.events_url(any(), any()));
    is_send(jobs.get(any()));
    is_send(jobs.list());
    is_send(jobs.snooze(any()));
    is_send(jobs.store_result(any(), any(), ""));
    is_send(jobs.submit(any()));
    is_send(jobs.submit_to(any(), any(), any()));
    is_send(jobs.token(any(), any()));
    is_send(jobs.wait(any(), any()));
    is_send(events.next());
    is_send(worker.run(async {}, |_| async { Err(std::fmt::Error) }));
    is_send(running.progress(""));
}
