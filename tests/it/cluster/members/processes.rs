//! The command line as a member: what it has printed is finished, whenever it is killed, and what it has not
//! is for others.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use pilgrimage::api::v1::GroupRecord;
use pilgrimage::types::Outcome;
use rustix::process::{Pid, Signal, kill_process};

use super::history::{Commit, Polled};
use super::{Note, Run, Speaker};
use crate::consumers::pipeline::fill;
use crate::support::cluster::{NODES, rounds};
use crate::support::{command, wait_until};

/// How long members get on with their work before it is looked for one that is not there.
const GHOST: Duration = Duration::from_secs(5);

/// `pilgrimage consume`, killed when it is dropped.
struct Process(Child);

impl Process {
    fn start(run: &Run, node: usize) -> Self {
        let (speaker, from) = (run.speaker.clone(), run.speaker.now());
        let mut child = command(run.cluster.dir())
            .args(["consume", "--follow", "--format", "ndjson"])
            .args(["--group", speaker.group.as_str()])
            .args(["--topic", speaker.topic.as_str()])
            .args(["--url", speaker.clients[node % NODES].url()])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let said = BufReader::new(child.stdout.take().unwrap());
        let member = child.id().to_string();
        std::thread::spawn(move || {
            for line in said.lines() {
                // Of its last line a part may be missing.
                let Ok(read) = serde_json::from_str::<GroupRecord>(&line.unwrap()) else {
                    return;
                };
                speaker.printed(&member, from, &read);
            }
        });
        Self(child)
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.0.id().try_into().unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Speaker {
    /// A process does not say when it asks and when it commits: at some time after its start.
    fn printed(&self, member: &str, from: u64, read: &GroupRecord) {
        let (partition, offset) = (read.record.partition, read.record.offset);
        self.note(Note::Commit(Commit {
            member: member.to_owned(),
            generation: 0,
            offsets: [(partition, offset + 1)].into(),
            outcome: Outcome::Unknown,
            from,
            to: self.now(),
        }));
        self.note(Note::Polled(Polled {
            member: member.to_owned(),
            records: [(partition, offset..offset + 1)].into(),
            from,
            to: self.now(),
            ..Polled::default()
        }));
    }

    /// Takes all members out of the group: whoever lives comes back, and nobody waits for the others.
    async fn evict(&self) {
        wait_until("a group without its members", || async {
            let Some(group) = self.group().await else {
                return false;
            };
            for known in group.members {
                let leaves = self.clients.iter().map(|client| {
                    let mut member = client.consumer(self.group.clone(), Vec::new());
                    member.request().member = Some(known.member.clone());
                    member.leave()
                });
                if join_all(leaves).await.iter().all(Result::is_err) {
                    return false;
                }
            }
            true
        })
        .await;
    }

    /// Waits until nothing is left. The last poll of a process that was killed may come late and make it a
    /// member again, which nobody ends but its session.
    async fn drain(&self) {
        for _ in 0..20 {
            self.evict().await;
            if tokio::time::timeout(GHOST, self.left(0)).await.is_ok() {
                return;
            }
        }
        panic!("the group does not get on");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: takes most of a minute"]
async fn what_the_command_line_has_printed_is_finished_and_the_rest_comes_again() {
    let mut run = Run::start("printers").await;
    let speaker = run.speaker.clone();
    let mut processes: Vec<Process> = (0..NODES).map(|node| Process::start(&run, node)).collect();
    for round in 0..rounds(2) {
        fill(&run.cluster.clients()[0], &speaker.topic, 0).await;
        // One dies, one sleeps until others have done its work, and goes on as if nothing had happened.
        drop(processes.remove(0));
        processes[0].signal(Signal::STOP);
        processes.push(Process::start(&run, round));
        speaker.evict().await;
        wait_until("two members", || async {
            let group = speaker.group().await;
            group.is_some_and(|group| group.members.len() == 2)
        })
        .await;
        let others = speaker.drain();
        let (topic, group) = (&speaker.topic, &speaker.group);
        run.cluster.suffer(round, topic, group, others).await;
        speaker.drain().await;
        processes[0].signal(Signal::CONT);
        run.cluster.settled(&speaker.topic).await;
    }
    drop((speaker, processes));
    run.check().await;
}
