//! Lets a test hold a background task of a running node, and run it one pass at a time. Only builds with debug
//! assertions can be held.
//!
//! The variable `TEST_HOLDS` names a directory. While that has the file `TASK.held`, the task creates `TASK.waiting`
//! before each pass, and goes on when the test removes either file.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

static DIRECTORY: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("TEST_HOLDS").map(PathBuf::from));
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns at once, unless a test holds the task of this name. A task calls it before each pass of its work.
pub async fn wait_while_held(task: &str) {
    let Some(directory) = DIRECTORY.as_ref().filter(|_| cfg!(debug_assertions)) else {
        return;
    };
    let [held, waiting] = ["held", "waiting"].map(|it| directory.join(task).with_extension(it));
    if held.exists() && std::fs::write(&waiting, "").is_ok() {
        while held.exists() && waiting.exists() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
