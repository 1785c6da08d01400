//! The options and the output about keys that `queue` and `subscription` share.

use clap::Args;
use pilgrimage::api::v1::KeyBacklog;

use crate::output::{self, printer};

#[derive(Debug, Clone, Args)]
pub(crate) struct FairnessArgs {
    /// Let keys take turns, so that the backlog of one delays no other. Either limit implies it.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub(crate) fair: Option<bool>,
    /// Maximum running messages of one key. Default: 0, which means no limit.
    #[arg(long, value_name = "N")]
    pub(crate) key_concurrency: Option<u32>,
    /// Maximum deliveries of one key in a period of up to an hour: 100/1m, 10/s. Default: none.
    #[arg(long, value_name = "N/DURATION|none")]
    pub(crate) key_rate: Option<String>,
}

/// The three settings, for one line of a description.
pub(crate) fn summary(fair: bool, key_concurrency: u32, key_rate: &str) -> String {
    match (key_concurrency, key_rate) {
        (0, "none") if fair => "yes".into(),
        (0, "none") => "no".into(),
        (0, rate) => format!("yes, with key rate {rate}"),
        (most, "none") => format!("yes, with key concurrency {most}"),
        (most, rate) => format!("yes, with key concurrency {most} and key rate {rate}"),
    }
}

pub(crate) fn table(keys: &[KeyBacklog]) -> String {
    let rows = keys.iter().map(|it| {
        let key = match (&it.key, &it.key_base64) {
            (Some(text), _) => printer::shown(text.as_bytes()).into_owned(),
            (None, Some(encoded)) => format!("{encoded} (base64)"),
            (None, None) => "(no known key)".into(),
        };
        let limit = it.limit.as_ref().map(output::word).unwrap_or_default();
        vec![key, it.waiting.to_string(), it.in_flight.to_string(), limit]
    });
    output::table(&["KEY", "WAITING>", "RUNNING>", "LIMIT"], rows.collect())
}
