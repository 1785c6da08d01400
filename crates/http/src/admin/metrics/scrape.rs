//! Writes declared metrics in the Prometheus text format.

use std::cmp::Reverse;
use std::fmt::{Display, Write};

use pilgrimage_core::health::Durations;
use pilgrimage_core::telemetry::{METRICS, METRICS_OMITTED};

const HISTOGRAMS: usize = 100;

/// The response to one scrape. Writing to a string cannot fail.
#[derive(Default)]
pub(super) struct Scrape {
    text: String,
    omitted: Vec<([&'static str; 1], usize)>,
}

impl Scrape {
    /// Keeps the `limit` objects of the highest rank, the earlier of equal ones, and counts the others.
    /// `visible` has only what the caller may see, so that the count reveals nothing else.
    pub(super) fn cap<T, R: Ord>(
        &mut self,
        kind: &'static str,
        limit: usize,
        visible: impl IntoIterator<Item = T>,
        rank: impl Fn(&T) -> R,
    ) -> Vec<T> {
        let mut all = Vec::from_iter(visible);
        self.omitted.push(([kind], all.len().saturating_sub(limit)));
        if limit < all.len() {
            all.sort_by_cached_key(|it| Reverse(rank(it)));
            all.truncate(limit);
        }
        all
    }

    /// Writes a metric without labels, if its value is known.
    pub(super) fn put_one(&mut self, name: &str, value: Option<impl Display>) {
        self.put(name, value.map(|value| ([], value)));
    }

    /// Writes all series of a metric, each given with the values of its declared labels.
    pub(super) fn put<'a, const N: usize>(
        &mut self,
        name: &str,
        series: impl IntoIterator<Item = ([&'a str; N], impl Display)>,
    ) {
        // Also without series, because programs find out from the type's line that a metric exists.
        let labels = self.describe(name);
        for (values, value) in series {
            self.line(name, labels, &values, &value);
        }
    }

    /// Writes the series of a histogram for the 100 busiest objects, since each has about as many as all its other metrics.
    /// An object's rank changes only when its count doubles, so that equally busy ones do not swap at every scrape.
    pub(super) fn put_histograms<'a, const N: usize>(
        &mut self,
        name: &str,
        kind: &'static str,
        all: impl Iterator<Item = ([&'a str; N], &'a Durations)>,
    ) {
        let series = self.cap(kind, HISTOGRAMS, all, |(object, durations)| {
            let count = durations.counts.iter().sum::<u64>();
            (count.checked_ilog2(), Reverse(*object))
        });
        let labels = self.describe(name);
        let with_bound = [labels, &["le"]].concat();
        let [bucket, sum, count] = ["bucket", "sum", "count"].map(|it| format!("{name}_{it}"));
        let bounds = Durations::BOUNDS_MS
            .iter()
            .map(|ms| seconds(*ms).to_string());
        let bounds = Vec::from_iter(bounds.chain(["+Inf".to_owned()]));
        for (object, durations) in series {
            let mut total = 0;
            for (bound, within) in bounds.iter().zip(durations.counts) {
                total += within;
                let values = [&object[..], &[bound.as_str()]].concat();
                self.line(&bucket, &with_bound, &values, &total);
            }
            self.line(&sum, labels, &object, &seconds(durations.sum_ms));
            self.line(&count, labels, &object, &total);
        }
    }

    /// Adds the text of the process's recorder. It cannot remove a gauge, so an unknown value is NaN there.
    pub(super) fn put_recorded(&mut self, recorded: &str) {
        for line in recorded
            .lines()
            .filter(|it| !it.is_empty() && !it.ends_with(" NaN"))
        {
            let typed = line
                .strip_prefix("# TYPE ")
                .and_then(|it| it.split(' ').next());
            // A program that embeds the node may record metrics of its own.
            match typed.filter(|name| METRICS.iter().any(|it| it.name == *name)) {
                Some(name) => _ = self.describe(name),
                None => self.text.extend([line, "\n"]),
            }
        }
    }

    pub(super) fn finish(mut self) -> String {
        let omitted = std::mem::take(&mut self.omitted);
        self.put(METRICS_OMITTED, omitted);
        self.text
    }

    /// Writes a metric's help and type, and returns its labels.
    fn describe(&mut self, name: &str) -> &'static [&'static str] {
        let Some(metric) = METRICS.iter().find(|it| it.name == name) else {
            return &[];
        };
        if !self.text.is_empty() {
            self.text.push('\n');
        }
        let _ = writeln!(self.text, "# HELP {name} {}", metric.help);
        let _ = writeln!(self.text, "# TYPE {name} {}", metric.kind);
        metric.labels
    }

    fn line(&mut self, name: &str, labels: &[&str], values: &[&str], value: &dyn Display) {
        debug_assert_eq!(labels.len(), values.len(), "the labels of {name}");
        let text = &mut self.text;
        text.push_str(name);
        for (index, (label, value)) in labels.iter().zip(values).enumerate() {
            text.extend([if index == 0 { "{" } else { "," }, label, "=\""]);
            // Names from an identity provider may have any characters.
            for character in value.chars() {
                match character {
                    '\\' | '"' | '\n' => text.extend(character.escape_default()),
                    _ => text.push(character),
                }
            }
            text.push('"');
        }
        let end = if labels.is_empty() { "" } else { "}" };
        let _ = writeln!(text, "{end} {value}");
    }
}

pub(super) fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::telemetry::TOPIC_BYTES;

    fn series(scrape: Scrape) -> Vec<String> {
        let text = scrape.finish();
        let lines = text
            .lines()
            .filter(|it| !it.is_empty() && !it.starts_with('#'));
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn a_cap_keeps_the_highest_and_counts_the_others() {
        let mut scrape = Scrape::default();
        let all = [(["a"], 0), (["b"], 0), (["c"], 0), (["\"\\\né"], 9)];
        let kept = scrape.cap("topics", 2, all, |it| it.1);
        scrape.put(TOPIC_BYTES, kept);
        let expected = [
            r#"pilgrimage_topic_bytes{topic="\"\\\né"} 9"#,
            r#"pilgrimage_topic_bytes{topic="a"} 0"#,
            r#"pilgrimage_metrics_omitted{kind="topics"} 2"#,
        ];
        assert_eq!(series(scrape), expected);
    }

    #[test]
    fn a_metric_without_series_keeps_its_type() {
        let mut scrape = Scrape::default();
        scrape.put(TOPIC_BYTES, None::<([&str; 1], u64)>);
        assert!(scrape.text.contains("# TYPE pilgrimage_topic_bytes gauge"));
        assert!(series(scrape).is_empty());
    }

    #[test]
    fn a_recorded_gauge_without_a_value_has_no_series() {
        let mut scrape = Scrape::default();
        scrape.put_recorded("# TYPE load gauge\nload{of=\"cpu\"} NaN\nload{of=\"disk\"} 0\n");
        assert_eq!(series(scrape), ["load{of=\"disk\"} 0"]);
    }
}
