//! `--filter-json`: conditions on the JSON value of a record.

use pilgrimage::api::v1;

use crate::json::Tree;

/// The condition that a record has a given value at a JSON pointer.
#[derive(Debug, Clone)]
pub(crate) struct JsonFilter {
    pointer: String,
    /// The wanted value as JSON text.
    text: String,
    wanted: Tree,
}

impl JsonFilter {
    /// Parses `/POINTER=JSON`. A value that is not JSON is taken as a string.
    pub(crate) fn parse(argument: &str) -> Result<Self, String> {
        let (pointer, value) = argument
            .split_once('=')
            .filter(|(pointer, _)| pointer.is_empty() || pointer.starts_with('/'))
            .ok_or_else(|| format!("{argument:?} is not of the form /POINTER=VALUE"))?;
        let (text, wanted) = match comparable(value) {
            Some(wanted) => (value.to_owned(), wanted),
            None => (
                serde_json::Value::from(value).to_string(),
                Tree::String(value.to_owned()),
            ),
        };
        Ok(Self {
            pointer: pointer.to_owned(),
            text,
            wanted,
        })
    }

    /// The condition as the client sends it to the node; none if that would round a number.
    pub(crate) fn for_node(&self) -> Option<(String, serde_json::Value)> {
        let value: serde_json::Value = serde_json::from_str(&self.text).ok()?;
        let is_exact = comparable(&value.to_string())? == self.wanted;
        is_exact.then(|| (self.pointer.clone(), value))
    }

    pub(crate) fn matches(&self, record: &v1::Record) -> bool {
        let value = record.value.as_ref().and_then(|raw| comparable(raw.get()));
        value.is_some_and(|value| find(&value, &self.pointer) == Some(&self.wanted))
    }
}

/// The value with every number in one spelling, so that `1.50` equals `15e-1`.
fn comparable(json: &str) -> Option<Tree> {
    let mut tree = Tree::parse(json).ok()?;
    tree.rewrite_numbers(&mut normalized);
    Some(tree)
}

fn normalized(number: &str) -> String {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let Ok(exponent) = exponent.parse::<i64>() else {
        return number.to_owned();
    };
    let sign = if whole.starts_with('-') { "-" } else { "" };
    let digits = format!("{whole}{fraction}");
    let digits = digits.trim_start_matches(['-', '0']);
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return "0".to_owned();
    }
    let zeros = digits.len() - significant.len();
    let exponent = i128::from(exponent) + zeros as i128 - fraction.len() as i128;
    format!("{sign}{significant}e{exponent}")
}

/// Follows a JSON pointer (RFC 6901).
fn find<'a>(root: &'a Tree, pointer: &str) -> Option<&'a Tree> {
    let mut tokens = pointer.split('/').skip(1);
    tokens.try_fold(root, |tree, token| match tree {
        Tree::Object(members) => members.get(&token.replace("~1", "/").replace("~0", "~")),
        Tree::Array(items) => {
            let index = token.parse::<usize>().ok();
            items.get(index.filter(|index| index.to_string() == token)?)
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_gets_only_conditions_that_are_not_rounded() {
        let sent = |text| JsonFilter::parse(text).unwrap().for_node();
        assert_eq!(sent("/a/b=7"), Some(("/a/b".into(), 7.into())));
        assert_eq!(sent("/a=1.50"), Some(("/a".into(), 1.5.into())));
        assert_eq!(sent("/a=seven"), Some(("/a".into(), "seven".into())));
        for exact in [
            "/a=98765432109876543211",
            "/a=[0.10000000000000000001]",
            "/a=1e999",
        ] {
            assert_eq!(sent(exact), None, "{exact}");
        }
        assert!(JsonFilter::parse("a=7").is_err());
    }

    #[test]
    fn numbers_are_equal_when_their_values_are() {
        for (one, other) in [
            ("1.50", "15e-1"),
            ("100", "1E+2"),
            ("-0.0", "0"),
            ("0.01", "1e-2"),
        ] {
            assert_eq!(normalized(one), normalized(other));
        }
        for (one, other) in [("1", "-1"), ("10", "1"), ("1.01", "1.1")] {
            assert_ne!(normalized(one), normalized(other));
        }
    }
}
