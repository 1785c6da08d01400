//! Selects topics by name or by regular expression.

use std::collections::BTreeSet;

use regex_lite::Regex;

/// The topics that a command is about.
#[derive(Debug, Clone, Default)]
pub struct Patterns {
    names: BTreeSet<String>,
    expressions: Vec<(String, Regex)>,
}

impl Patterns {
    /// Each text is a topic's name, or a regular expression for whole names in which a bare `*` is any text.
    ///
    /// # Errors
    /// A text that is neither.
    pub fn parse(texts: &[String]) -> Result<Self, String> {
        let mut patterns = Self::default();
        let is_of_name = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
        // MirrorMaker takes a list with commas. In an expression, a comma belongs between braces.
        let each = texts.iter().flat_map(|text| match text.contains('{') {
            true => vec![text.as_str()],
            false => text.split(',').collect(),
        });
        for text in each.map(str::trim).filter(|it| !it.is_empty()) {
            if text.chars().all(is_of_name) {
                patterns.names.insert(text.to_owned());
                continue;
            }
            let mut expression = String::new();
            for character in text.chars() {
                if character == '*' && !expression.ends_with(['.', ']', ')']) {
                    let is_class = ["\\d", "\\w"].iter().any(|it| expression.ends_with(it));
                    expression.extend((!is_class).then_some('.'));
                }
                expression.push(character);
            }
            let regex = Regex::new(&format!("^(?:{expression})$"));
            let regex =
                regex.map_err(|error| format!("the pattern {text:?} is invalid: {error}"))?;
            patterns.expressions.push((text.to_owned(), regex));
        }
        Ok(patterns)
    }

    pub(crate) fn exactly(names: impl IntoIterator<Item = String>) -> Self {
        Self {
            names: names.into_iter().collect(),
            expressions: Vec::new(),
        }
    }

    /// Whether it selects nothing.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.expressions.is_empty()
    }

    /// Kafka and its tools keep their own state in topics that start with `__`, so those must be named.
    pub(crate) fn matches(&self, topic: &str) -> bool {
        let mut expressions = self.expressions.iter();
        self.names.contains(topic)
            || (!topic.starts_with("__") && expressions.any(|(_, it)| it.is_match(topic)))
    }

    /// A sentence for each pattern that matches none of these topics.
    pub(crate) fn unmatched(&self, topics: &BTreeSet<&str>) -> Vec<String> {
        let names = self.names.iter().filter(|it| !topics.contains(it.as_str()));
        let expressions = self.expressions.iter();
        let expressions = expressions.filter(|it| !topics.iter().any(|name| it.1.is_match(name)));
        let all = names.chain(expressions.map(|it| &it.0));
        Vec::from_iter(
            all.map(|it| format!("no topic that this login may describe at Kafka matches {it}")),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_globs_and_expressions_select_what_people_mean() {
        let topics = ["shop.a", "shop_a", "shop.b1", "ship", "__state", "_schemas"];
        for (text, expected) in [
            ("shop.a", &["shop.a"][..]),
            ("shop.a, ship", &["shop.a", "ship"]),
            ("shop*", &["shop.a", "shop_a", "shop.b1"]),
            (r"shop\..*", &["shop.a", "shop.b1"]),
            (r"ship|shop.b\d*", &["shop.b1", "ship"]),
            ("*", &["shop.a", "shop_a", "shop.b1", "ship", "_schemas"]),
            ("__state", &["__state"]),
        ] {
            let patterns = Patterns::parse(&[text.into()]).unwrap();
            let found = topics.into_iter().filter(|it| patterns.matches(it));
            assert_eq!(Vec::from_iter(found), expected, "{text}");
        }
        assert!(Patterns::parse(&["shop(".into()]).is_err());
    }
}
