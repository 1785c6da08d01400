//! Cleanup settings change in one step with their topic.

use super::*;
use pilgrimage_core::types::{CleanupPatch, CleanupPolicy, CleanupSettings};

fn compact() -> CleanupPatch {
    CleanupPolicy::Compact.into()
}

fn rejection(result: Result<Applied, ApplyError>) -> Rejected {
    match result {
        Err(ApplyError::Rejected(rejected)) => rejected,
        other => panic!("not rejected: {other:?}"),
    }
}

#[tokio::test]
async fn a_topic_is_compacted_from_its_creation_until_its_deletion() {
    let directory = Place::new();
    let store = directory.open_active().await;
    let applied = current(&store).applied;
    store
        .apply_with(create("t", 1), (compact(), Default::default()))
        .await
        .unwrap();
    assert_eq!(current(&store).applied, applied + 1);
    store.close().await;

    let store = directory.open().await;
    let view = current(&store);
    assert_eq!(view.cleanup_of(id(1)).cleanup, CleanupPolicy::Compact);
    assert_eq!(view.topic(&name("t")).unwrap().settings.retention_ms, None);

    let exists = |same_settings| Rejected::TopicExists { same_settings };
    let repeated = store
        .apply_with(create("t", 2), (compact(), Default::default()))
        .await;
    assert_eq!(rejection(repeated), exists(true));
    assert_eq!(rejection(store.apply(create("t", 3)).await), exists(false));

    store.apply(delete("t", 1)).await.unwrap();
    assert!(store.catalog().is_empty());
    store.close().await;
}

#[tokio::test]
async fn a_rejected_change_changes_nothing_and_leaving_compaction_sets_no_retention() {
    let directory = Place::new();
    let store = directory.open_active().await;
    store.apply(create("t", 1)).await.unwrap();
    let patch = |json| alter("t", serde_json::from_str(json).unwrap());
    for json in [r#"{"retention_ms":5}"#, r#"{"partitions":4}"#] {
        let rejected = rejection(
            store
                .apply_with(patch(json), (compact(), Default::default()))
                .await,
        );
        assert_eq!(rejected.code(), Code::InvalidSettings, "{json}");
        assert!(!current(&store).cleanup_of(id(1)).compacts());
    }

    store
        .apply_with(patch("{}"), (compact(), Default::default()))
        .await
        .unwrap();
    for json in [r#"{"retention_bytes":5}"#, r#"{"partitions":4}"#] {
        let rejected = rejection(store.apply(patch(json)).await);
        assert_eq!(rejected.code(), Code::InvalidSettings, "{json}");
    }

    let delete = CleanupPolicy::Delete.into();
    store
        .apply_with(patch("{}"), (delete, Default::default()))
        .await
        .unwrap();
    let view = current(&store);
    assert_eq!(view.cleanup_of(id(1)), CleanupSettings::default());
    assert_eq!(view.topic(&name("t")).unwrap().settings.retention_ms, None);
    store.close().await;
}
