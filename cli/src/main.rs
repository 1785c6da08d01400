//! The `pilgrimage` command: runs a node, and speaks to nodes over their public API.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a client has only its own clock"
)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod commands;
mod connection;
mod failure;
#[cfg(feature = "heap-probe")]
mod heap_probe;
mod help;
mod input;
mod output;

use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser, Subcommand};

use commands::{
    acls, api_keys, autoscaler, backup, bench, brokers, cluster, completions, consume, context,
    definitions, get, groups, jobs, keys, log, login, mirror, node, produce, queues, schedules,
    schemas, sources, start, subscriptions, tls, tokens, topics, trace, transactions, users,
    variables,
};
use connection::target::Target;
use failure::{EXIT_CODES, Exit, Failure};
use output::Output;

/// The help is wrapped at this column, or at the terminal's last.
const HELP_WIDTH: usize = 100;
/// Threads for file I/O, large checksums and compression.
const BLOCKING_THREADS: usize = 96;
/// An idle thread ends after this, which frees its memory. With tokio's 10 s, periodic maintenance keeps all alive.
const THREAD_IDLE_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(not(feature = "heap-probe"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A partitioned, durable message log with an HTTP API.
#[derive(Debug, Parser)]
#[command(name = "pilgrimage", version, max_term_width = HELP_WIDTH, after_help = EXIT_CODES, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    target: Target,
    /// Default: table.
    // A longer text would break the line inside the list of values.
    #[arg(
        long,
        short,
        global = true,
        value_enum,
        ignore_case = true,
        default_value_t,
        hide_default_value = true,
        value_name = "FORMAT"
    )]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Start(Box<start::StartArgs>),
    Stop(brokers::StopArgs),
    Consume(Box<consume::ConsumeArgs>),
    Status(brokers::StatusArgs),
    Topic(topics::TopicArgs),
    Publish(Box<produce::ProduceArgs>),
    Get(get::GetArgs),
    Trace(trace::TraceArgs),
    Group(groups::GroupArgs),
    Queue(Box<queues::QueueArgs>),
    Job(jobs::JobArgs),
    Subscription(Box<subscriptions::SubscriptionArgs>),
    Schedule(Box<schedules::ScheduleArgs>),
    Source(Box<sources::SourceArgs>),
    Schema(schemas::SchemaArgs),
    Export(definitions::ExportArgs),
    Diff(definitions::DiffArgs),
    Apply(definitions::ApplyArgs),
    Transaction(transactions::TransactionArgs),
    Node(node::NodeArgs),
    Cluster(cluster::ClusterArgs),
    Autoscaler(autoscaler::AutoscalerArgs),
    Backup(backup::BackupArgs),
    Restore(backup::RestoreArgs),
    Mirror(mirror::MirrorArgs),
    Context(context::ContextArgs),
    Login(login::LoginArgs),
    /// Revoke the stored session and remove the login from this machine.
    Logout,
    /// Show the user and roles that commands run as.
    Whoami,
    Passwd(login::PasswdArgs),
    User(users::UserArgs),
    ApiKey(api_keys::ApiKeyArgs),
    Token(tokens::TokenArgs),
    Acl(acls::AclArgs),
    Tls(tls::TlsArgs),
    Keys(keys::KeysArgs),
    Log(log::LogArgs),
    Bench(Box<bench::BenchArgs>),
    Completions(completions::CompletionsArgs),
    /// Another name for `publish`.
    Produce(Box<produce::ProduceArgs>),
    Send(brokers::SendArgs),
}

impl Cli {
    async fn run(self) -> Result<(), Failure> {
        let Self {
            target,
            output,
            command,
        } = self;
        // A node writes them to its log.
        if !matches!(command, Command::Start(_)) {
            variables::warnings()
                .iter()
                .for_each(|text| output::warn(text));
        }
        match command {
            Command::Start(args) => start::run(*args).await,
            Command::Stop(args) => brokers::stop(args, &target, output).await,
            Command::Send(args) => brokers::send(args, &target, output).await,
            Command::Consume(args) => consume::run(*args, &target, output).await,
            Command::Status(args) => brokers::status(args, &target, output).await,
            Command::Topic(args) => topics::run(args, &target, output).await,
            Command::Publish(args) | Command::Produce(args) => {
                produce::run(*args, &target, output).await
            }
            Command::Get(args) => get::run(args, &target, output).await,
            Command::Trace(args) => trace::run(args, &target, output).await,
            Command::Group(args) => groups::run(args, &target, output).await,
            Command::Queue(args) => queues::run(*args, &target, output).await,
            Command::Job(args) => jobs::run(args, &target, output).await,
            Command::Subscription(args) => subscriptions::run(*args, &target, output).await,
            Command::Schedule(args) => schedules::run(*args, &target, output).await,
            Command::Source(args) => sources::run(*args, &target, output).await,
            Command::Schema(args) => schemas::run(args, &target, output).await,
            Command::Export(args) => definitions::export(args, &target, output).await,
            Command::Diff(args) => definitions::diff(args, &target, output).await,
            Command::Apply(args) => definitions::apply(args, &target, output).await,
            Command::Transaction(args) => transactions::run(args, &target, output).await,
            Command::Node(args) => node::run(args, &target, output).await,
            Command::Cluster(args) => cluster::run(args, &target, output).await,
            Command::Autoscaler(args) => autoscaler::run(args, &target, output).await,
            Command::Backup(args) => backup::backup(args, &target, output).await,
            Command::Restore(args) => {
                target.warn_if_named("this command writes the directory of --storage");
                backup::restore(args, output).await
            }
            Command::Mirror(args) => mirror::run(args, &target, output).await,
            Command::Context(args) => context::run(args, &target.tls, output),
            Command::Login(args) => login::login(args, &target, output).await,
            Command::Logout => login::logout(&target, output).await,
            Command::Whoami => login::whoami(&target, output).await,
            Command::Passwd(args) => login::passwd(args, &target, output).await,
            Command::User(args) => users::run(args, &target, output).await,
            Command::ApiKey(args) => api_keys::run(args, &target, output).await,
            Command::Token(args) => tokens::run(args, &target, output).await,
            Command::Acl(args) => acls::run(args, &target, output).await,
            Command::Tls(args) => tls::run(args),
            Command::Keys(args) => keys::run(args, &target, output).await,
            Command::Log(args) => log::run(args, output).await,
            Command::Bench(args) => bench::run(*args, &target, output).await,
            Command::Completions(args) => completions::run(args, &mut Cli::command()),
        }
    }
}

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(message) => {
            // Rendering the groups takes time, so only a line that runs no command is parsed again with them.
            let again = help::grouped(Cli::command()).try_get_matches();
            let message = again.err().unwrap_or(message);
            // clap's own exit would panic where stdout is closed (`pilgrimage help | head -0`).
            let _ = message.print();
            if message.use_stderr() && consume::is_about_broker_id(&message) {
                output::remark(&format!(" hint: {}", consume::topic_hint("TOPIC")));
            }
            return ExitCode::from(if message.use_stderr() {
                Exit::Usage as u8
            } else {
                Exit::Ok as u8
            });
        }
    };
    #[cfg(feature = "heap-probe")]
    heap_probe::start();
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        // One disk does not become faster with more threads, and each keeps memory of its own.
        .max_blocking_threads(BLOCKING_THREADS)
        .thread_keep_alive(THREAD_IDLE_TIMEOUT)
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            Failure::failed(format!("start the runtime: {error}")).report();
            return ExitCode::from(Exit::Failed as u8);
        }
    };
    let result = runtime.block_on(cli.run());
    // A thread may sit in a read of stdin that never ends.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::from(Exit::Ok as u8),
        Err(failure) => {
            failure.report();
            ExitCode::from(failure.exit as u8)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn parse(line: &str) -> Result<Cli, clap::Error> {
        let words = std::iter::once("pilgrimage").chain(line.split_whitespace());
        let matches = without_environment(Cli::command()).try_get_matches_from(words)?;
        clap::FromArgMatches::from_arg_matches(&matches)
    }

    /// The developer may have set variables such as `PILGRIMAGE_URL`.
    fn without_environment(command: clap::Command) -> clap::Command {
        command
            .mut_args(|arg| arg.env(None::<&str>))
            .mut_subcommands(without_environment)
    }

    #[test]
    fn the_definition_of_the_command_line_holds_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_documented_form_is_taken() {
        for line in [
            "start",
            "start --id broker1 --partitions 3 --replication 2 --storage /tmp/b1",
            "start -i broker1 -p 3 -r 2 -s /tmp/b1 --test-mode",
            "start --listen 0.0.0.0:80 --allow-anonymous --allowed-hosts a,b:80 --config x.toml",
            "start --allow-anonymous=false --auto-create-topics false --log-format json --log-level warn",
            "start --nodes 3 --listen 9000",
            "start -n 3",
            "stop --id broker1",
            "stop -i broker1",
            "send broker1 hello",
            "send broker1 hello --topic t --key k",
            "consume broker1",
            "consume broker1 --topic t --group g --wait 5s",
            "consume --topic t",
            "consume --topic t --group g --follow",
            "consume --group g --queue -n 5",
            "consume --queue q",
            "publish orders a --delay 5m",
            "publish orders a --idempotency-key order-17",
            "transaction publish --file x --idempotency-key k --encode",
            "queue create q",
            "subscription set s --rate 10/s",
            "consume --group g --instance worker-1",
            "get prices -7 --partition 0 --decode",
            "trace orders --key order-4711 -n 5 --partition 0 --before 9",
            "trace orders --partition 0 --offset 9",
            "group list",
            "group describe g",
            "group reset g --to earliest --topic t --partition 0 --dry-run",
            "group reset g --shift -100",
            "group delete g --topic t",
            "queue list",
            "queue describe q",
            "queue set q --topic a --topic b --lock 1m --key-ordered --dead-letter d",
            "queue dead-letters q -n 5",
            "queue redrive q",
            "queue reset q --to latest",
            "queue delete q",
            "job submit q -1 --key k --topic t --wait",
            "job get q q:0:1:2 --wait 5m",
            "subscription create s http://x:1 -t a -t b --key-ordered --start -1h -H @headers",
            "subscription set s --endpoint http://x:1 --no-headers --no-filter",
            "schedule set s tick -t t --cron @daily --timezone UTC --missed all -k k -H a=b",
            "source set s -t t --verify hmac --header h --encoding base64 --secret-stdin",
            "consume --topic t --from earliest --partition 0 --limit 5 --format raw",
            "consume --topic t --from timestamp:1700000000000 --follow --format ndjson",
            "consume --topic t --filter-key k --filter-header a=b --filter-json /id=7",
            "status",
            "status --id broker1",
            "topic list",
            "topic create orders --partitions 3 --retention 7d --compression zstd",
            "topic alter orders --retention none --retention-bytes 10GiB",
            "topic create orders --tiered --local-retention 0 --local-retention-bytes 1GiB",
            "topic alter orders --tiered false --local-retention none",
            "topic offload orders",
            "start --object-store s3://b/p --restore --upload-interval 10s",
            "mirror run shop.* --until-caught-up --from client.properties",
            "mirror move --group billing --topic shop.invoices --timeout 2m --force",
            "mirror status",
            "backup monday",
            "restore monday --storage data --master-key-file key",
            "topic describe orders",
            "topic delete orders --yes",
            "topic trim orders --partition 0 --before 5",
            "topic recover orders --accept-data-loss",
            "produce orders a b c",
            "produce orders --file x --format lines --key-separator : --compress --batch 500",
            "produce orders --format ndjson --acks none",
            "--url http://x:1 node -o json",
            "node --url http://x:1",
            "node list",
            "node describe",
            "node describe two",
            "node drain two --wait",
            "node undrain two",
            "node remove two",
            "node replace two",
            "node replace two four --wait",
            "cluster",
            "cluster status -o json",
            "cluster reassign orders 3 one two --wait",
            "cluster reassign orders 3",
            "cluster lead orders 3 two --unclean",
            "cluster recover -s data --dry-run",
            "cluster recover -s data --follow --yes",
            "context set prod http://x:1",
            "context use prod",
            "context list",
            "login -u ada --password-stdin --ca-file ca.pem",
            "login --token-stdin",
            "user create ada --role producer,consumer --bytes-per-second 1MiB --no-password",
            "user set ada --no-roles --requests-per-second none --prompt-password",
            "api-key create ci --user ada --expires-in 90d",
            "acl add ada --allow read,write --topic orders*",
            "acl add role:ops --deny all --cluster",
            "acl add ada --allow read --subject orders*",
            "completions bash",
            "log verify data",
            "log dump data/x.log --headers -n 5",
            "bench produce --spawn --records 10 --record-size 1KiB --batch 1 --connections 2 --format json",
            "bench consume --duration 2s --partitions 3 --topics 2 --fan-out",
            "bench end-to-end --url http://x:1 --rate 100 --no-baseline",
        ] {
            assert!(parse(line).is_ok(), "{line}: {}", parse(line).unwrap_err());
        }
    }

    #[test]
    fn the_service_is_started_with_settings_that_exist() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        let unit = std::fs::read_to_string(format!("{root}/packaging/pilgrimage.service")).unwrap();
        let values = |key| unit.lines().filter_map(move |line| line.strip_prefix(key));
        let starts: Vec<_> = values("ExecStart=/usr/local/bin/pilgrimage ").collect();
        assert_eq!(starts.len(), 1);
        assert!(parse(starts[0]).is_ok());
        let start = <start::StartArgs as clap::Args>::augment_args(clap::Command::new("start"));
        let known: Vec<_> = start
            .get_arguments()
            .filter_map(clap::Arg::get_env)
            .collect();
        let set = values("Environment=").map(|pair| pair.split_once('=').unwrap().0);
        for name in set.filter(|name| *name != "PILGRIMAGE_STATE_DIR") {
            assert!(known.contains(&std::ffi::OsStr::new(name)), "{name}");
        }
    }

    #[test]
    fn what_makes_no_sense_is_a_usage_error() {
        for line in [
            "send broker1",
            "send bro/ker hello",
            "consume",
            "consume broker1 --follow",
            "cluster recover -s data --follow --cluster one",
            "cluster recover -s data --cluster 67e55044-10b1-426f-9247-bb680e5fe0c8",
            "consume broker1 --from earliest",
            "consume --topic a/b",
            "consume --topic t --queue",
            "group reset g",
            "trace orders --key k --before 9",
            "trace orders --offset 9",
            "trace orders/0",
            "trace orders --key k --partition 0 --offset 9",
            "queue set",
            "queue set q --urgent t --no-urgent",
            "job get q q:0:1:2 --wait soon",
            "job get q q:0:1:2 --wait --follow",
            "subscription create s http://x:1",
            "subscription set s --no-filter --filter-key k",
            "schedule set s tick -t t",
            "schedule set s tick -t t --cron @daily --every 1s",
            "consume --topic t --from newest",
            "topic create orders --partitions 0",
            "topic create orders --retention soon",
            "topic trim orders --partition 0",
            "topic recover orders",
            "topic alter orders --tiered maybe",
            "backup",
            "mirror run",
            "mirror move --force",
            "produce orders --acks some",
            "publish orders a --idempotency-key=",
            "publish orders a --idempotency-key grün",
            "publish orders a --idempotency-key k --batch 1",
            "produce orders --key k --key-separator :",
            "--output xml node",
            "node replace",
            "node drain",
            "cluster lead orders three",
            "login -u ada --password secret",
            "login -u ada --token-stdin",
            "user set ada --requests-per-second 0",
            "acl add ada --topic t",
            "acl add ada --allow read",
            "acl add ada --allow read --deny write --topic t",
            "acl add ada --allow read --topic t --group g",
            "nonsense",
            "start --partitions many",
            "start --log-format xml",
            "log verify",
            "bench produce --spawn --url http://x:1",
            "bench produce --records 0",
            "bench produce --records 5 --duration 1s",
            "bench produce --record-size 17MiB",
            "bench produce --rate -1",
        ] {
            let error = parse(line)
                .err()
                .unwrap_or_else(|| panic!("{line:?} was taken"));
            assert!(error.use_stderr(), "{line}");
        }
    }
}
