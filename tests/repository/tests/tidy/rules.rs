//! The rules and their lists.

use super::source::{Source, find_word, first_word, line, names_after};

/// The modules of one crate, lowest layer first.
type Layers = &'static [&'static [&'static str]];

/// The crates that have layers inside, by their source folder. Imports point to a lower layer, never
/// up and never sideways. Between crates, Cargo enforces the order.
const LAYERS: &[(&str, Layers)] = &[
    (
        "crates/core/src/",
        &[
            &["tuning", "testing"],
            &["types", "copy"],
            &["record", "tasks", "telemetry", "text_file"],
            &["transaction"],
            &[
                "auth",
                "health",
                "placement",
                "producer",
                "replication",
                "scaling",
                "tier",
            ],
        ],
    ),
    ("crates/engine/src/", &[&["ranges"], &["group", "queue"]]),
    (
        "crates/node/src/",
        &[
            &["read_memory", "space"],
            &["partition", "shutdown"],
            // `ask!` belongs to `node`, but an exported macro lives at the crate's root.
            &["coordinator", "ask"],
            &["node"],
            &["replica"],
            &["tier"],
            &["controller", "membership"],
        ],
    ),
    ("src/", &[&["docs"], &[HTTP], &["config"], &["server"]]),
];
/// A dependency of the root crate that only some of its modules may use.
const HTTP: &str = "pilgrimage_http";

/// Files and folders that do no I/O, read no clock, draw no random number and never wait.
pub(super) const PURE: &[&str] = &[
    "crates/core/src/types/",
    "crates/core/src/record/",
    "crates/core/src/auth/",
    "crates/core/src/replication/",
    "crates/core/src/health/",
    "crates/engine/src/",
    "crates/schema/src/",
    "crates/kafka-wire/src/",
    "crates/sqs/src/protocol/",
    "crates/http/src/fetch/scan/merge.rs",
    "crates/kafka/src/acls.rs",
    "crates/kafka/src/configs/",
    "crates/kafka/src/error.rs",
    "crates/kafka/src/handlers/fetch/session.rs",
    "crates/kafka/src/records.rs",
    "crates/core/src/placement/",
    "crates/core/src/scaling/",
    "crates/core/src/producer/",
    "crates/core/src/transaction/",
    "crates/core/src/tier.rs",
    "crates/api/src/v1/loss_rules.rs",
    "crates/node/src/space/held.rs",
    "crates/node/src/node/clock/hold.rs",
    "crates/node/src/node/clock/keeper.rs",
    "crates/tier/src/envelope.rs",
    "crates/tier/src/manifest.rs",
    "crates/tier/src/names.rs",
    "crates/schedules/src/declarations.rs",
    "crates/schedules/src/timetable.rs",
    "crates/mirror/src/acls/export.rs",
    "crates/mirror/src/committed.rs",
    "crates/mirror/src/cursor.rs",
    "crates/mirror/src/handover/risks.rs",
    "crates/mirror/src/handover/rules.rs",
    "crates/mirror/src/patterns.rs",
    "crates/mirror/src/rebuild.rs",
    "crates/mirror/src/records.rs",
    "crates/mirror/src/settings.rs",
    "crates/sources/src/activity.rs",
    "crates/sources/src/event.rs",
    "crates/sources/src/settings.rs",
    "crates/sources/src/signature.rs",
    "crates/account/src/ledger.rs",
    "crates/account/src/objects.rs",
    "crates/messaging/src/queues/config.rs",
    "crates/messaging/src/queues/fair/patch.rs",
    "crates/messaging/src/queues/routing/table.rs",
    "crates/messaging/src/read/keys/format.rs",
    "crates/messaging/src/read/keys/plan.rs",
    "crates/push/src/webhook/address.rs",
    "crates/push/src/history/format.rs",
    "crates/push/src/payload.rs",
    "crates/push/src/trace/evidence.rs",
    "crates/push/src/webhook/conditions.rs",
    "crates/push/src/webhook/secrets.rs",
    "crates/push/src/webhook/signature.rs",
    "crates/push/src/webhook/backoff.rs",
    "crates/push/src/delivery/batching.rs",
    "crates/push/src/delivery/downtime.rs",
    "crates/push/src/delivery/key_gate.rs",
    "crates/push/src/webhook/lineup.rs",
    "crates/push/src/webhook/pacing/",
    "crates/metadata/src/catalog.rs",
    "crates/metadata/src/chunked.rs",
    "crates/metadata/src/command.rs",
    "crates/metadata/src/state/",
    "crates/metadata/src/view.rs",
    "crates/metadata/src/wal.rs",
    "crates/broker/src/impact/inventory.rs",
    "crates/broker/src/impact/rights.rs",
    "cli/src/commands/definitions/blanks.rs",
    "cli/src/commands/definitions/export.rs",
    "cli/src/commands/definitions/file.rs",
    "cli/src/commands/definitions/format.rs",
    "cli/src/commands/definitions/model.rs",
    "cli/src/commands/definitions/plan.rs",
    "cli/src/commands/definitions/prune.rs",
    "cli/src/commands/definitions/report.rs",
    "cli/src/commands/definitions/rights.rs",
    "cli/src/commands/definitions/scope.rs",
    "cli/src/commands/definitions/spare.rs",
    "cli/src/commands/definitions/spelling.rs",
    "cli/src/commands/definitions/uses.rs",
    "cli/src/commands/definitions/yaml.rs",
];

/// What pure code may not name.
const IMPURE: &[&str] = &[
    "tokio",
    "futures_util",
    "async",
    "await",
    "std::fs",
    "std::io::stdin",
    "std::thread",
    "std::process",
    "std::env",
    "std::os",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "SystemTime",
    "Instant",
    "rand",
    "getrandom",
    "Generate",
    "new_v4",
    "now_v7",
    "metrics",
    "tracing",
    "Mutex",
    "RwLock",
    "sqlx",
    "reqwest",
    "crate::tasks",
    "crate::telemetry",
    "RarePath",
    "pilgrimage_core::tasks",
    "pilgrimage_core::telemetry",
];

/// What single pure files may name all the same: file, word, why.
pub(super) const IMPURE_BUT: &[(&str, &str, &str)] = &[
    (
        "crates/core/src/types/clock.rs",
        "SystemTime",
        "the seam behind which the clock lies",
    ),
    (
        "crates/core/src/record/seal.rs",
        "Generate",
        "nonces are random, or they are no nonces",
    ),
];

/// How often a file names a lock. The numbers may fall, and the list with them; a file that is
/// not listed has none.
pub(super) const LOCKS: &[(&str, usize)] = &[
    // The token for Kafka: connections that open together wait for one request and share it.
    ("crates/kafka-client/src/oauth.rs", 1),
    // The open parts of transactions: the writer adds them, whoever asks the coordinators takes them out.
    ("crates/storage/src/parts.rs", 2),
    // The ends of epochs that readers have found: each looks first, and adds its own.
    ("crates/storage/src/epochs.rs", 1),
    // The partitions whose leaders have had space: each request that asks a leader adds its own.
    ("crates/messaging/src/write/space.rs", 1),
    // A node's heartbeat in the object store: the shutdown waits for a write, so that none follows the deletion.
    ("crates/node/src/tier/heartbeat.rs", 1),
    // The open Kafka transactions: the writer changes them while readers and producers look.
    ("crates/storage/src/transactions/mod.rs", 1),
    // The transactions that are being completed: requests and the background task start each only once.
    ("crates/messaging/src/kafka_transactions/completion.rs", 1),
    // The open requests to endpoints: each adds and removes itself, and traces read them.
    ("crates/push/src/open_requests.rs", 1),
    // The parsed sources, and the counts of each: every request looks its source up, and counts itself.
    ("crates/sources/src/loaded.rs", 2),
    // A client's lanes, and the batch that each is gathering: its calls come from any thread, and it has no task of its own.
    ("crates/client/src/lane/mod.rs", 1),
    ("crates/client/src/lane/gathering.rs", 1),
    // The call that learns a topic's partitions holds it, and the others wait for that.
    ("crates/client/src/lane/spread.rs", 2),
    // The charts of groups and of queues: the sampler adds points, and requests read them.
    ("crates/messaging/src/consumers/history.rs", 3),
    // The crowd of requests that is forming, and when an endpoint last responded: each request updates them.
    ("crates/push/src/webhook/spare.rs", 2),
    ("crates/push/src/webhook/target.rs", 2),
    // The list of running tasks.
    ("crates/core/src/tasks.rs", 1),
    // The entries of the Raft log: the leader reads them for each follower while it adds more.
    ("crates/metadata/src/raft/log.rs", 2),
    // A snapshot that is being written: of those that are made here and those that come, one at a time.
    ("crates/metadata/src/raft/snapshot.rs", 1),
    // A leader's last append: its writer replaces it while followers and readers take it.
    ("crates/node/src/partition/recent.rs", 1),
    // What is in flight on a replication stream: one task reads the follower's reports while another writes responses.
    ("crates/node/src/replica/pipelines.rs", 1),
    // The redriven copies at the end of a log: any reader that has searched for them caches the result.
    ("crates/node/src/partition/tail.rs", 1),
    // What heartbeats have shown: their task writes it, and requests read it.
    ("crates/node/src/node/contact.rs", 2),
    // The replicas that readiness waits for: the heartbeat task and each readiness check narrow them.
    ("crates/node/src/controller/mod.rs", 2),
    // Cluster time: heartbeats update it, and whatever deletes by age reads it.
    ("crates/node/src/node/clock/mod.rs", 4),
    // The last check of the object store's owner: concurrent uploads wait for one check and share it.
    ("crates/node/src/tier/claim.rs", 1),
    // The journal's writer: its thread and a lone writer on a worker take turns.
    ("crates/node/src/partition/group_commit/lone.rs", 1),
    // The claims of restored nodes: peers add theirs while this node decides.
    ("crates/node/src/membership/restore/meeting.rs", 2),
    // Who holds what of a budget: every request takes its share, and returns it.
    ("crates/account/src/share.rs", 1),
    // The receives that SQS clients may retry, and the times of first receives: each receive looks them up, and adds its own.
    ("crates/sqs/src/calls/receive.rs", 2),
    // The open client connections: each listener adds its own, and closes those of others.
    ("crates/messaging/src/budget/connections.rs", 2),
    // The memory of objects: all coordinators and all requests charge it, and must not share its last room.
    ("crates/messaging/src/objects/mod.rs", 1),
    // The keys that partitions refuse after a topic has grown: they share one bound, and lock it only then.
    ("crates/node/src/partition/sought.rs", 1),
    // The recent idempotency keys of a node: requests and logs each hold it for one lookup.
    ("crates/storage/src/keys.rs", 1),
    // The memory for deduplication, and the free slots of its file: every log uses them from its blocking thread.
    ("crates/storage/src/deduplication.rs", 2),
    ("crates/storage/src/key_pages.rs", 2),
    // The share of a parsed body: its extractor stores it, and the router drops it.
    ("crates/http/src/conn/holding.rs", 1),
    // Who waits for messages of a queue: each request looks up the line that it stands in.
    ("crates/messaging/src/queues/waiters.rs", 1),
    // The jobs that callers wait for: each adds its own, and a queue's task notes their states.
    ("crates/messaging/src/jobs/watchers.rs", 2),
    // The acquires that share the next round.
    ("crates/messaging/src/queues/combining.rs", 2),
    // The queues that are full: acquires note them, and the node's report lists them.
    ("crates/messaging/src/queues/full.rs", 1),
    ("crates/messaging/src/queues/wait_times.rs", 1),
    // The totals of tasks: acquires, results and dead letters each add their own.
    ("crates/messaging/src/queues/task_metrics.rs", 1),
    // The schedules that workers have declared: each declaration adds its own, and reads the others.
    ("crates/schedules/src/lib.rs", 2),
    // The queues that were just told of a refused worker: each refusal checks it.
    ("crates/messaging/src/queues/refused_workers.rs", 1),
    // The last delay that a queue has ignored: reads note it, and the node's report shows it.
    ("crates/messaging/src/queues/unreadable_delays.rs", 1),
    // Batches that were just read in part: each read looks its offset up, or adds what it read.
    ("crates/messaging/src/read/cache/mod.rs", 2),
    // The batches that are read sparsely: each read holds it for one lookup, mostly on a blocking thread.
    ("crates/messaging/src/read/sparse/index.rs", 2),
    // The key index of a partition: one search of the disk and one of the store build runs, and add them in turn.
    ("crates/messaging/src/read/keys/runs.rs", 2),
    // The memory of one request: the reads of its partitions run at once, and any of them may move it.
    ("crates/node/src/read_memory.rs", 3),
    // The groups of `/consume` that have a request: each request looks up the permit of its group.
    ("crates/messaging/src/read/positions.rs", 2),
    // The pace of new transactions while memory is short, which a coordinator shares with its requests.
    // The readers of keys: each asks what to read next, while the partitions' tasks give them records.
    ("crates/messaging/src/read/by_key/mod.rs", 3),
    // When a read last waited in vain for the metadata: each read of a stale node looks, and may set it.
    ("crates/messaging/src/read/trimmed.rs", 1),
    // What a long request was allowed: its handler adds to it while its response is checked again.
    ("crates/messaging/src/auth/authenticated.rs", 1),
    // Idle connections to endpoints: each request takes one, and puts it back.
    ("crates/push/src/webhook/pool.rs", 1),
    // The points of the segment that grows: the writer adds one per 4 KiB while readers look.
    ("crates/storage/src/segment.rs", 2),
    // The deferred end of a segment: the writer adds to it while readers look and the background flush writes it.
    ("crates/storage/src/deferred.rs", 1),
    // The compaction state: a run stores it beside the writer, which changes it when old records change.
    ("crates/storage/src/compaction/state.rs", 1),
    // Flushes of a journaled segment: its log and the background flush each wait for the other's outcome.
    ("crates/storage/src/journal/lease.rs", 1),
    // The paths that conditional requests are creating: each adds and removes its own.
    ("crates/http/src/conditions.rs", 1),
    // What the last scrape counted, for four kinds of objects: each scrape advances it.
    ("crates/http/src/admin/metrics/mod.rs", 5),
    // What a connection is serving: its request says so, and its socket reads it.
    ("crates/http/src/conn/timeouts.rs", 1),
    // The segments of a retired journal file: each flushing thread takes the next one.
    ("crates/storage/src/journal/mod.rs", 1),
];
/// As above, for tasks that `tasks.rs` does not know.
pub(super) const LOOSE_TASKS: &[(&str, usize)] = &[
    // A client's shared requests, which outlast any one of their calls. They end with the last call or the client.
    ("crates/client/src/lane/gathering.rs", 1),
    ("crates/client/src/lane/feeds.rs", 2),
    // Ends after everything that Tasks joins: those still write through it. `close` waits for it.
    // And the one that watches Raft and ends with it.
    ("crates/metadata/src/store.rs", 2),
    // A change of the voters in two steps, which must not stop between them because whoever asked
    // for it has gone away. It ends with Raft.
    ("crates/metadata/src/members.rs", 1),
    // The thread that writes the Raft log: it ends with the store, which waits for it.
    ("crates/metadata/src/raft/log.rs", 1),
    // The journal's writer and its background work: closing the replicas waits for both.
    ("crates/node/src/partition/group_commit.rs", 1),
    ("crates/node/src/partition/group_commit/flusher.rs", 1),
    // Scoped threads of a replay, before any task runs.
    ("crates/storage/src/journal/replay.rs", 1),
    // Scoped threads of the journal's background flush.
    ("crates/storage/src/journal/mod.rs", 1),
];

/// Test files with loops that ask for a condition again and again until it holds, and how many:
/// the only places for a pause.
pub(super) const POLLS: &[(&str, usize)] = &[
    // The pace of a consumer that runs through restarts.
    ("tests/it/cluster/strict_consumers.rs", 1),
    // Readiness of a node, with an eye on its process; and everything else.
    ("tests/it/support/mod.rs", 2),
    // How long a fault lasts.
    ("tests/it/cluster/run.rs", 1),
    ("tests/it/support/snapshot.rs", 1),
    // How long bytes are under way.
    ("tests/it/cluster/delay.rs", 1),
    ("tests/it/object_storage/proxy.rs", 1),
    // What becomes of a cluster whose members see each other through cut wires; how long a narrow one takes.
    ("crates/metadata/src/raft/tests/cluster.rs", 2),
];

/// Texts that no file may contain, whatever the case.
const WORDS: &[&str] = &[
    "todo",
    "fixme",
    "unimplemented!",
    "dbg!",
    "for now",
    "in a real",
    "simplified",
    "placeholder",
    "temporary hack",
    "quick and dirty",
];

/// Parts of names that say nothing about what bears them.
const EMPTY_NAMES: &[&str] = &[
    "manager", "util", "utils", "helper", "helpers", "misc", "v2",
];

/// What adds a route. Only the router may: there, none comes without its access rule.
const ROUTING: &[&str] = &[
    ".route(",
    ".route_service(",
    ".nest(",
    ".nest_service(",
    ".fallback(",
    ".fallback_service(",
    "Router::new",
    "OpenApiRouter",
];
pub(super) const ROUTER: &str = "crates/http/src/router.rs";

pub(super) type Rule = fn(&Source) -> Vec<String>;

fn complaint(source: &Source, at: usize, text: impl std::fmt::Display) -> String {
    format!("{}:{}: {text}", source.path, line(&source.code, at))
}

pub(super) fn layers(source: &Source) -> Vec<String> {
    let Some((from, layers)) = LAYERS.iter().find_map(|(folder, layers)| {
        let module = first_word(source.path.strip_prefix(folder)?);
        (module != "lib").then_some((module, layers))
    }) else {
        return Vec::new();
    };
    let layer = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    let Some(own) = layer(from) else {
        return vec![format!("{}: {from} is not in LAYERS", source.path)];
    };
    let siblings = names_after(&source.product, "super::")
        .filter(|(_, name)| source.is_top_module() && layer(name).is_some());
    let imports = names_after(&source.code, "crate::")
        .chain(siblings)
        .chain(find_word(&source.code, HTTP).map(|at| (at, HTTP)));
    let mut found = Vec::new();
    for (at, to) in imports {
        let text = match layer(to) {
            // What the crate's root re-exports, and macros that live there.
            None => format!("{to} is not in LAYERS; import it from where it is defined"),
            Some(layer) if to == from || layer < own => continue,
            Some(layer) => format!("{from} (layer {own}) may not import {to} (layer {layer})"),
        };
        found.push(complaint(source, at, text));
    }
    found
}

pub(super) fn relative_paths(source: &Source) -> Vec<String> {
    find_word(&source.code, "super::super::")
        .filter(|_| source.is_library())
        .map(|at| complaint(source, at, "name it from the crate, not from super::super"))
        .collect()
}

/// Product code names a `testing` module only to declare it, hidden. The compiler would allow more.
pub(super) fn test_support(source: &Source) -> Vec<String> {
    let declares = |before: &str| {
        let words = before.split_whitespace().rev().take(3);
        words.eq(["mod", "pub", "#[doc(hidden)]"])
    };
    find_word(&source.product, "testing")
        .filter(|at| !declares(&source.product[..*at]))
        .map(|at| {
            format!(
                "{}:{}: only tests may use `testing`, which is a `#[doc(hidden)] pub mod`",
                source.path,
                line(&source.product, at)
            )
        })
        .collect()
}

pub(super) fn purity(source: &Source) -> Vec<String> {
    if !PURE.iter().any(|pure| source.path.starts_with(pure)) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for word in IMPURE {
        if IMPURE_BUT
            .iter()
            .any(|(path, but, _)| (*path, *but) == (source.path.as_str(), *word))
        {
            continue;
        }
        for at in find_word(&source.product, word) {
            found.push(complaint(
                source,
                at,
                format!("pure code may not name {word}"),
            ));
        }
    }
    found
}

pub(super) fn opening(source: &Source) -> Vec<String> {
    if source.text.starts_with("//! ") {
        return Vec::new();
    }
    vec![format!(
        "{}:1: say in a `//!` line what the file is for",
        source.path
    )]
}

pub(super) fn words(source: &Source) -> Vec<String> {
    // These two spell the words out.
    if source.path.starts_with("tests/repository/tests/tidy") {
        return Vec::new();
    }
    let text = source.text.to_lowercase();
    let mut found = Vec::new();
    for word in WORDS {
        for at in find_word(&text, word) {
            found.push(format!(
                "{}:{}: banned: {word}",
                source.path,
                line(&text, at)
            ));
        }
    }
    found
}

pub(super) fn names(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    for keyword in [
        "struct",
        "enum",
        "union",
        "trait",
        "type",
        "fn",
        "mod",
        "const",
        "static",
        "macro_rules!",
    ] {
        for at in find_word(&source.code, keyword) {
            let name = first_word(&source.code[at + keyword.len()..]);
            if parts(name)
                .iter()
                .any(|part| EMPTY_NAMES.contains(&part.as_str()))
            {
                found.push(complaint(
                    source,
                    at,
                    format!("{name} says nothing; name what it does"),
                ));
            }
        }
    }
    found
}

/// The words of which a name in CamelCase or snake_case is made, in lower case.
fn parts(name: &str) -> Vec<String> {
    let chars: Vec<char> = name.chars().collect();
    let mut parts = vec![String::new()];
    for (at, c) in chars.iter().enumerate() {
        let after_small = 0 < at && !chars[at - 1].is_uppercase();
        let before_small = chars.get(at + 1).is_some_and(|next| next.is_lowercase());
        if *c == '_' || (c.is_uppercase() && (after_small || before_small)) {
            parts.push(String::new());
        }
        if *c != '_' {
            parts.last_mut().unwrap().extend(c.to_lowercase());
        }
    }
    parts
}

pub(super) fn routing(source: &Source) -> Vec<String> {
    if source.path == ROUTER || !source.is_library() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for word in ROUTING {
        for at in find_word(&source.product, word) {
            found.push(complaint(
                source,
                at,
                format!("{word} belongs into {ROUTER}"),
            ));
        }
    }
    found
}

pub(super) fn sleeps(source: &Source) -> Vec<String> {
    let mut found = Vec::new();
    // A command may wait for another process; a node has other requests to serve.
    // The probe measures how late a blocking thread wakes.
    if source.is_library() && source.path != "crates/node/src/controller/slow_nodes/probe.rs" {
        for at in find_word(&source.product, "thread::sleep") {
            found.push(complaint(source, at, "a node's thread must not sleep"));
        }
    }
    // What the product does not have, the tests have.
    let count = |code: &str| find_word(code, "sleep(").count();
    let polls = POLLS.iter().find(|(path, _)| *path == source.path);
    let polls = polls.map_or(0, |(_, count)| *count);
    if count(&source.product) + polls < count(&source.code) {
        let at = find_word(&source.code, "sleep(").last().unwrap_or(0);
        found.push(complaint(
            source,
            at,
            "a test must not sleep; wait for a condition",
        ));
    }
    found
}

/// Holds a list of the library's files with counts: none may have more than is listed, and a file that has
/// fewer takes the list down with it.
fn ratchet(source: &Source, words: &[&str], list: &[(&str, usize)], why: &str) -> Vec<String> {
    if !source.is_library() {
        return Vec::new();
    }
    let used = |code: &str| {
        let uses = code
            .lines()
            .filter(|line| !line.trim_start().starts_with("use "));
        uses.map(|line| {
            words
                .iter()
                .map(|word| find_word(line, word).count())
                .sum::<usize>()
        })
        .sum::<usize>()
    };
    let listed = list
        .iter()
        .find(|(path, _)| *path == source.path)
        .map_or(0, |(_, count)| *count);
    let count = used(&source.product);
    if count == listed {
        return Vec::new();
    }
    vec![format!(
        "{}: {count} of {words:?}, {listed} in tidy/rules.rs: {why}",
        source.path
    )]
}

pub(super) fn locks(source: &Source) -> Vec<String> {
    ratchet(
        source,
        &["Mutex", "RwLock"],
        LOCKS,
        "one owner per state, asked through a handle",
    )
}

/// A `watch` guard lives until its statement ends. A sender that comes between two guards blocks the second forever.
pub(super) fn double_borrows(source: &Source) -> Vec<String> {
    let code = &source.product;
    let is_second = |at: &usize| {
        let before = &code[..*at];
        let receiver = before.rsplit(|c: char| !c.is_alphanumeric() && c != '_');
        let borrow = format!("{}.borrow()", receiver.take(1).collect::<String>());
        let starts = [";", "}", "||", "&&"].map(|end| before.rfind(end).unwrap_or(0));
        before[starts.into_iter().max().unwrap_or(0)..].contains(&borrow)
    };
    let borrows = code.match_indices(".borrow()").map(|(at, _)| at);
    (borrows.filter(is_second))
        .map(|at| complaint(source, at, "a second borrow in one statement can deadlock"))
        .collect()
}

pub(super) fn loose_tasks(source: &Source) -> Vec<String> {
    if source.path == "crates/core/src/tasks.rs" {
        return Vec::new();
    }
    let words = ["tokio::spawn", "thread::spawn", "thread::Builder"];
    ratchet(
        source,
        &words,
        LOOSE_TASKS,
        "spawn through Tasks, which names, joins and reports",
    )
}

pub(super) const PLATFORM: &str = "crates/storage/src/platform.rs";

/// The library depends on the operating system in one module, and never flushes with a bare system call,
/// which on macOS leaves data in the drive's cache.
pub(super) fn platform(source: &Source) -> Vec<String> {
    if !source.is_library() || source.path == PLATFORM {
        return Vec::new();
    }
    // `product` has no literals, so it only selects the lines.
    let lines = source.text.lines().zip(source.product.lines());
    let mut found = Vec::new();
    for (number, (text, product)) in (1..).zip(lines) {
        for word in ["target_os", "\"/proc/", "\"/sys/", "fs::fsync"] {
            if text.contains(word) && !product.trim().is_empty() {
                let path = &source.path;
                found.push(format!("{path}:{number}: {word} belongs in {PLATFORM}"));
            }
        }
    }
    found
}
