//! One node of a local cluster: its process, started again whenever it dies.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use pilgrimage::autoscale::Scaler;
use pilgrimage::config::{Config, LogFormat, NodeConfig};
use pilgrimage::types::BrokerId;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::sync::watch;

use super::PAUSE;
use super::link::{Requests, Responses};
use super::report::{Report, read_reports};
use crate::commands::start::{ADMIN_PASSWORD, StartArgs};
use crate::failure::Failure;

/// First pause before a node is started again; doubles each time that it does not last.
const AGAIN_FIRST: Duration = Duration::from_millis(100);
/// Longest such pause.
const AGAIN_MOST: Duration = Duration::from_secs(30);
/// The same for one that was ready, and died soon after.
const AGAIN_READY: Duration = Duration::from_secs(1);
/// A node that ran for so long was not ended by what ends it at each start.
const LASTED: Duration = Duration::from_secs(60);
/// Longest piece of a node's log line that is passed on at once.
const LINE_BYTES: u64 = 64 * 1024;

/// What the nodes shall do. Only ever goes up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Orders {
    /// Come up; one that cannot ends the start.
    Form,
    /// Run, and be started again after a death.
    Run,
    /// End in order.
    End,
    /// End at once.
    EndNow,
}

/// One of the nodes.
#[derive(Debug)]
pub(super) struct Node {
    program: PathBuf,
    pub(super) config: NodeConfig,
    /// The nodes that its first process waits for before it reports that it is ready.
    ids: Vec<BrokerId>,
    /// The last report of its present process.
    report: watch::Sender<Report>,
    orders: watch::Sender<Orders>,
    /// Set when its last process has ended.
    outcome: watch::Sender<Option<Result<(), Failure>>>,
    /// Where its autoscaler's requests go.
    requests: Requests,
}

impl Node {
    /// Starts its process, and a task that supervises it.
    pub(super) fn start(
        program: &Path,
        config: NodeConfig,
        ids: &[BrokerId],
        orders: Orders,
        requests: Requests,
    ) -> Arc<Self> {
        let node = Arc::new(Self {
            program: program.to_owned(),
            config,
            ids: ids.to_vec(),
            report: watch::Sender::default(),
            orders: watch::Sender::new(orders),
            outcome: watch::Sender::default(),
            requests,
        });
        let tended = node.clone();
        tokio::spawn(async move {
            let outcome = tended.tend(tended.orders.subscribe()).await;
            tended.outcome.send_replace(Some(outcome));
        });
        node
    }

    pub(super) fn order(&self, to: Orders) {
        self.orders.send_modify(|order| *order = to.max(*order));
    }

    /// Returns when no process of it runs or will be started.
    pub(super) async fn ended(&self) -> Result<(), Failure> {
        let mut outcome = self.outcome.subscribe();
        let ended = outcome.wait_for(Option::is_some).await;
        ended.ok().and_then(|ended| ended.clone()).unwrap_or(Ok(()))
    }

    pub(super) fn has_ended(&self) -> bool {
        self.outcome.borrow().is_some()
    }

    /// Returns when it has joined its cluster, or has ended without.
    pub(super) async fn started(&self) -> Result<(), Failure> {
        let mut reports = self.report.subscribe();
        tokio::select! {
            ended = self.ended() => ended,
            _ = reports.wait_for(|report| *report != Report::default()) => Ok(()),
        }
    }

    pub(super) fn report(&self) -> Report {
        self.report.borrow().clone()
    }

    /// Keeps the node running for as long as the orders are to.
    async fn tend(&self, mut orders: watch::Receiver<Orders>) -> Result<(), Failure> {
        let id = &self.config.base.id;
        let mut pause = AGAIN_FIRST;
        let mut again = false;
        loop {
            let (began, mut ready) = (Instant::now(), false);
            let (how, well) = match self.spawn(again) {
                Err(error) => (format!("could not be started: {error}"), false),
                Ok(process) => {
                    let pid = process.id();
                    let ended = self.accompany(process, again, &mut ready, &mut orders);
                    let ended = ended.await;
                    let (how, well) = ended.map_or_else(
                        |error| (format!("cannot be monitored: {error}"), false),
                        |status| (in_words(status), status.success()),
                    );
                    (format!("(process {pid}) {how}"), well)
                }
            };
            match *orders.borrow() {
                Orders::Form => {
                    let what = format!("{id} {how} before the cluster was ready");
                    return Err(Failure::failed(what).hint("see its log output above"));
                }
                Orders::End | Orders::EndNow if well => return Ok(()),
                Orders::End | Orders::EndNow => {
                    return Err(Failure::failed(format!(
                        "{id} {how} instead of shutting down gracefully"
                    )));
                }
                Orders::Run if well => {
                    tracing::warn!(
                        "{id} was stopped; it starts again with the next start of the cluster"
                    );
                    return Ok(());
                }
                Orders::Run => {}
            }
            if LASTED < began.elapsed() {
                pause = AGAIN_FIRST;
            } else if ready {
                pause = pause.min(AGAIN_READY);
            }
            tracing::error!("{id} {how}; restarting it in {pause:?}");
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                _ = orders.wait_for(|order| Orders::End <= *order) => return Ok(()),
            }
            pause = (pause * 2).min(AGAIN_MOST);
            again = true;
        }
    }

    fn spawn(&self, again: bool) -> std::io::Result<Child> {
        let mut config = self.config.clone();
        config.base.bootstrap &= !again;
        let mut command = Command::new(&self.program);
        // The command line says it all; what is in the environment was for this process.
        let start = StartArgs::augment_args(clap::Command::new("start"));
        for name in start.get_arguments().filter_map(clap::Arg::get_env) {
            command.env_remove(name);
        }
        command.env_remove(ADMIN_PASSWORD);
        if let Some(auth) = &mut config.auth {
            // A restart must not undo a change of the password since the reset.
            auth.reset_admin_password &= !again;
            if let Some(password) = &auth.admin_password {
                command.env(ADMIN_PASSWORD, password.expose());
            }
        }
        // After a restart it waits only for itself: another node may have been stopped.
        let awaited = self
            .ids
            .iter()
            .filter(|id| !again || **id == config.base.id);
        let awaited: Vec<_> = awaited.map(BrokerId::as_str).collect();
        self.report.send_replace(Report::default());
        command
            .arg("start")
            .args(arguments(&config))
            .arg("--attached")
            .arg(format!("--await-nodes={}", awaited.join(",")))
            // A terminal's Ctrl-C is for this process, which passes it on.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
    }

    /// Stays with a process until it has ended; notes when it is `ready`.
    async fn accompany(
        &self,
        mut process: Child,
        again: bool,
        ready: &mut bool,
        orders: &mut watch::Receiver<Orders>,
    ) -> std::io::Result<ExitStatus> {
        let mut lifeline = process.stdin.take();
        let words = process.stderr.take();
        let id = self.config.base.id.clone();
        let passing = tokio::task::spawn_blocking(move || words.map(|words| pass_on(&id, words)));
        let (stdout, latest) = (process.stdout.take(), self.report.clone());
        let (requests, responses) = (self.requests.clone(), Responses::default());
        let mut response = responses.0.subscribe();
        let respond_to = responses.clone();
        // Never blocks, or reports would wait behind it. A dropped request times out.
        let forward = move |request| drop(requests.try_send((request, respond_to.clone())));
        let reading = tokio::task::spawn_blocking(move || {
            stdout.map(|out| read_reports(out, &latest, forward))
        });
        let pid = Pid::from_child(&process);
        // Leaves it unreaped, so that its number is nobody else's while it may be signalled.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let mut gone = tokio::task::spawn_blocking(move || {
            // On macOS, the status cannot be sent to another thread.
            rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), options)).map(drop)
        });
        let mut reports = self.report.subscribe();
        loop {
            let order = *orders.borrow_and_update();
            if Orders::End <= order {
                lifeline = None;
            }
            if order == Orders::EndNow {
                // It may have ended by itself.
                let _ = kill_process(pid, Signal::TERM);
            }
            tokio::select! {
                _ = &mut gone => break,
                _ = orders.changed() => {}
                Ok(()) = response.changed() => {
                    let line = serde_json::to_string(&*response.borrow_and_update());
                    if let (Some(input), Ok(line)) = (&mut lifeline, line) {
                        // It fails only if the process has ended.
                        let _ = writeln!(input, "{line}");
                    }
                }
                // One signal after the end of the input may be a service manager's: see `start`.
                () = tokio::time::sleep(PAUSE), if order == Orders::EndNow => {}
                _ = reports.wait_for(|report| report.missing.is_none()), if !*ready => {
                    *ready = true;
                    if again {
                        tracing::info!("{} is back (process {})", self.config.base.id, process.id());
                    }
                }
            }
        }
        drop(lifeline);
        let _ = tokio::join!(passing, reading);
        process.wait()
    }
}

/// How a process ended.
fn in_words(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("ended with exit code {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => format!("ended: {status}"),
    }
}

/// Writes what a node logs to stderr, marked as its own, until it ends.
fn pass_on(id: &BrokerId, words: ChildStderr) {
    let mut words = BufReader::new(words);
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = (&mut words).take(LINE_BYTES).read_until(b'\n', &mut line);
        if !matches!(read, Ok(1..)) {
            return;
        }
        // A closed stderr must not keep the node from writing.
        let _ = std::io::stderr().lock().write_all(&marked(id, &line));
    }
}

/// A log line with its node's id, in JSON as in text.
fn marked(id: &BrokerId, line: &[u8]) -> Vec<u8> {
    match line.strip_prefix(b"{\"") {
        Some(rest) => [format!("{{\"node\":\"{id}\",\"").as_bytes(), rest].concat(),
        None => [format!("{id}  ").as_bytes(), line].concat(),
    }
}

/// The command line of `start` that says all of a configuration, except for the admin password.
fn arguments(config: &NodeConfig) -> Vec<OsString> {
    // Every field is named: one that is added is either passed on or does not compile.
    let Config {
        listen,
        storage,
        id,
        nodes,
        partitions,
        replication,
        spread,
        keeps_min_insync,
        min_insync_replicas,
        join,
        bootstrap,
        peer_listen,
        peer_advertise,
        advertise,
        cluster_secret_file,
        rack,
        round_trip,
        auto_create_topics,
        scrub,
        allowed_hosts,
        cors_origins,
        allow_anonymous,
        log_format,
        log_level,
    } = &config.base;
    let mut arguments = Vec::new();
    let mut say = |name: &str, value: OsString| {
        let mut argument = OsString::from(format!("--{name}="));
        argument.push(value);
        arguments.push(argument);
    };
    let log_format = match log_format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    for (name, value) in [
        ("listen", listen.to_string()),
        ("id", id.to_string()),
        ("nodes", nodes.to_string()),
        ("partitions", partitions.to_string()),
        ("bootstrap", bootstrap.to_string()),
        ("round-trip-ms", round_trip.get().as_millis().to_string()),
        ("auto-create-topics", auto_create_topics.to_string()),
        ("scrub-interval-ms", scrub.every.as_millis().to_string()),
        ("scrub-bytes-per-second", scrub.bytes_per_second.to_string()),
        ("allow-anonymous", allow_anonymous.to_string()),
        (
            "shutdown-timeout",
            format!("{}ms", config.shutdown_timeout.as_millis()),
        ),
        ("log-format", log_format.to_owned()),
        ("log-level", log_level.clone()),
    ] {
        say(name, value.into());
    }
    if !spread {
        say("replication", replication.to_string().into());
    }
    if *keeps_min_insync {
        let min = min_insync_replicas.to_string();
        say("min-insync-replicas", min.into());
    }
    say("storage", storage.clone().into());
    for (name, values) in [
        ("join", join),
        ("allowed-hosts", allowed_hosts),
        ("cors-origins", cors_origins),
    ] {
        if !values.is_empty() {
            say(name, values.join(",").into());
        }
    }
    let peer_listen = peer_listen.map(|address| address.to_string());
    for (name, value) in [
        ("peer-listen", &peer_listen),
        ("peer-advertise", peer_advertise),
        ("advertise", advertise),
        ("rack", rack),
    ] {
        if let Some(value) = value {
            say(name, value.into());
        }
    }
    if let Some(file) = cluster_secret_file {
        say("cluster-secret-file", file.into());
    }
    if let Some(file) = config.master_keys.as_ref().and_then(|keys| keys.file()) {
        say("master-key-file", file.into());
    }
    // Never an advertised address, which several nodes cannot share.
    if let Some(kafka) = &config.kafka {
        say("kafka-listen", kafka.listen.to_string().into());
        say(
            "kafka-max-transaction-timeout",
            format!("{}ms", config.kafka_max_transaction_timeout.as_millis()).into(),
        );
        say(
            "kafka-read-uncommitted",
            config.kafka_read_uncommitted.to_string().into(),
        );
        say(
            "kafka-fetch-as-stored",
            config.kafka_fetch_as_stored.to_string().into(),
        );
        say(
            "kafka-follower-reads",
            config.kafka_follower_reads.to_string().into(),
        );
        say(
            "kafka-java-codec",
            config.kafka_java_codec.to_string().into(),
        );
    }
    if let Some(bytes) = config.memory_limit {
        say("memory-limit", bytes.to_string().into());
    }
    // The nodes inherit the `AWS_*` variables.
    if let Some(store) = &config.object_store {
        let interval = format!("{}ms", store.upload_interval.as_millis());
        say("object-store", store.url.to_string().into());
        say("restore", store.restore.to_string().into());
        say(
            "accept-data-loss",
            store.accept_data_loss.to_string().into(),
        );
        say("upload-interval", interval.into());
        if let Some(generation) = store.reclaim_generation {
            say("reclaim-generation", generation.to_string().into());
        }
        say(
            "object-store-cache-bytes",
            store.cache_bytes.to_string().into(),
        );
    }
    for node in &config.finalize_without {
        say("finalize-without", node.as_str().into());
    }
    for range in &config.push_allow {
        say("push-allow", range.to_string().into());
    }
    for host in config.push_hosts.iter().flatten() {
        say("push-hosts", host.to_string().into());
    }
    if config.push_hosts.as_ref().is_some_and(Vec::is_empty) {
        say("push", "false".into());
    }
    match &config.scaler {
        Scaler::Command(program) => {
            say("scaler", "command".into());
            say("scaler-command", program.into());
        }
        Scaler::Kubernetes(options) => {
            say("scaler", "kubernetes".into());
            say("scaler-service-account", (&options.service_account).into());
        }
        _ => {}
    }
    if let Some(tls) = &config.tls {
        say("tls-cert", tls.cert.clone().into());
        say("tls-key", tls.key.clone().into());
        if let Some(file) = &tls.client_ca {
            say("tls-client-ca", file.into());
        }
    }
    if let Some(auth) = &config.auth {
        for (name, value) in [
            ("auth", true),
            // The configuration is valid: without TLS it has allowed this, or listens on loopback.
            ("allow-plaintext", config.tls.is_none()),
            ("reset-admin-password", auth.reset_admin_password),
        ] {
            say(name, value.to_string().into());
        }
        if let Some(ttl) = auth.session_ttl {
            say("session-ttl", format!("{}ms", ttl.as_millis()).into());
        }
        if let Some(oidc) = &auth.oidc {
            say("oidc-issuer", oidc.issuer.as_str().into());
            say("oidc-audience", oidc.audience.as_str().into());
            say("oidc-user-claim", oidc.user_claim.as_str().into());
            say("oidc-roles-claim", oidc.roles_claim.as_str().into());
            if let Some(id) = &oidc.client_id {
                say("oidc-client-id", id.into());
                say("oidc-scopes", oidc.scopes.as_str().into());
            }
            if let Some(file) = &oidc.client_secret_file {
                say("oidc-client-secret-file", file.into());
            }
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;
    use pilgrimage::config::{NodeOptions, Options};

    use super::*;

    #[test]
    fn a_nodes_configuration_survives_the_way_over_the_command_line() {
        let some = |text: &str| Some(text.to_owned());
        let full = Options {
            listen: some("0.0.0.0:1"),
            storage: Some("-s p/a,ce".into()),
            id: some("-id"),
            nodes: Some(1),
            partitions: Some(7),
            replication: Some(4),
            min_insync_replicas: Some(2),
            join: Some(vec!["a:1".into(), "b:2".into()]),
            bootstrap: Some(true),
            peer_listen: some("127.0.0.1:5"),
            peer_advertise: some("c:3"),
            advertise: some("http://d"),
            cluster_secret_file: Some("/e f".into()),
            rack: some("g"),
            round_trip_ms: Some(300),
            auto_create_topics: Some(false),
            scrub_interval_ms: Some(8),
            scrub_bytes_per_second: Some(9),
            allowed_hosts: Some(vec!["h".into(), "i:1".into()]),
            cors_origins: Some(vec!["http://j".into(), "https://k:1".into()]),
            allow_anonymous: Some(true),
            log_format: Some(LogFormat::Json),
            log_level: some("warn,x=debug"),
        };
        let [mut open, mut proxied, mut secured, plain] = [(); 4].map(|()| NodeOptions::default());
        open.base = full;
        proxied.base.listen = some("0.0.0.0:1");
        proxied.allow_plaintext = Some(true);
        proxied.push_allow = Some(vec!["10.0.0.0/8".into(), "fd00::1".into()]);
        proxied.push_hosts = Some(vec!["*.example.com".into(), "10.0.0.0/8".into()]);
        proxied.object_store = some("file:///u/v");
        proxied.restore = Some(true);
        proxied.finalize_without = Some(["a", "b"].map(|id| id.parse().unwrap()).into());
        proxied.accept_data_loss = Some(true);
        proxied.reclaim_generation = Some(2);
        proxied.memory_limit = Some(1 << 30);
        proxied.shutdown_timeout = Some(Duration::from_secs(70));
        proxied.upload_interval = Some(Duration::from_millis(2500));
        proxied.object_store_cache_bytes = Some(1 << 24);
        secured.push = Some(false);
        proxied.scaler = some("command");
        proxied.scaler_command = Some("s".into());
        secured.scaler = some("kubernetes");
        secured.scaler_service_account = Some("t".into());
        secured.reset_admin_password = Some(true);
        secured.session_ttl = Some(Duration::from_millis(1500));
        secured.tls_cert = Some("l".into());
        secured.tls_key = Some("m".into());
        secured.tls_client_ca = Some("n".into());
        secured.oidc_issuer = some("https://o");
        secured.oidc_audience = some("p");
        secured.oidc_user_claim = some("q");
        secured.oidc_roles_claim = some("r");
        secured.oidc_client_id = some("u");
        secured.oidc_client_secret_file = Some("v".into());
        secured.oidc_scopes = some("openid w");
        for options in [open, proxied, secured, plain] {
            let config = NodeConfig::load(options, None).unwrap();
            let command = StartArgs::augment_args(clap::Command::new("start"));
            let command = command.mut_args(|arg| arg.env(None::<&str>));
            let line = [OsString::from("start")]
                .into_iter()
                .chain(arguments(&config));
            let args = command.try_get_matches_from(line).unwrap();
            let args = StartArgs::from_arg_matches(&args).unwrap();
            let passed = NodeConfig::load(args.node_options(), None).unwrap();
            assert_eq!(format!("{passed:?}"), format!("{config:?}"));
        }
    }

    #[test]
    fn a_log_line_says_whose_it_is() {
        let id = "broker2".parse().unwrap();
        assert_eq!(marked(&id, b"started\n"), b"broker2  started\n");
        assert_eq!(
            marked(&id, b"{\"level\":\"INFO\"}\n"),
            b"{\"node\":\"broker2\",\"level\":\"INFO\"}\n"
        );
    }
}
