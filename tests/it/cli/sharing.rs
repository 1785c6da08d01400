//! Groups and queues on the command line, as an operator and a script meet them.

use std::io::Read;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use pilgrimage::api::v1::{AcquireRequest, Message};
use pilgrimage::client::Verdict;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

use crate::support::shell::{Shell, command};
use crate::support::wait_until;

/// Passes connections on to a node. Returns its own URL, and what the clients have sent.
async fn recording(node: &str) -> (String, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let address = node.trim_start_matches("http://").to_owned();
    let sent = Arc::<Mutex<Vec<u8>>>::default();
    let noted = sent.clone();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let (mut requests, mut to_client) = near.into_split();
            let far = TcpStream::connect(&address).await.unwrap();
            let (mut responses, mut to_node) = far.into_split();
            let noted = noted.clone();
            tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
            tokio::spawn(async move {
                let mut part = [0; 4096];
                while let Ok(length @ 1..) = requests.read(&mut part).await {
                    noted.lock().await.extend_from_slice(&part[..length]);
                    to_node.write_all(&part[..length]).await.unwrap();
                }
            });
        }
    });
    (url, sent)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_read_everything_does_not_wait_for_more() {
    let shell = Shell::start(&[]).await;
    shell.feed(&["produce", "jobs"], b"a\nb\n").ok();
    let (url, sent) = recording(&shell.node.url()).await;
    let line = format!("consume --url {url} --group g --topic jobs --format raw");
    for records in ["a\nb", ""] {
        let ran = tokio::task::block_in_place(|| shell.line(&line));
        assert_eq!(ran.text(), records);
    }
    let sent = String::from_utf8_lossy(&sent.lock().await).into_owned();
    let count = |text| sent.matches(text).count();
    assert_eq!(count(r#""wait":"0ms""#), count("/poll"), "{sent}");
    assert_ne!(count("/poll"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_reads_on_is_set_back_and_deleted_on_the_command_line() {
    let shell = Shell::start(&[]).await;
    shell.feed(&["produce", "jobs"], b"a\nb\nc\n").ok();
    let read = [
        "consume", "--group", "g", "--topic", "jobs", "--format", "raw",
    ];
    assert_eq!(shell.run(&read).text(), "a\nb\nc");
    assert_eq!(shell.run(&read).text(), "");
    // People are told how far it is, beside the records.
    let one = ["consume", "--group", "h", "--topic", "jobs", "-n", "1"];
    let told = shell.run(&one);
    assert!(told.text().ends_with("  a"), "{}", told.text());
    assert_eq!(told.err, "h: 1 records read, lag 2\n");
    let lag = |of: &serde_json::Value| of["offsets"][0]["lag"].clone();
    let described = shell.run(&["group", "describe", "g", "-o", "json"]).json();
    assert_eq!(
        (&described["state"], lag(&described)),
        (&"empty".into(), 0.into())
    );

    let back = ["group", "reset", "g", "--shift=-2"];
    let planned = shell.run(&[&back[..], &["--dry-run"]].concat());
    assert!(
        planned
            .text()
            .ends_with("Nothing was changed: this is a dry run.")
    );
    assert_eq!(shell.run(&read).text(), "");
    shell.run(&back).ok();
    assert_eq!(shell.run(&read).text(), "b\nc");
    for (to, left) in [
        ("earliest", "a\nb\nc"),
        ("latest", ""),
        ("timestamp:0", "a\nb\nc"),
    ] {
        shell.run(&["group", "reset", "g", "--to", to]).ok();
        assert_eq!(shell.run(&read).text(), left, "{to}");
    }
    assert_eq!(
        shell.run(&["group", "delete", "g"]).text(),
        "group g deleted"
    );
    shell
        .run(&["group", "describe", "g"])
        .failed(3, "there is no group g");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_hands_out_counts_and_takes_back_on_the_command_line() {
    let shell = Shell::start(&[]).await;
    shell.feed(&["produce", "jobs"], b"a\nb\nc\n").ok();
    let read = ["consume", "--queue", "--group", "w", "--format", "raw"];
    shell.run(&read[..2]).failed(2, "--group <GROUP>");
    let first = [&read[..], &["--topic", "jobs", "--limit", "2"]].concat();
    assert_eq!(shell.run(&first).text(), "a\nb");
    let counts = || shell.run(&["queue", "describe", "w", "-o", "json"]).json();
    assert_eq!(counts()["counts"]["ready"], 1);
    let nothing = ["consume", "--queue", "--group", "w", "-n", "1"];
    assert_eq!(shell.run(&nothing).err, "w: 1 records read, 0 waiting\n");
    shell.run(&["queue", "reset", "w", "--to", "2"]).ok();
    assert_eq!(shell.run(&read).text(), "c");
    assert_eq!(counts()["counts"]["ready"], 0);
    shell.run(&["queue", "reset", "w", "--to", "earliest"]).ok();
    assert_eq!(shell.run(&read).text(), "a\nb\nc");
    shell.run(&["queue", "delete", "w"]).ok();
    shell
        .run(&["queue", "describe", "w"])
        .failed(3, "there is no queue w");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_takes_its_time_over_a_page_keeps_what_it_has() {
    let shell = Shell::start(&[]).await;
    shell.run(&["queue", "set", "jobs", "--lock", "400ms"]).ok();
    // More than fits between two programs.
    let rest = "!".repeat(4_000);
    let lines: String = (0..90).map(|n| format!("{n}{rest}\n")).collect();
    shell.feed(&["produce", "jobs"], lines.as_bytes()).ok();
    let read = ["consume", "--queue", "--group", "jobs", "--format", "raw"];
    let mut slow = command(shell.dir.path())
        .args(read)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let client = shell.node.client();
    let jobs = "jobs".parse().unwrap();
    wait_until("its messages to be taken", || async {
        client.queue(&jobs).await.unwrap().counts.in_flight == 90
    })
    .await;
    // Longer than the lock: it is renewed, and others get nothing.
    let (one, wait) = (AcquireRequest::default(), Duration::from_secs(2));
    let others = client.acquire(&jobs, &one, wait).await.unwrap();
    assert_eq!(others.messages.len(), 0);
    let mut all = String::new();
    slow.stdout
        .take()
        .unwrap()
        .read_to_string(&mut all)
        .unwrap();
    assert!(slow.wait().unwrap().success());
    assert_eq!(all, lines);
    let counts = client.queue(&jobs).await.unwrap().counts;
    assert_eq!((counts.ready, counts.in_flight, counts.dead), (0, 0, 0));

    // Whom nobody reads, hears a signal all the same.
    let group = [
        "consume", "--group", "g", "--topic", "jobs", "--format", "raw",
    ];
    for read in [
        &["consume", "--topic", "jobs", "--format", "raw"][..],
        &group,
    ] {
        let mut unread = command(shell.dir.path())
            .args(read)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut first = [0; 1];
        let out = unread.stdout.as_mut().unwrap();
        out.read_exact(&mut first).unwrap();
        let pid = Pid::from_raw(unread.id().try_into().unwrap()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
        assert!(unread.wait().unwrap().success());
    }
    // What was not taken from it is not finished.
    assert_eq!(shell.run(&group).text(), lines.trim_end());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dead_of_a_queue_are_shown_and_sent_back_on_the_command_line() {
    let shell = Shell::start(&[]).await;
    let (client, letters) = (shell.node.client(), ["--dead-letter", "dead"]);
    for queue in ["jobs", "mails"] {
        let set = ["queue", "set", queue, "--max-deliveries", "1"];
        let told = shell.run(&[&set[..], &letters].concat());
        assert!(told.text().contains("at most 1"), "{}", told.text());
    }
    let none = shell.run(&["queue", "dead-letters", "jobs"]);
    assert_eq!(none.text().lines().count(), 1, "{}", none.text());
    // Those of another queue in the same topic are newer, and more.
    for (queue, count) in [("jobs", 2), ("mails", 30)] {
        let queue = queue.parse().unwrap();
        let mut worker = client.worker(queue);
        // More than one page of them.
        let rest = "!".repeat(if count == 2 { 0 } else { 900_000 });
        let input: String = (0..count).map(|n| format!("bad {n}{rest}\n")).collect();
        let topic = if count == 2 { "jobs" } else { "mails" };
        shell.feed(&["produce", topic], input.as_bytes()).ok();
        let reject = async |_: Message| Verdict::Reject("no good".into());
        let mut rejected = 0;
        while rejected < count {
            let more = worker.each(count, Duration::from_secs(30), reject).await;
            rejected += more.unwrap();
        }
    }
    let listed = || shell.run(&["queue", "list", "-o", "json"]).json();
    wait_until("the dead to be copied", || async {
        let dead = |n: usize| listed()[n]["dead"].clone();
        (dead(0), dead(1)) == (2.into(), 30.into())
    })
    .await;
    let newest = shell.run(&["queue", "dead-letters", "mails", "-n", "1"]);
    assert!(
        newest.text().contains("mails/0:29"),
        "{:.300}",
        newest.text()
    );
    let show = || shell.run(&["queue", "dead-letters", "jobs", "-n", "5"]);
    let shown = show();
    let rows: Vec<&str> = shown.text().lines().skip(1).collect();
    assert_eq!(rows.len(), 2, "{}", shown.text());
    for (row, offset) in rows.iter().zip(0..) {
        assert!(row.contains(&format!("jobs/0:{offset}")), "{row}");
        assert!(row.contains(" no ") && row.ends_with("no good"), "{row}");
    }
    let back = shell.run(&["queue", "redrive", "jobs"]);
    assert_eq!(back.text(), "2 dead letters redriven");
    assert!(show().text().contains("yes"), "{}", show().text());
    let read = ["consume", "--queue", "--group", "jobs", "--format", "raw"];
    assert_eq!(shell.run(&read).text(), "bad 0\nbad 1");

    let groups = ["consume", "--group", "readers", "--topic", "jobs"];
    shell.run(&groups).ok();
    let list = shell.run(&["group", "list"]);
    assert!(
        list.text().contains("readers") && list.text().starts_with("NAME"),
        "{}",
        list.text()
    );
}
