//! Every rule and section that a comment cites from the protocol is defined on its page.

use std::collections::BTreeSet;

use super::source;

const PAGE: &str = include_str!("../../../../src/docs/internals/protocol.md");

/// Whether `word` has the form of a rule id (`H2`, `G-1`) or a section number (`2.13`).
fn is_id(word: &str) -> bool {
    let rule = word.strip_prefix(|c: char| c.is_ascii_uppercase());
    let rule = rule.map(|rest| rest.trim_start_matches('-'));
    let number = rule.or_else(|| word.strip_prefix("2."));
    number.is_some_and(|number| number.parse::<u8>().is_ok())
}

/// The ids that follow the word `PROTOCOL` in comments. A citation may wrap over lines.
fn cited(text: &str) -> Vec<&str> {
    let comments = text.lines().filter_map(|line| line.split_once("//"));
    let mut words = comments
        .flat_map(|(_, comment)| comment.split_whitespace())
        .map(|word| word.trim_matches(|c: char| !c.is_ascii_alphanumeric()))
        .filter(|word| !["", "and"].contains(word))
        .peekable();
    let mut ids = Vec::new();
    while words.any(|word| word == "PROTOCOL") {
        ids.extend(std::iter::from_fn(|| words.next_if(|word| is_id(word))));
    }
    ids
}

/// The ids that begin a rule (`- **H2** ...`) or a section (`# 2.6 ...`).
fn defined(page: &str) -> BTreeSet<&str> {
    page.lines()
        .filter_map(|line| line.strip_prefix("- **").or(line.strip_prefix("# ")))
        .filter_map(|rest| rest.split(['*', ' ']).next())
        .filter(|word| is_id(word))
        .collect()
}

#[test]
fn every_cited_protocol_rule_is_defined() {
    let (defined, sources) = (defined(PAGE), source::all());
    let citations: Vec<(&str, &str)> = sources
        .iter()
        // The samples below cite a rule that does not exist.
        .filter(|source| source.path != "tests/repository/tests/tidy/protocol.rs")
        .flat_map(|source| {
            let ids = cited(&source.text).into_iter();
            ids.map(|id| (source.path.as_str(), id))
        })
        .collect();
    assert!(20 < citations.len(), "only {citations:?} were found");
    let missing: Vec<_> = citations
        .iter()
        .filter(|(_, id)| !defined.contains(id))
        .collect();
    assert!(
        missing.is_empty(),
        "cited, but not defined in src/docs/internals/protocol.md: {missing:?}"
    );
}

#[test]
fn citations_and_definitions_are_recognised() {
    let text = "//! Lists (PROTOCOL R4, R5; KIP-392) and sections (PROTOCOL 2.14 X1).\n\
        /// Wrapped (PROTOCOL\n\
        /// G-1 and Z9). Not a citation: P99.\n\
        const PROTOCOL: Version = V1;\n";
    assert_eq!(cited(text), ["R4", "R5", "2.14", "X1", "G-1", "Z9"]);
    let page = "# Protocol\n# 2.6 High watermark\n- **H1** Mentions F5 and **H2**.\n";
    assert_eq!(defined(page), BTreeSet::from(["2.6", "H1"]));
}
