//! The syntax of patterns.

use super::*;

/// A pattern, a string that ECMAScript matches with it, and one that it does not.
const LENIENT: &[[&str; 3]] = &[
    [r"^[\w-\.]+@[a-z]+$", "a-b.c@host", "a b@host"],
    [r"^[\w-.]+$", "a-b.c", "a,b"],
    [r"^[+-\d]+$", "+1-2", "1,2"],
    [r"^[^\s-_]+$", "ab", "a-b"],
    [r"^(?=.*\d)[\w-.]+$", "a-1", "a-b"],
    [r"^{\w+}$", "{id}", "id"],
    [r"^a{,2}b{2}]$", "a{,2}bb]", "aabb]"],
    [r"^\<\w+\>$", "<a>", "a"],
    [r"^[\<\>\é]\y$", "éy", "ey"],
    [r"^[^]$", "\n", "ab"],
    [r"^(a|b[])$", "a", "b"],
    [r"^[\0-\37]\101\8$", "\tA8", " A8"],
    [r"^(\w)[\w-.]\1$", "a-a", "a-b"],
    [r"^\xg\u1\c$", r"xgu1\c", "xgu1c"],
    [r"^\uD83D\uDE00$", "😀", "a"],
    [r"^[^\uD800-\uDFFF,]+$", "ab", "a,b"],
];

#[test]
fn the_lenient_syntax_of_ecmascript_is_taken_for_values_and_for_names() {
    for &[pattern, matching, other] in LENIENT {
        let values = parse(&json!({ "pattern": pattern }));
        assert_eq!(check(&values, &json!(matching)), "", "{pattern}");
        let violation = format!("it does not match the pattern {pattern}");
        assert_eq!(check(&values, &json!(other)), violation);
        let names = parse(&json!({"patternProperties": {pattern: {"type": "null"}}}));
        assert_ne!(check(&names, &json!({matching: 1})), "", "{pattern}");
        assert_eq!(check(&names, &json!({other: 1})), "", "{pattern}");
    }
}

#[test]
fn what_ecmascript_refuses_stays_refused() {
    for pattern in [r"[\w-.", r"[z-a]", r"a\", r"[\w-.](", r"a{2,1}"] {
        assert_refused(&json!({ "pattern": pattern }), "is not valid");
    }
}

#[test]
fn two_spellings_of_a_name_pattern_both_apply() {
    let patterns = json!({r"[\w-.]": {"minimum": 1}, r"[\w-\.]": {"maximum": 1}});
    let schema = parse(&json!({ "patternProperties": patterns }));
    let valid = [0, 1, 2].map(|n| check(&schema, &json!({"a": n})).is_empty());
    assert_eq!(valid, [false, true, false]);
}

#[test]
fn a_name_pattern_may_look_around_within_the_budget() {
    let closed = |pattern: &str| {
        parse(
            &json!({"patternProperties": {pattern: {"type": "integer"}}, "additionalProperties": false}),
        )
    };
    assert_eq!(check(&closed("^(?!x-)"), &json!({"a": 1})), "");
    assert_ne!(check(&closed("^(?!x-)"), &json!({"x-a": 1})), "");
    let slow = check(&closed(r"^(a|aa)+\1b"), &json!({"a".repeat(100): 1}));
    assert!(slow.contains("too many steps"), "{slow}");
}
