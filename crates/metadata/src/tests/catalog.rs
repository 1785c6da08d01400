//! The catalog: compare-and-set, and its way through the database and snapshots.

use super::*;

fn edit(expected: Option<&str>, writes: &[(&str, Option<&str>)]) -> CatalogEdit {
    let writes = writes
        .iter()
        .map(|(key, value)| ((*key).to_owned(), value.map(Arc::from)));
    CatalogEdit {
        expected: ("a/revision".into(), expected.map(Arc::from)),
        writes: writes.collect(),
    }
}

#[tokio::test]
async fn an_edit_applies_only_to_what_it_saw_and_survives_a_restart() {
    let directory = Place::new();
    let store = directory.open().await;
    let first = [
        ("a/revision", Some("1")),
        ("a/x", Some("x")),
        ("b", Some("b")),
    ];
    assert!(store.edit_catalog(edit(None, &first)).await.unwrap());
    assert!(
        !store
            .edit_catalog(edit(None, &[("a/y", Some("y"))]))
            .await
            .unwrap()
    );
    let second = [("a/revision", Some("2")), ("a/x", None), ("a/z", Some("z"))];
    assert!(store.edit_catalog(edit(Some("1"), &second)).await.unwrap());
    store.close().await;

    let store = directory.open().await;
    let catalog = store.catalog();
    assert_eq!(
        Vec::from_iter(catalog.under("a/")),
        [("a/revision", "2"), ("a/z", "z")]
    );
    store.close().await;

    tamper(
        &directory.path(),
        "UPDATE catalog SET value = 'y' WHERE key = 'a/z'",
    )
    .await;
    assert!(refusal(&directory.path()).await.contains("table catalog"));
}

#[test]
fn a_snapshot_carries_the_catalog_and_debug_output_does_not() {
    let (mut state, mut changes) = (State::default(), Vec::new());
    let empty = serde_json::to_string(&state.to_snapshot()).unwrap();
    assert!(!empty.contains("catalog"), "{empty}");

    let edit = edit(None, &[("a/key", Some("planted"))]);
    assert!(state.edit_catalog(&edit, &mut changes));
    let json = serde_json::to_string(&state.to_snapshot()).unwrap();
    let restored = State::from_snapshot(serde_json::from_str(&json).unwrap()).unwrap();
    assert_eq!(restored, state);
    assert_eq!(restored.rows(), changes);
    assert!(!format!("{edit:?} {state:?}").contains("planted"));
}

#[test]
fn a_reversed_scan_is_the_scan_reversed_across_chunks() {
    let mut state = State::default();
    for n in 0..1000 {
        state.put_entry((format!("{}/{n}", n % 3), Some("".into())));
    }
    for prefix in ["", "0/", "1/", "1/1", "2/998", "3/", "/"] {
        let mut expected = Vec::from_iter(state.view.catalog.under(prefix));
        expected.reverse();
        let reversed = state.view.catalog.under_reversed(prefix.into());
        assert_eq!(Vec::from_iter(reversed), expected, "{prefix}");
    }
}
