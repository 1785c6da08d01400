//! Lets tests make a task of a running node panic. Only builds with debug assertions have it.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::future::BoxFuture;

/// A file in this directory makes the tasks of its name panic.
static DIRECTORY: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("INJECT_TASK_PANICS").map(PathBuf::from));
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[allow(clippy::panic, reason = "the panic is the purpose")]
pub(super) fn with_panic_on_demand(
    name: &'static str,
    task: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    let Some(trigger) = DIRECTORY.as_ref().map(|directory| directory.join(name)) else {
        return task;
    };
    let triggered = async move {
        while !trigger.exists() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    Box::pin(async move {
        tokio::select! {
            () = task => {}
            () = triggered => panic!("an injected panic in the task {name}"),
        }
    })
}
