//! Groups in Kafka's classic protocol, beside those of HTTP consumers.

use super::*;
use pilgrimage_api::v1::UserPatch;
use pilgrimage_core::auth::{AclOperation, AclResource, AclRule, Effect};
use pilgrimage_engine::group::classic::{
    Assignment, Committed, Join, Joined, Leaving, Protocol, Refusal, Sender, State, Summary,
    SyncRequest,
};
use pilgrimage_engine::group::{MemberId, Phase};

const GROUP: &str = "billing";

async fn open_with_jobs(dir: &Path) -> Broker {
    let broker = open(dir).await;
    broker.create_topic("jobs", 2).await.unwrap();
    broker
}

/// Retries, as a client does, until the coordinator has started.
async fn ready(broker: &Broker) -> KafkaGroups<'_> {
    let groups = broker.features.kafka_groups(None);
    let started = async {
        while groups.describe(GROUP).await.is_err() || groups.list().await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, started).await.unwrap();
    groups
}

fn join(member: Option<MemberId>) -> Join {
    Join {
        member: member.map(String::from).unwrap_or_default(),
        client_id: "app".into(),
        host: "10.0.0.1".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol {
            name: "range".into(),
            metadata: Bytes::from_static(&[0, 255]),
        }],
        ..Join::default()
    }
}

fn sender(joined: &Joined) -> Sender {
    Sender {
        member: joined.member.to_string(),
        instance: None,
        generation: joined.generation,
    }
}

fn outsider() -> Sender {
    Sender {
        member: String::new(),
        instance: None,
        generation: -1,
    }
}

/// The leader gives each member one partition of `jobs`, in order; its index is the assignment.
async fn sync(groups: KafkaGroups<'_>, joined: &Joined) -> Bytes {
    let assignments = joined
        .members
        .iter()
        .zip(0..)
        .map(|(it, index)| Assignment {
            member: it.member.to_string(),
            bytes: format!("{index}").into(),
            partitions: Some(vec![("jobs".into(), vec![index])]),
        });
    let sync = SyncRequest {
        sender: sender(joined),
        protocol_type: None,
        protocol: None,
        assignments: assignments.collect(),
    };
    groups.sync(GROUP, sync).await.unwrap().assignment
}

async fn sole_member(groups: KafkaGroups<'_>) -> Joined {
    let joined = groups.join(GROUP, join(None)).await.unwrap();
    assert_eq!(sync(groups, &joined).await, "0");
    joined
}

async fn until_rebalance(groups: KafkaGroups<'_>, member: &Joined) {
    while groups.heartbeat(GROUP, sender(member)).await.is_ok() {
        tokio::task::yield_now().await;
    }
}

fn at(offset: u64, metadata: &str) -> Committed {
    let (offset, metadata) = (offset.cast_signed(), metadata.to_owned());
    Committed {
        offset,
        leader_epoch: -1,
        metadata,
    }
}

fn of<T>(topic: &str, partitions: impl Into<Vec<T>>) -> (String, Vec<T>) {
    (topic.to_owned(), partitions.into())
}

#[tokio::test]
async fn members_assignments_and_offsets_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with_jobs(dir.path()).await;
    let groups = ready(&broker).await;
    assert_eq!(groups.find_coordinator(GROUP).await, Ok(broker.node().id()));
    let first = sole_member(groups).await;
    let rejoin = async {
        until_rebalance(groups, &first).await;
        groups.join(GROUP, join(Some(first.member))).await
    };
    let (follower, leader) = tokio::join!(groups.join(GROUP, join(None)), rejoin);
    let (follower, leader) = (follower.unwrap(), leader.unwrap());
    assert_eq!((follower.generation, follower.leader), (2, first.member));
    let (assigned, other) = tokio::join!(sync(groups, &follower), sync(groups, &leader));
    assert_ne!(assigned, other);
    for commit in [at(90, "note"), at(7, "note")] {
        let offsets = vec![of("jobs", [(1, commit)])];
        let results = groups
            .commit_offsets(GROUP, sender(&leader), offsets, None)
            .await;
        assert_eq!(results, Ok(vec![of("jobs", [(1, Ok(()))])]));
    }
    let described = groups.describe(GROUP).await.unwrap();
    broker.close().await;
    drop(broker);

    let broker = open(dir.path()).await;
    let groups = ready(&broker).await;
    assert_eq!(groups.describe(GROUP).await, Ok(described));
    assert_eq!(groups.heartbeat(GROUP, sender(&leader)).await, Ok(()));
    assert_eq!(sync(groups, &follower).await, assigned);
    let all = vec![of("jobs", [(1, Ok(Some(at(7, "note"))))])];
    assert_eq!(groups.fetch_offsets(GROUP, None, false).await, Ok(all));
    let summary = Summary {
        has_consumers: false,
        state: State::Stable,
        protocol_type: "consumer".into(),
    };
    assert_eq!(
        groups.list().await,
        Ok(vec![(GROUP.parse().unwrap(), summary)])
    );
    broker.close().await;
}

#[tokio::test]
async fn a_waiting_join_fails_when_its_coordinator_stops() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with_jobs(dir.path()).await;
    let groups = ready(&broker).await;
    let first = sole_member(groups).await;
    let close = async {
        until_rebalance(groups, &first).await;
        broker.clone().close().await;
    };
    let (joined, ()) = tokio::join!(groups.join(GROUP, join(None)), close);
    assert_eq!(joined, Err(KafkaGroupError::NotCoordinator));
}

#[tokio::test]
async fn a_member_from_before_a_restart_expires_and_the_rebalance_completes_without_it() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with_jobs(dir.path()).await;
    let groups = ready(&broker).await;
    let brief = Join {
        session_timeout_ms: 3_000,
        ..join(None)
    };
    sync(groups, &groups.join(GROUP, brief).await.unwrap()).await;
    broker.close().await;
    drop(broker);

    let broker = open(dir.path()).await;
    let joined = ready(&broker).await.join(GROUP, join(None)).await.unwrap();
    assert_eq!((joined.leader, joined.members.len()), (joined.member, 1));
    broker.close().await;
}

#[tokio::test]
async fn each_partition_of_a_commit_or_fetch_has_its_own_result() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with_jobs(dir.path()).await;
    let groups = ready(&broker).await;
    let named = || Some(vec![of("jobs", [1, 0, 2]), of("none", [0])]);
    let fetched = |first| {
        Ok(vec![
            of("jobs", [(1, Ok(None)), (0, Ok(first)), (2, Ok(None))]),
            of("none", [(0, Ok(None))]),
        ])
    };
    assert_eq!(
        groups.fetch_offsets(GROUP, named(), false).await,
        fetched(None)
    );
    let stranger = Sender {
        generation: 1,
        ..outsider()
    };
    let refused = groups
        .commit_offsets(GROUP, stranger, vec![of("jobs", [(0, at(1, ""))])], None)
        .await;
    assert_eq!(refused, Err(Refusal::UnknownMember.into()));
    assert_eq!(groups.describe(GROUP).await, Ok(None));

    let offsets = vec![
        of(
            "jobs",
            [
                (0, at(5, "")),
                (1, at(5, &"x".repeat(4097))),
                (-1, at(5, "")),
            ],
        ),
        of("__groups", [(0, at(5, ""))]),
    ];
    let unknown = || Err(KafkaGroupError::UnknownTopicOrPartition);
    let too_long = Err(Refusal::OffsetMetadataTooLarge.into());
    assert_eq!(
        groups
            .commit_offsets(GROUP, outsider(), offsets, None)
            .await,
        Ok(vec![
            of("jobs", [(0, Ok(())), (1, too_long), (-1, unknown())]),
            of("__groups", [(0, unknown())])
        ])
    );
    assert_eq!(
        groups.fetch_offsets(GROUP, named(), false).await,
        fetched(Some(at(5, "")))
    );
    broker.close().await;
}

#[tokio::test]
async fn http_shows_kafka_members_and_changes_their_group_only_after_they_have_left() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with_jobs(dir.path()).await;
    let records = vec![(Some(Partition(0)), Record::text("x")); 3];
    broker
        .produce(&topic("jobs"), records, Acks::All, None)
        .await
        .unwrap();
    let (groups, name) = (ready(&broker).await, GROUP.parse().unwrap());
    let joined = sole_member(groups).await;
    let offsets = vec![of("jobs", [(0, at(1, "note"))])];
    groups
        .commit_offsets(GROUP, sender(&joined), offsets, None)
        .await
        .unwrap();

    let described = broker.describe_group(&name).await.unwrap();
    let client = described.group.members[0].client.as_deref();
    assert_eq!(
        (described.group.phase, client),
        (Phase::Stable, Some("Kafka client app at 10.0.0.1"))
    );
    let partitions: Vec<_> = described
        .partitions
        .iter()
        .map(|it| (it.member, it.lag()))
        .collect();
    assert_eq!(
        partitions,
        [(Some(joined.member), Some(2)), (None, Some(0))]
    );

    let reset = ResetOffsets {
        to: Some(From::Latest),
        ..ResetOffsets::default()
    };
    let poll = Poll::join(&["jobs"]).unwrap();
    for refused in [
        broker.reset_group(&name, &reset).await.unwrap_err(),
        broker.poll(&name, &poll).await.unwrap_err(),
        broker.commit(&name, None, &[]).await.unwrap_err(),
        broker
            .delete_group(&name, Some(&topic("jobs")))
            .await
            .unwrap_err(),
    ] {
        assert!(
            matches!(refused, GroupError::Denied(Denial::HasKafkaMembers(_))),
            "{refused}"
        );
    }
    assert_eq!(
        broker.delete_group(&name, None).await.unwrap_err().code(),
        Code::GroupNotEmpty
    );
    // A log that loses records takes the offsets back regardless.
    assert!(
        broker
            .features
            .consumers
            .set_back(&topic("jobs"), Partition(0), Offset(0))
            .await
    );
    assert_eq!(
        broker.describe_group(&name).await.unwrap().partitions[0].lag(),
        Some(3)
    );

    let leaving = Leaving {
        member: joined.member.to_string(),
        instance: None,
    };
    assert_eq!(groups.leave(GROUP, vec![leaving]).await, Ok(vec![Ok(())]));
    broker.reset_group(&name, &reset).await.unwrap();
    let fetched = groups
        .fetch_offsets(GROUP, Some(vec![of("jobs", [0])]), false)
        .await;
    assert_eq!(fetched, Ok(vec![of("jobs", [(0, Ok(Some(at(3, ""))))])]));
    broker.poll(&name, &poll).await.unwrap();
    let refused = groups.join(GROUP, join(None)).await;
    assert!(matches!(
        refused,
        Err(KafkaGroupError::Refused(Refusal::InconsistentProtocol(_)))
    ));
    broker.close().await;
}

#[tokio::test]
async fn a_name_that_no_group_can_have_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with_jobs(dir.path()).await;
    let queue = queue(&broker, |_| {}).await;
    let groups = broker.features.kafka_groups(None);
    for name in [
        "",
        "..",
        "__subscription.0000000000000001.hook",
        queue.as_str(),
    ] {
        let refused = groups.join(name, join(None)).await;
        assert!(
            matches!(refused, Err(KafkaGroupError::InvalidGroupId(_))),
            "{name}: {refused:?}"
        );
    }
    broker.close().await;
}

#[tokio::test]
async fn a_user_needs_rights_to_the_group_and_to_each_topic() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with_jobs(dir.path()).await;
    broker.create_topic("secrets", 1).await.unwrap();
    let offsets = || {
        vec![
            of("jobs", [(0, at(1, ""))]),
            of("secrets", [(0, at(1, ""))]),
        ]
    };
    ready(&broker)
        .await
        .commit_offsets(GROUP, outsider(), offsets(), None)
        .await
        .unwrap();
    let password = "correct horse battery";
    broker
        .put_user("app", &UserPatch::default().password(password))
        .await
        .unwrap();
    let user = broker
        .features
        .access
        .authenticate_password("app", &password.into(), None)
        .await
        .unwrap();
    let groups = broker.features.kafka_groups(Some(&user));
    for refused in [
        groups.find_coordinator(GROUP).await.unwrap_err(),
        groups.join(GROUP, join(None)).await.unwrap_err(),
        groups.heartbeat(GROUP, outsider()).await.unwrap_err(),
        groups.leave(GROUP, Vec::new()).await.unwrap_err(),
        groups
            .commit_offsets(GROUP, outsider(), offsets(), None)
            .await
            .unwrap_err(),
        groups.fetch_offsets(GROUP, None, false).await.unwrap_err(),
        groups.describe(GROUP).await.unwrap_err(),
    ] {
        assert!(
            matches!(refused, KafkaGroupError::GroupAuthorizationFailed(_)),
            "{refused}"
        );
    }
    assert_eq!(groups.list().await, Ok(Vec::new()));

    for (resource, name) in [(AclResource::Group, GROUP), (AclResource::Topic, "jobs")] {
        let rule = AclRule::new("app", Effect::Allow, [AclOperation::Read], resource, name);
        broker.create_acl(rule).await.unwrap();
    }
    let results = groups
        .commit_offsets(GROUP, outsider(), offsets(), None)
        .await
        .unwrap();
    assert_eq!(results[0], of("jobs", [(0, Ok(()))]));
    assert!(matches!(
        results[1].1[0].1,
        Err(KafkaGroupError::TopicAuthorizationFailed(_))
    ));
    let named = groups
        .fetch_offsets(GROUP, Some(vec![of("secrets", [0])]), false)
        .await
        .unwrap();
    assert!(matches!(
        named[0].1[0].1,
        Err(KafkaGroupError::TopicAuthorizationFailed(_))
    ));
    let all = vec![of("jobs", [(0, Ok(Some(at(1, ""))))])];
    assert_eq!(groups.fetch_offsets(GROUP, None, false).await, Ok(all));
    assert_eq!(groups.list().await.unwrap().len(), 1);
    broker.close().await;
}
