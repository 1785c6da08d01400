//! Further brokers of one process.

use super::*;

const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::test]
async fn further_brokers_of_the_process_start_and_stop_with_their_own_storage() {
    let dir = tempfile::tempdir().unwrap();
    let tasks = pilgrimage_core::tasks::Tasks::new();
    let brokers = Brokers::new(open(&dir.path().join("own")).await, &tasks);
    let second = StartOptions {
        id: "b2".parse().unwrap(),
        partitions: 2,
        replication: 1,
        storage: dir.path().join("b2"),
    };
    brokers.start(second.clone()).await.unwrap();
    assert_eq!(
        brokers.start(second.clone()).await.unwrap_err().to_string(),
        "Broker is already running"
    );
    assert_eq!(brokers.ids(), ["test".parse().unwrap(), second.id.clone()]);
    brokers
        .get(&second.id)
        .unwrap()
        .send_message("m", "kept")
        .await
        .unwrap();
    brokers.stop(&second.id).await.unwrap();
    assert!(brokers.get(&second.id).is_none());
    let none = brokers.stop(&second.id).await.unwrap_err();
    assert_eq!(none.to_string(), "No broker is running with the given ID");
    brokers.start(second.clone()).await.unwrap();
    let kept = brokers
        .get(&second.id)
        .unwrap()
        .receive_message("m")
        .await
        .unwrap()
        .unwrap();
    assert_eq!(kept.record.value.unwrap(), "kept");
    let taken = StartOptions {
        id: "b3".parse().unwrap(),
        ..second
    };
    assert!(matches!(
        brokers.start(taken).await,
        Err(BrokerError::Open(OpenError::InUse(_)))
    ));
    assert!(!brokers.own_stopped().is_cancelled());
    brokers.stop(&"test".parse().unwrap()).await.unwrap();
    assert!(brokers.own_stopped().is_cancelled());
    brokers.close().await;
    drop(brokers);
    tasks.shutdown(PATIENCE).await.unwrap();

    // What was added and not stopped is there again, and what was stopped is not.
    let id: pilgrimage_core::types::BrokerId = "b2".parse().unwrap();
    for stopped in [false, true] {
        let tasks = pilgrimage_core::tasks::Tasks::new();
        let brokers = Brokers::new(open(&dir.path().join("own")).await, &tasks);
        if !stopped {
            let back = async {
                while brokers.get(&id).is_none() {
                    tokio::task::yield_now().await;
                }
            };
            tokio::time::timeout(PATIENCE, back).await.unwrap();
        }
        assert_eq!(brokers.stop(&id).await.is_err(), stopped);
        brokers.close().await;
        drop(brokers);
        tasks.shutdown(PATIENCE).await.unwrap();
    }
}
