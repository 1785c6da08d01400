//! Web pages of another origin read with browser tokens, in Chromium.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::response::Html;
use axum::routing::{get, post};
use reqwest::Method;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::ROOT;
use crate::support::api::Api;
use crate::support::caller::Caller;
use crate::support::cluster::Cluster;
use crate::support::webdriver::Browser;
use crate::support::{ANY_PORT, binary};

const PARTITIONS: u64 = 3;

fn repository() -> PathBuf {
    ROOT.into()
}

/// Compiles the TypeScript client into `dir`.
fn compile_client(dir: &Path) {
    let mut install = Command::new(repository().join(".ci/install-tools"));
    let tools = install.arg(repository().join(".ci/linters")).output();
    let tools = String::from_utf8(tools.unwrap().stdout).unwrap();
    let mut tsc = Command::new(Path::new(tools.trim()).join("node_modules/.bin/tsc"));
    tsc.arg("--project")
        .arg(repository().join("sdk/typescript"));
    tsc.args(["--declaration", "false", "--noCheck", "--outDir"]);
    assert!(tsc.arg(dir).status().unwrap().success());
}

/// The page's back end. Its tokens are short-lived while `is_brief` is set.
fn back_end(client: PathBuf, issuer: Caller, is_brief: Arc<AtomicBool>) -> Router {
    let token = move || async move {
        let lifetime = if is_brief.load(Ordering::Relaxed) {
            "3s"
        } else {
            "1h"
        };
        let body = json!({"topic": "chats", "key": "ada", "expires_in": lifetime});
        issuer
            .post("/v1/tokens", body)
            .await
            .expect(201)
            .field("token")
    };
    let script = move |axum::extract::Path(name): axum::extract::Path<String>| async move {
        let source = std::fs::read(client.join(name)).unwrap();
        ([("content-type", "text/javascript")], source)
    };
    Router::new()
        .route("/", get(async || Html(include_str!("browser.html"))))
        .route("/token", get(token))
        .route("/client/{name}", get(script))
}

/// Forwards connections to `target`, and returns its URL. `cut` drops those that are open.
async fn relay(target: String, cut: Arc<Notify>) -> String {
    let listener = TcpListener::bind(ANY_PORT).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut page, _)) = listener.accept().await {
            let (target, cut) = (target.clone(), cut.clone());
            tokio::spawn(async move {
                let mut node = TcpStream::connect(target).await.ok()?;
                tokio::select! {
                    () = cut.notified() => None,
                    copied = tokio::io::copy_bidirectional(&mut page, &mut node) => copied.ok(),
                }
            });
        }
    });
    url
}

/// Writes numbered records of the page's key to all partitions, each beside a record of another key.
struct Writer {
    api: Api,
    count: u64,
}

impl Writer {
    /// Writes while `fault` happens and after it, and waits until the page has as many records as there are.
    async fn through(&mut self, browser: &Browser, fault: impl Future) {
        tokio::join!(self.write(9), fault);
        self.write(3).await;
        let has_all = format!("return window.seen?.length >= {}", self.count);
        browser.until(&has_all).await;
    }

    async fn write(&mut self, records: u64) {
        for value in self.count..self.count + records {
            let partition = value % PARTITIONS;
            let pair = ["bob", "ada"]
                .map(|key| json!({"key": key, "value": value, "partition": partition}));
            let (path, key) = ("/v1/topics/chats/records", value.to_string());
            self.api
                .outcome(Method::POST, path, &json!(pair), &key)
                .await
                .success();
        }
        self.count += records;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_misses_and_repeats_nothing_through_a_reload_a_new_token_a_lost_connection_and_a_killed_node()
 {
    let listener = TcpListener::bind(ANY_PORT).await.unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let mut cluster = Cluster::adjusted(|seat| {
        seat.require_auth();
        seat.flags = vec!["--cors-origins".into(), origin.clone()];
    })
    .await;
    cluster.topic("chats", PARTITIONS as u32).await;
    let (client, is_brief) = (
        cluster.dir().join("client"),
        Arc::new(AtomicBool::new(false)),
    );
    compile_client(&client);
    let site = back_end(client, cluster.caller(2), is_brief.clone());
    tokio::spawn(axum::serve(listener, site).into_future());
    let cut = Arc::new(Notify::new());
    let relayed = relay(cluster.seats[0].listen(), cut.clone()).await;
    let browser = Browser::start().await;
    let api = Api {
        caller: cluster.caller(2),
    };
    let mut writer = Writer { api, count: 0 };

    writer.write(6).await;
    let page = format!("{origin}/#{relayed},{}", cluster.nodes[1].url());
    writer.through(&browser, browser.open(&page)).await;
    is_brief.store(true, Ordering::Relaxed);
    writer.through(&browser, browser.reopen()).await;
    is_brief.store(false, Ordering::Relaxed);
    writer
        .through(&browser, browser.until("return window.tokens >= 2"))
        .await;
    writer
        .through(&browser, async { cut.notify_waiters() })
        .await;
    writer.through(&browser, async { cluster.kill(&[0]) }).await;

    let seen = browser.run("return window.seen").await;
    let mut seen: Vec<(u64, u64)> = serde_json::from_value(seen).unwrap();
    let mut written = Vec::from_iter((0..writer.count).map(|value| (value % PARTITIONS, value)));
    // These sorts are stable, so each partition's order is compared too.
    seen.sort_by_key(|(partition, _)| *partition);
    written.sort_by_key(|(partition, _)| *partition);
    assert_eq!(seen, written);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_resumes_from_a_position_without_a_record_and_shows_a_gap() {
    async fn events(uri: axum::http::Uri) -> &'static str {
        match uri.query().unwrap().split_once("&trimmed=skip").unwrap().0 {
            "from=earliest" => "id: 5\n\n",
            "from=5" => "event: gap\ndata: {}\n\nid: 9\ndata: {\"value\":\"late\"}\n\n",
            _ => "",
        }
    }
    let page = include_str!("../../../examples/live_page/index.html");
    let site: Router = Router::new()
        .route("/", get(move || async move { Html(page) }))
        .route("/token", post(async || r#"{"url":"/events","token":"t"}"#))
        .route("/events", get(events));
    let listener = TcpListener::bind(ANY_PORT).await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, site).into_future());
    let browser = Browser::start().await;
    browser.open(&url).await;
    let text = "const text = document.querySelector('#reply').textContent; return text.endsWith('late') && text";
    assert_eq!(
        browser.until(text).await,
        "[Some words may have expired while this page was away.] late"
    );
}

/// The example's process. It stops its node when it is terminated.
struct Example(Child);

impl Drop for Example {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_reply_survives_a_reload_and_reaches_no_other_visitor() {
    let bin = Path::new(binary()).parent().unwrap().display();
    let mut python = Command::new("python3");
    python.arg(repository().join("examples/live_page/serve.py"));
    python.env("PATH", format!("{bin}:{}", std::env::var("PATH").unwrap()));
    let mut example = Example(python.stdout(Stdio::piped()).spawn().unwrap());
    let mut said = BufReader::new(example.0.stdout.take().unwrap()).lines();
    let said = said.next().unwrap().unwrap();
    let browser = Browser::start().await;
    let reply_with = async |word: &str| -> Value {
        let text = "const text = document.querySelector('#reply').textContent";
        browser
            .until(&format!("{text}; return text.includes('{word}') && text"))
            .await
    };
    let begins_once = |text: Value| {
        let text = text.as_str().unwrap().to_owned();
        let start = "Each of these words is a record with your key.";
        assert!(
            text.starts_with(start) && text.matches("Each").count() == 1,
            "{text}"
        );
    };

    browser.open(said.strip_prefix("Open ").unwrap()).await;
    browser.click("#ask", None).await;
    reply_with("these").await;
    browser.reopen().await;
    begins_once(reply_with("key.").await);
    browser
        .devtools("Network.clearBrowserCookies", json!({}))
        .await;
    browser.reopen().await;
    browser.click("#ask", None).await;
    begins_once(reply_with("key.").await);
}
