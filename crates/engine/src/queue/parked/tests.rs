//! The compact sets against those of the standard library.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::offsets::OffsetSet;
use super::sorted::SortedSet;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn the_compact_sets_hold_what_a_plain_one_does(
        steps in prop::collection::vec((any::<bool>(), 0..9_000_u64, 0..700_u64, 1..4_usize), 0..20),
        from in 0..9_000_u64,
        to in 0..9_000_u64,
    ) {
        let (mut offsets, mut sorted, mut plain) = (OffsetSet::default(), SortedSet::default(), BTreeSet::new());
        for (is_added, start, count, step) in steps {
            for offset in (start..start + count).step_by(step) {
                if is_added {
                    offsets.insert(offset);
                    sorted.insert(offset);
                    plain.insert(offset);
                } else {
                    offsets.remove(offset);
                    sorted.remove(offset);
                    plain.remove(&offset);
                }
            }
        }
        let expected = Vec::from_iter(plain.range(from..to.max(from)).copied());
        prop_assert_eq!(offsets.count(from..to), expected.len() as u64);
        prop_assert_eq!(Vec::from_iter(offsets.within(from..to)), expected);
        prop_assert!(sorted.starting_at(from).eq(plain.range(from..).copied()));
        let text = serde_json::to_string(&offsets).unwrap();
        prop_assert!(text.len() <= offsets.stored_bytes() + 2);
        prop_assert_eq!(serde_json::from_str::<OffsetSet>(&text).unwrap(), offsets);
    }
}

#[test]
fn offsets_are_stored_by_block_and_a_malformed_block_is_refused() {
    let mut offsets = OffsetSet::default();
    for offset in [1, 2, 8_192] {
        offsets.insert(offset);
    }
    assert_eq!(
        serde_json::to_string(&offsets).unwrap(),
        r#"[[0,"AQACAA=="],[2,"AAA="]]"#
    );
    for malformed in [r#"[[0,""]]"#, r#"[[0,"AgABAA=="]]"#, r#"[[0,"//8="]]"#] {
        assert!(
            serde_json::from_str::<OffsetSet>(malformed).is_err(),
            "{malformed}"
        );
    }
}
