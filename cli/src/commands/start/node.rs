//! The life of the node in this process, from its start to its exit code.

use std::pin::pin;

use pilgrimage::config::NodeConfig;
use pilgrimage::server::{self, Running};

use super::watchdog::Watchdog;
use super::{StartArgs, absolute, greeting, reachable, warn_of_setup};
use crate::commands::definitions::File;
use crate::commands::local_cluster;
use crate::commands::local_cluster::{Companions, Responses};
use crate::connection::registry::{Entry, Registration};
use crate::failure::Failure;
use crate::output;

const KEEP_DATA: &str =
    "keep the data directory: it may have records that cannot be restored from the store";

/// Runs one node in this process until it is told to end.
pub(super) async fn run(
    args: &StartArgs,
    node_config: &NodeConfig,
    definitions: Option<File>,
    registration: Option<&mut Registration>,
    companions: &mut Companions,
) -> Result<(), Failure> {
    let config = &node_config.base;
    let watchdog = Watchdog::start(node_config.shutdown_timeout)
        .map_err(|error| Failure::failed(format!("cannot listen for signals: {error}")))?;
    let mut told_to_end = pin!(told_to_end(
        &watchdog,
        args.attached,
        companions.responses()
    ));
    let start = async {
        let password_file = match definitions {
            Some(file) => Box::pin(args.definitions.apply(file, node_config)).await?,
            None => None,
        };
        let running = Running::start_with(node_config.clone()).await?;
        Ok::<_, Failure>((running, password_file))
    };
    let (running, password_file) = tokio::select! {
        started = start => started?,
        _ = &mut told_to_end => return match node_config.object_store {
            None => Ok(()),
            Some(_) => Err(Failure::failed("the node was stopped while it started, and has made no final upload").hint(KEEP_DATA)),
        },
    };
    watchdog.follow(running.broker().shutdown().running());
    companions.serve(&running);
    let url = reachable(node_config.scheme(), running.address());
    if let Some(registration) = registration {
        let entry = Entry {
            id: config.id.clone(),
            pid: std::process::id(),
            url: url.clone(),
            storage: absolute(running.storage()),
            started: jiff::Timestamp::now().to_string(),
            shutdown_timeout: Some(node_config.shutdown_timeout),
        };
        if let Err(error) = registration.announce(&entry) {
            output::remark(&format!(
                "warning: {error}; address this node by --url {url}"
            ));
        }
    }
    let announce = async {
        if let Some(ids) = &args.await_nodes {
            local_cluster::write_reports(&running, ids).await;
        }
        warn_of_setup(node_config);
        // Whether anybody reads this is not what the node lives for.
        let _ = output::line(&greeting(
            node_config,
            &running,
            &url,
            password_file.as_deref(),
        ));
        std::future::pending().await
    };
    let mut spare = 0;
    let failed = tokio::select! {
        biased;
        never = announce => match never {},
        by = &mut told_to_end => {
            // A service manager's signal is for this process and the one that holds the input: it
            // may come after the input's end, and is no second word then.
            spare = usize::from(by == Told::EndOfInput);
            None
        }
        () = running.stopped() => None,
        failed = running.failed() => Some(failed),
    };
    watchdog.arm();
    companions.begin_shutdown();
    let hurried = async {
        for _ in 0..=spare {
            server::interrupted().await;
        }
    };
    let storage = running.broker().object_storage();
    let ended = tokio::select! {
        ended = running.shutdown() => ended,
        () = hurried => {
            companions.hurry();
            return Err(Failure::failed("interrupted again: the node exited without waiting for its requests"));
        }
    };
    if let (None, Some(error)) = (&failed, storage.final_upload_error()) {
        return Err(Failure::failed(format!(
            "the final upload to the object store failed: {error}"
        ))
        .hint(KEEP_DATA));
    }
    Ok(failed.map_or(ended, Err)?)
}

/// What tells a node to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Told {
    Signal,
    EndOfInput,
}

/// Returns at Ctrl-C and SIGTERM; if attached, also when the process that holds the other end of
/// stdin has gone, or wants this one to end.
async fn told_to_end(watchdog: &Watchdog, attached: bool, responses: Responses) -> Told {
    if !attached {
        watchdog.armed().await;
        return Told::Signal;
    }
    let until_the_end = move || responses.read_stdin();
    tokio::select! {
        () = watchdog.armed() => Told::Signal,
        // Input that cannot be read has ended, too.
        _ = tokio::task::spawn_blocking(until_the_end) => Told::EndOfInput,
    }
}
