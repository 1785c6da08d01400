//! The consumer groups of one coordinator, with their members' topics and their committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_kafka_wire::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, DescribeGroupsResponseMember,
    ListGroupsRequest, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponseGroup,
};
use pilgrimage_kafka_wire::{ApiKey, Assignment, CONSUMER_PROTOCOL_TYPE, ErrorCode, Subscription};

use crate::Error;
use crate::link::Link;

/// Most groups in one round trip.
const GROUPS_PER_CALL: usize = 250;

/// A consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// Its `group.id`.
    pub id: String,
    /// The protocol of its members.
    pub kind: GroupKind,
    /// Whether any consumer has joined it.
    pub has_members: bool,
    /// The topics that members subscribe to or are assigned. If the broker does not show them, as during a rebalance
    /// or for a Streams group, this includes every topic in which the group has offsets.
    pub subscribed: BTreeSet<String>,
    /// False while a transaction has pending offsets. `offsets` then lacks those partitions.
    pub is_stable: bool,
    /// The committed offsets, by topic and partition.
    pub offsets: BTreeMap<String, BTreeMap<i32, Committed>>,
}

/// The protocol of a group's members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupKind {
    /// Either protocol of consumers.
    Consumer,
    /// That of `group.protocol=streams`.
    Streams,
    /// A share group, whose topics and positions are not read.
    Share,
    /// The workers of a Kafka Connect cluster, which commit no offsets.
    Connect,
}

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The next offset to read.
    pub offset: i64,
    /// The text that the consumer stored with it.
    pub metadata: String,
}

/// The members of a group.
struct Members {
    exist: bool,
    topics: BTreeSet<String>,
    /// Whether `topics` has those of every member.
    is_complete: bool,
}

type Groups = BTreeMap<String, Members>;

pub(crate) async fn coordinated_by(link: &mut Link) -> Result<Vec<Group>, Error> {
    let listed = link.call(&ListGroupsRequest::default()).await?;
    link.address.check(listed.error_code, "list its groups")?;
    let (mut groups, mut classic, mut modern) = (Groups::new(), Vec::new(), Vec::new());
    let (mut found, mut streams) = (Vec::new(), BTreeSet::new());
    for group in listed.groups {
        let exist = !matches!(
            group.group_state.to_ascii_lowercase().as_str(),
            "" | "empty" | "dead"
        );
        let is_consumer = matches!(group.protocol_type.as_str(), "" | CONSUMER_PROTOCOL_TYPE);
        match group.group_type.to_ascii_lowercase().as_str() {
            "" | "classic" if is_consumer => classic.push(group.group_id.clone()),
            "consumer" => modern.push(group.group_id.clone()),
            "streams" => _ = streams.insert(group.group_id.clone()),
            kind if kind == "share" || group.protocol_type == "connect" => {
                found.push(Group {
                    id: group.group_id,
                    kind: match kind {
                        "share" => GroupKind::Share,
                        _ => GroupKind::Connect,
                    },
                    has_members: exist,
                    subscribed: BTreeSet::new(),
                    is_stable: true,
                    offsets: BTreeMap::new(),
                });
                continue;
            }
            _ => continue,
        }
        groups.insert(
            group.group_id,
            Members {
                exist,
                topics: BTreeSet::new(),
                is_complete: !exist,
            },
        );
    }
    for ids in classic.chunks(GROUPS_PER_CALL) {
        modern.extend(describe_classic(link, ids, &mut groups).await?);
    }
    for ids in modern.chunks(GROUPS_PER_CALL) {
        describe_modern(link, ids, &mut groups).await?;
    }
    // Offsets come last, so that those of a group without members include its last commit.
    let ids = Vec::from_iter(groups.keys().cloned());
    for ids in ids.chunks(GROUPS_PER_CALL) {
        for offsets in fetch_offsets(link, ids).await? {
            if let Some(members) = groups.remove(&offsets.group_id) {
                let kind = match streams.contains(&offsets.group_id) {
                    true => GroupKind::Streams,
                    false => GroupKind::Consumer,
                };
                found.push(combine(link, kind, members, offsets)?);
            }
        }
    }
    match groups.keys().next() {
        Some(id) => Err(link
            .address
            .malformed(format!("it left out the offsets of the group {id}"))),
        None => Ok(found),
    }
}

/// Returns the groups that are not classic ones after all.
async fn describe_classic(
    link: &mut Link,
    ids: &[String],
    groups: &mut Groups,
) -> Result<Vec<String>, Error> {
    let request = DescribeGroupsRequest {
        groups: ids.to_vec(),
        ..Default::default()
    };
    let mut others = Vec::new();
    for group in link.call(&request).await?.groups {
        if group.error_code != ErrorCode::GROUP_ID_NOT_FOUND {
            (link.address).check(
                group.error_code,
                format_args!("describe the group {}", group.group_id),
            )?;
        }
        if group.error_code == ErrorCode::GROUP_ID_NOT_FOUND || group.group_state == "Dead" {
            others.push(group.group_id);
        } else if let Some(members) = groups.get_mut(&group.group_id) {
            let topics = Vec::from_iter(group.members.iter().map(topics_of));
            *members = Members {
                exist: !topics.is_empty(),
                is_complete: topics.iter().all(Option::is_some),
                topics: topics.into_iter().flatten().flatten().collect(),
            };
        }
    }
    Ok(others)
}

fn topics_of(member: &DescribeGroupsResponseMember) -> Option<Vec<String>> {
    let mut topics = Subscription::decode(&member.member_metadata).ok()?.topics;
    let assignment = Assignment::decode(&member.member_assignment).unwrap_or_default();
    topics.extend(
        assignment
            .assigned_partitions
            .into_iter()
            .map(|it| it.topic),
    );
    Some(topics)
}

/// Describes groups of KIP-848. For one that cannot be described, the state from ListGroups remains.
async fn describe_modern(
    link: &mut Link,
    ids: &[String],
    groups: &mut Groups,
) -> Result<(), Error> {
    let request = ConsumerGroupDescribeRequest {
        group_ids: ids.to_vec(),
        ..Default::default()
    };
    let described = match link.call(&request).await {
        Err(Error::Unsupported { .. }) => return Ok(()),
        response => response?.groups,
    };
    for group in described {
        match group.error_code {
            ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::UNSUPPORTED_VERSION
            | ErrorCode::TOPIC_AUTHORIZATION_FAILED => continue,
            code => {
                (link.address).check(code, format_args!("describe the group {}", group.group_id))?
            }
        }
        let mut members = Members {
            exist: !group.members.is_empty(),
            topics: BTreeSet::new(),
            is_complete: true,
        };
        for member in group.members {
            let assigned = [member.assignment, member.target_assignment].into_iter();
            let assigned = assigned
                .flat_map(|it| it.topic_partitions)
                .map(|it| it.topic_name);
            members
                .topics
                .extend(assigned.chain(member.subscribed_topic_names));
        }
        groups.entry(group.group_id).and_modify(|it| *it = members);
    }
    Ok(())
}

async fn fetch_offsets(
    link: &mut Link,
    ids: &[String],
) -> Result<Vec<OffsetFetchResponseGroup>, Error> {
    let base = OffsetFetchRequest {
        require_stable: true,
        ..Default::default()
    };
    // Version 2 is the first that returns all topics, and version 8 the first that takes several groups.
    if 8 <= link.version(ApiKey::OffsetFetch, 2).await? {
        let group = |id: &String| OffsetFetchRequestGroup {
            group_id: id.clone(),
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            groups: ids.iter().map(group).collect(),
            ..base
        };
        return Ok(link.call(&request).await?.groups);
    }
    let requests = Vec::from_iter(ids.iter().map(|id| OffsetFetchRequest {
        group_id: id.clone(),
        ..base.clone()
    }));
    let responses = link.call_all(&requests).await?.into_iter().zip(ids);
    let groups = responses.map(|(response, id)| OffsetFetchResponseGroup {
        group_id: id.clone(),
        topics: response.topics,
        error_code: response.error_code,
    });
    Ok(groups.collect())
}

fn combine(
    link: &Link,
    kind: GroupKind,
    members: Members,
    response: OffsetFetchResponseGroup,
) -> Result<Group, Error> {
    let mut group = Group {
        id: response.group_id,
        kind,
        has_members: members.exist,
        subscribed: members.topics,
        is_stable: true,
        offsets: BTreeMap::new(),
    };
    let mut check = |code| match code {
        // The group or the topic was deleted meanwhile.
        ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
        ErrorCode::UNSTABLE_OFFSET_COMMIT => {
            group.is_stable = false;
            Ok(())
        }
        _ => (link.address).check(
            code,
            format_args!("return the offsets of the group {}", group.id),
        ),
    };
    check(response.error_code)?;
    for topic in response.topics {
        if !members.is_complete {
            group.subscribed.insert(topic.name.clone());
        }
        for partition in topic.partitions {
            check(partition.error_code)?;
            if partition.error_code == ErrorCode::NONE && 0 <= partition.committed_offset {
                let committed = Committed {
                    offset: partition.committed_offset,
                    metadata: partition.metadata.unwrap_or_default(),
                };
                group
                    .offsets
                    .entry(topic.name.clone())
                    .or_default()
                    .insert(partition.partition_index, committed);
            }
        }
    }
    Ok(group)
}
