//! `cluster recover`: for a cluster that has lost most of its voters for good.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use pilgrimage_metadata::{Remains, Survivor};
use serde_json::json;
use uuid::Uuid;

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input;
use crate::output::{self, Output};

const AFTER_HELP: &str = "\
When a majority of the voters is permanently lost, the remaining nodes still have the metadata, but no quorum to
change it. Stop every remaining node, then:
  1. pilgrimage cluster recover -s DIR --dry-run   on each: the one with the highest term and entry is most up to date
  2. pilgrimage cluster recover -s DIR             on that one; start it
  3. pilgrimage cluster recover -s DIR --follow    on each other one; start it with --join and the first one's address
  4. pilgrimage node replace OLD NEW               for each lost node
If a majority of the voters can still be started (the only one, two of three, three of five), start them instead:
nothing is lost then. The new cluster refuses an abandoned node that comes back.
--follow takes effect at the node's next start. If the cluster at --join was not recovered directly from the node's
own, that start fails, --follow is cancelled, and the node keeps its metadata and its replicas. --cluster overrides
this check, for a cluster that was recovered by an earlier release or in several steps.";

/// How long the cluster of `--url` may take to give its id. It is usually down.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

const UNCHANGED: &str = "nothing was changed";

/// Recover a cluster that has permanently lost its quorum. The node must be stopped.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RecoverArgs {
    /// The node's storage directory.
    #[arg(
        long,
        short,
        value_name = "DIR",
        env = "PILGRIMAGE_STORAGE",
        hide_env_values = true
    )]
    storage: PathBuf,
    /// Let this node join the recovered cluster with its replicas, at its next start.
    #[arg(long)]
    follow: bool,
    /// Follow this cluster without proof that it was recovered from the node's own. Records that it lacks are lost.
    #[arg(long, value_name = "ID", requires = "follow")]
    cluster: Option<Uuid>,
    /// Show the state of the node's metadata, and change nothing.
    #[arg(long, conflicts_with_all = ["follow", "cluster", "yes"])]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

/// Runs `cluster recover`.
pub(crate) async fn run(args: RecoverArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::failed(format!("recover: {error}"));
    let path = args.storage.join("metadata.db");
    let survivor = Survivor::open(&path)
        .await
        .map_err(|error| failed(&error))?;
    if !args.follow
        && !args.dry_run
        && let Ok(remains) = survivor.remains().await
    {
        refuse_another_cluster(target, remains.cluster_id).await?;
    }
    target.warn_if_named("this command works on the directory of --storage");
    if args.follow {
        if let Some(cluster) = args.cluster
            && let Ok(remains) = survivor.remains().await
            && remains.cluster_id == cluster
        {
            return Err(Failure::usage(format!(
                "--cluster {cluster} is this node's own cluster: name the recovered one"
            )));
        }
        if !args.yes {
            let own = survivor
                .remains()
                .await
                .map(|it| format!("cluster {}", it.cluster_id));
            let own = own.unwrap_or_else(|_| "its cluster".to_owned());
            let leave = format!("Make the node in {} leave {own}", args.storage.display());
            let question = match args.cluster {
                Some(cluster) => format!(
                    "{leave} for cluster {cluster}, and lose every record that it lacks? Type yes: "
                ),
                None => format!("{leave} for the one that was recovered from it? Type yes: "),
            };
            input::confirm(&question, "yes", UNCHANGED)?;
        }
        let prepared = match args.cluster {
            Some(cluster) => survivor.prepare_to_follow_cluster(cluster).await,
            None => survivor.prepare_to_follow().await,
        };
        prepared.map_err(|error| failed(&error))?;
        let done = json!({"follows": true});
        return output.one(&done, || {
            "Start the node with --join and the address of a node of the recovered cluster. It refuses any other cluster.".into()
        });
    }
    let remains = survivor.remains().await.map_err(|error| failed(&error))?;
    if args.dry_run {
        return output.one(&told(&remains), || shown(&remains));
    }
    if !args.yes {
        let question = format!(
            "{}\n\nMake this node the only voter of a new cluster, and abandon the other voters? Type yes: ",
            shown(&remains)
        );
        input::confirm(&question, "yes", UNCHANGED)?;
    }
    let cluster = survivor
        .go_on_alone()
        .await
        .map_err(|error| failed(&error))?;
    let mut done = told(&remains);
    done["cluster_id"] = json!(cluster);
    output.one(&done, || {
        format!("The node is the only voter of cluster {cluster}. Start it as before.")
    })
}

/// Fails if the command line names a cluster that responds and is not the directory's.
async fn refuse_another_cluster(target: &Target, own: Uuid) -> Result<(), Failure> {
    let Some(Ok(client)) = target.is_named().then(|| target.client()) else {
        return Ok(());
    };
    match tokio::time::timeout(PROBE_TIMEOUT, client.cluster()).await {
        Ok(Ok(named)) if named.cluster_id != own.to_string() => Err(Failure::usage(format!(
            "{} is cluster {}, but the directory of --storage belongs to cluster {own}: {UNCHANGED}",
            client.url(),
            named.cluster_id
        ))),
        _ => Ok(()),
    }
}

fn told(remains: &Remains) -> serde_json::Value {
    let incomplete = remains.incomplete.iter();
    let incomplete =
        incomplete.map(|(topic, partition)| json!({"topic": topic, "partition": partition.0}));
    json!({
        "cluster_id": remains.cluster_id,
        "node": remains.name,
        "voters": remains.voters,
        "term": remains.term,
        "entry": remains.entry,
        "partitions": remains.partitions,
        "incomplete": incomplete.collect::<Vec<_>>(),
    })
}

/// Partitions that are named; the rest is in the JSON.
const NAMED: usize = 10;

fn shown(remains: &Remains) -> String {
    let voters: Vec<&str> = remains.voters.iter().map(|name| name.as_str()).collect();
    let named = remains.incomplete.iter().take(NAMED);
    let mut named: Vec<String> = named
        .map(|(topic, partition)| format!("{topic}/{partition}"))
        .collect();
    if NAMED < remains.incomplete.len() {
        named.push("...".into());
    }
    let complete = remains.partitions - remains.incomplete.len() as u64;
    let mut copies = format!("{complete} of {} partitions", remains.partitions);
    if !named.is_empty() {
        copies.push_str(&format!("; not of {}", named.join(", ")));
    }
    output::fields(&[
        (
            "Node",
            remains
                .name
                .as_ref()
                .map_or_else(|| "?".into(), ToString::to_string),
        ),
        ("Cluster", remains.cluster_id.to_string()),
        ("Voters", voters.join(", ")),
        (
            "Metadata log",
            format!("term {}, entry {}", remains.term, remains.entry),
        ),
        ("Complete replicas", copies),
    ])
}
