//! The options that `subscription create` and `subscription set` share.

use std::collections::BTreeMap;

use clap::Args;
use pilgrimage::api::v1::{SubscriptionFilter, SubscriptionPatch};
use pilgrimage::types::{Secret, TopicName};

use crate::commands::fairness::FairnessArgs;
use crate::failure::Failure;
use crate::input;
use crate::input::json_filter::{self, JsonFilter};
use crate::input::prompt;

#[derive(Debug, Args)]
pub(super) struct Settings {
    /// Start position in topics that are new to the subscription: latest, earliest, or a time (2026-01-31,
    /// RFC 3339, -1h, timestamp:MILLISECONDS). Required if such a topic has records.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    start: Option<String>,
    /// Only records of this event type; may be repeated. Replaces the current event types, and keeps the filter.
    #[arg(long = "event-type", value_name = "TYPE", value_delimiter = ',')]
    event_types: Vec<String>,
    /// Deliver every event type, which is the default. Keeps the filter.
    #[arg(long, conflicts_with = "event_types")]
    all_event_types: bool,
    /// Where a record has its event type: header:NAME or a JSON pointer. Default: header:event-type.
    #[arg(long, value_name = "PLACE")]
    event_type_from: Option<String>,
    /// Read a new subscription's signing secret from the first line of stdin, instead of generating one.
    #[arg(long)]
    secret_stdin: bool,
    /// Only records with this key. The --filter options together replace the current filter.
    #[arg(long, value_name = "KEY")]
    filter_key: Option<String>,
    /// Only records with this header; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = input::pair)]
    filter_header: Vec<(String, String)>,
    /// Only records whose JSON value matches at a JSON pointer (/customer/id=7); may be repeated.
    #[arg(long, value_name = "/POINTER=VALUE", value_parser = json_filter::parse)]
    filter_json: Vec<JsonFilter>,
    /// Only records whose key, headers or value contain this text, in any case.
    #[arg(long, value_name = "TEXT")]
    filter_text: Option<String>,
    /// Only records with at least one of these headers; repeat it for each.
    #[arg(long, value_name = "NAME=VALUE", value_parser = input::pair)]
    filter_any_header: Vec<(String, String)>,
    /// Only records whose JSON value matches at least one of these; repeat it for each.
    #[arg(long, value_name = "/PATH=VALUE", value_parser = json_filter::parse)]
    filter_any_json: Vec<JsonFilter>,
    /// Maximum requests in flight. Default: 16.
    #[arg(long, value_name = "N")]
    concurrency: Option<u32>,
    /// Maximum requests per second: 10 or 10/s. Default: 0, which means no limit.
    #[arg(long, alias = "rate", value_name = "N", value_parser = per_second)]
    rate_limit: Option<u32>,
    #[command(flatten)]
    fairness: FairnessArgs,
    /// Maximum records per request. With more than 1, the default, every body is a JSON batch.
    #[arg(long, value_name = "N")]
    batch: Option<u32>,
    /// How long the endpoint has to respond. Default: 30s.
    #[arg(long, value_name = "DURATION")]
    timeout: Option<String>,
    /// Failed deliveries after which a record becomes a dead letter. Default: 10.
    #[arg(long, value_name = "N")]
    max_deliveries: Option<u32>,
    /// A record that is still undelivered this long after it was due becomes a dead letter, also during an outage.
    /// Default: never.
    #[arg(long, value_name = "DURATION|never")]
    give_up_after: Option<String>,
    /// Pause the subscription when its endpoint has been down for this long. Default: never.
    #[arg(long, value_name = "DURATION|never")]
    pause_after: Option<String>,
    /// Keep a record's webhook-id when it is replayed, resent or redriven. Default: true.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    stable_ids: Option<bool>,
    /// Retry backoff after the first failed delivery; doubles with each further one. Default: 1s.
    #[arg(long, value_name = "DURATION")]
    backoff: Option<String>,
    /// Maximum retry backoff. Default: 10m.
    #[arg(long, value_name = "DURATION")]
    max_backoff: Option<String>,
    /// An extra request header, 'NAME: VALUE'; may be repeated. @FILE reads one from each line of a file, which
    /// keeps credentials off the command line. Replaces the current extra headers.
    #[arg(long = "header", short = 'H', value_name = "HEADER")]
    headers: Vec<String>,
}

impl Settings {
    /// The request that sets what was given, and nothing else.
    pub(super) fn patch(
        self,
        endpoint: Option<String>,
        topics: Vec<TopicName>,
    ) -> Result<SubscriptionPatch, Failure> {
        let mut filter = SubscriptionFilter::default();
        filter.key = self.filter_key;
        filter.text = self.filter_text;
        for (conditions, given) in [
            (&mut filter.header, self.filter_header),
            (&mut filter.any_header, self.filter_any_header),
        ] {
            conditions.extend(given.iter().map(|(name, value)| format!("{name}:{value}")));
        }
        for (conditions, given) in [
            (&mut filter.json, self.filter_json),
            (&mut filter.any_json, self.filter_any_json),
        ] {
            conditions.extend(given.iter().map(|(at, value)| format!("{at}:{value}")));
        }

        let mut patch = SubscriptionPatch::default();
        patch.url = endpoint.map(Secret::from);
        patch.topics = (!topics.is_empty()).then(|| topics.into_iter().map(String::from).collect());
        patch.start = self.start;
        patch.filter = (filter != SubscriptionFilter::default()).then_some(filter);
        let sets_types = self.all_event_types || !self.event_types.is_empty();
        patch.event_types = sets_types.then_some(self.event_types);
        patch.event_type_from = self.event_type_from;
        patch.secret = given_secret(self.secret_stdin)?;
        patch.concurrency = self.concurrency;
        patch.rate_limit = self.rate_limit;
        patch.fair = self.fairness.fair;
        patch.key_concurrency = self.fairness.key_concurrency;
        patch.key_rate = self.fairness.key_rate;
        patch.batch = self.batch;
        patch.timeout = self.timeout;
        patch.max_deliveries = self.max_deliveries;
        patch.give_up_after = self.give_up_after;
        patch.pause_after = self.pause_after;
        patch.stable_ids = self.stable_ids;
        patch.backoff = self.backoff;
        patch.max_backoff = self.max_backoff;
        if !self.headers.is_empty() {
            patch.headers = Some(headers(&self.headers)?);
        }
        Ok(patch)
    }
}

/// Also takes the forms of a queue's `--rate` that mean the same here.
fn per_second(text: &str) -> Result<u32, &'static str> {
    match text {
        "none" => Ok(0),
        _ => text
            .trim_end_matches("/s")
            .parse()
            .map_err(|_| "expected a number of requests per second, such as 10/s"),
    }
}

/// The secret of `--secret-stdin`.
pub(super) fn given_secret(is_given: bool) -> Result<Option<Secret>, Failure> {
    is_given
        .then(|| prompt::secret("Signing secret", true))
        .transpose()
}

/// Parses the `--header` options. Clap does not, because its errors would quote a credential.
fn headers(options: &[String]) -> Result<BTreeMap<String, Secret>, Failure> {
    let mut headers = BTreeMap::new();
    let mut add = |line: &str, source: &str| {
        let Some((name, value)) = line.split_once(':') else {
            return Err(Failure::usage(format!(
                "{source} is not of the form NAME: VALUE"
            )));
        };
        let name = name.trim().to_ascii_lowercase();
        match headers.insert(name, Secret::from(value.trim())) {
            Some(_) => Err(Failure::usage(format!("{source} repeats a header's name"))),
            None => Ok(()),
        }
    };
    for option in options {
        let Some(path) = option.strip_prefix('@') else {
            add(option, "a --header")?;
            continue;
        };
        let text = pilgrimage_core::text_file::read(path.as_ref());
        let text = text.map_err(|error| Failure::usage(format!("read {path}: {error}")))?;
        for (number, line) in (1..).zip(text.lines()) {
            if !line.trim().is_empty() {
                add(line, &format!("line {number} of {path}"))?;
            }
        }
    }
    Ok(headers)
}
