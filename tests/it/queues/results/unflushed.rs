//! Cuts the power of a real node: strace shows which writes to its logs and its journal no flush has covered.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rand::RngExt;

use crate::support::{ANY_PORT, Node, binary, command, wait_for};

/// A node whose writes and flushes are traced.
pub struct Traced {
    pub node: Node,
    trace: PathBuf,
}

impl Traced {
    /// Its flushes are slow, so that a cut is likely to come in the middle of one.
    pub async fn start(dir: &Path, tuning: &str) -> Self {
        let trace = dir.join(format!("{}.trace", uuid::Uuid::new_v4()));
        let mut strace = Command::new("strace");
        for (name, value) in command(dir).get_envs() {
            match value {
                Some(value) => strace.env(name, value),
                None => strace.env_remove(name),
            };
        }
        strace.env("TEST_TUNING", tuning);
        // With `-D`, the child process is the node itself.
        strace
            .args(["-D", "-f", "-y", "-s0", "--seccomp-bpf", "-o"])
            .arg(&trace);
        strace.args(["-e", "trace=pwritev,fdatasync,fsync"]);
        strace.args(["-e", "inject=fdatasync:delay_enter=5ms", binary(), "start"]);
        let node = Node::start_as(strace, &dir.join("data"), ANY_PORT).await;
        Self { node, trace }
    }

    /// Kills it, and loses each unflushed write with this probability. Returns how many it has lost.
    pub async fn cut_power(mut self, loss: f64, random: &mut impl RngExt) -> usize {
        self.node.kill();
        let pid = self.node.pid().to_string();
        let is_last = |line: &str| line.split_whitespace().take(2).eq([pid.as_str(), "+++"]);
        let trace = wait_for("the end of the trace", || async {
            let trace = std::fs::read_to_string(&self.trace).unwrap();
            trace.lines().any(is_last).then_some(trace)
        });
        let mut lost = 0;
        for (path, range) in unflushed(&trace.await) {
            // Metadata is also rewritten in place, where zeros are not what a cut would leave.
            let is_log =
                path.contains("/topics/") && path.ends_with(".log") || path.ends_with(".journal");
            if is_log
                && random.random_bool(loss)
                && let Ok(file) = File::options().write(true).open(path)
            {
                let length = range
                    .end
                    .min(file.metadata().unwrap().len())
                    .saturating_sub(range.start);
                file.write_all_at(&vec![0; length as usize], range.start)
                    .unwrap();
                lost += 1;
            }
        }
        std::fs::write(self.node.storage().join("boot"), "an earlier boot").unwrap();
        lost
    }
}

/// The writes to each file that had not returned before its last successful flush began.
fn unflushed(trace: &str) -> Vec<(&str, Range<u64>)> {
    let (mut writes, mut flushed_until) = (Vec::new(), BTreeMap::new());
    // The line on which each thread has begun its latest call.
    let mut calls = BTreeMap::new();
    for (now, line) in trace.lines().enumerate() {
        let (thread, text) = line.split_once(' ').unwrap_or_default();
        if !text.contains(" resumed>") {
            calls.insert(thread, (now, text.trim_start()));
        }
        let returned = text
            .rsplit_once(" = ")
            .and_then(|it| it.1.split(' ').next()?.parse::<u64>().ok());
        let Some(returned) = returned else { continue };
        let (began, call) = calls[thread];
        let (path, arguments) = call.split_once('<').unwrap().1.split_once('>').unwrap();
        if call.starts_with("pwritev(") {
            let last = arguments.rsplit_once(", ").unwrap().1;
            let position: u64 = last.split([' ', ')']).next().unwrap().parse().unwrap();
            writes.push((now, path, position..position + returned));
        } else {
            let until = flushed_until.entry(path).or_insert(began);
            *until = began.max(*until);
        }
    }
    writes.retain(|(at, path, _)| flushed_until.get(path).is_none_or(|until| until < at));
    Vec::from_iter(writes.into_iter().map(|(_, path, range)| (path, range)))
}

#[test]
fn a_flush_covers_the_writes_that_have_returned_before_it_began() {
    let trace = "\
1  pwritev(3</a>, [...], 1, 0) = 10
1  pwritev(4</b>, [...], 2, 0) = 5
2  pwritev(3</a>, [...], 1, 10 <unfinished ...>
1  fdatasync(3</a> <unfinished ...>
2  <... pwritev resumed>)  = 20
1  <... fdatasync resumed>) = 0 (DELAYED)
1  fdatasync(4</b>) = ?
1  +++ killed by SIGKILL +++";
    assert_eq!(unflushed(trace), [("/b", 0..5), ("/a", 10..30)]);
}
