//! Recognises by their names the topics in which frameworks keep an application's state.

use std::collections::BTreeSet;

use pilgrimage_kafka_client::Group;

/// Kafka Streams and Faust put the group before these.
const SUFFIXES: [&str; 4] = [
    "-changelog",
    "-repartition",
    "-subscription-registration-topic",
    "-subscription-response-topic",
];
/// Quix Streams puts the group after these.
const QUIX_PREFIXES: [&str; 2] = ["changelog__", "repartition__"];
/// How the three topics of a Kafka Connect cluster usually end.
const CONNECT_SUFFIXES: [[&str; 2]; 3] = [
    ["configs", "config"],
    ["offsets", "offset"],
    ["statuses", "status"],
];

/// A pattern for this topic and its like, if it holds state of this group's application, and of no longer-named one.
pub(crate) fn state_pattern(id: &str, topic: &str, groups: &[Group]) -> Option<String> {
    let pattern_of = |id: &str| {
        let follows = |name: &str, by| name.strip_prefix(id).is_some_and(|it| it.starts_with(by));
        let is_quix =
            |prefix: &&str| (topic.strip_prefix(prefix)).is_some_and(|it| follows(it, "--"));
        match QUIX_PREFIXES.into_iter().find(is_quix) {
            Some(prefix) => Some(format!("{prefix}{id}--*")),
            None => (follows(topic, "-") && SUFFIXES.iter().any(|it| topic.ends_with(it)))
                .then(|| format!("{id}-*")),
        }
    };
    let mut longer = groups.iter().filter(|it| id.len() < it.id.len());
    pattern_of(id).filter(|_| !longer.any(|it| pattern_of(&it.id).is_some()))
}

/// Whether Kafka Connect would have named the group of a sink connector so.
pub(crate) fn is_sink(id: &str) -> bool {
    id.starts_with("connect-")
}

/// The topics of each Kafka Connect cluster: those for its configs, offsets and statuses.
pub(crate) fn connect_topics<'a>(topics: impl Iterator<Item = &'a String>) -> Vec<[String; 3]> {
    let topics = BTreeSet::from_iter(topics);
    let with_prefix = |prefix: &str| {
        let [configs, offsets, statuses] = CONNECT_SUFFIXES.map(|endings| {
            let mut names = endings.iter().map(|it| format!("{prefix}{it}"));
            names.find(|it| topics.contains(it))
        });
        Some([configs?, offsets?, statuses?])
    };
    let prefixes = (topics.iter()).filter_map(|topic| {
        CONNECT_SUFFIXES[0]
            .iter()
            .find_map(|it| topic.strip_suffix(it))
    });
    prefixes.filter_map(with_prefix).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_each_framework_is_recognised() {
        for (topic, expected) in [
            ("app-counts-changelog", Some("app-*")),
            ("changelog__app--in--default", Some("changelog__app--*")),
            ("repartition__app--in--user", Some("repartition__app--*")),
            ("changelog__apple--in--default", None),
            ("app-output", None),
        ] {
            assert_eq!(state_pattern("app", topic, &[]).as_deref(), expected);
        }
        let clusters = [
            ["connect-configs", "connect-offsets", "connect-status"],
            ["my_config", "my_offset", "my_statuses"],
        ];
        let others = ["shop.config", "shop.status"];
        let topics = clusters.iter().flatten().chain(&others);
        let topics = Vec::from_iter(topics.map(ToString::to_string));
        assert_eq!(connect_topics(topics.iter()), clusters);
    }
}
