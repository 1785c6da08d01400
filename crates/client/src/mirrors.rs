//! Mirrors of Kafka topics, as `pilgrimage mirror` writes them.

use std::ops::Range;

use bytes::Bytes;
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;

use super::{Client, ClientError};
use pilgrimage_api::v1::{
    KAFKA_BATCHES, Mirror, MirrorAppended, MirrorChanges, MirrorList, MirrorMove, MirrorPartition,
    MirrorReports, MovedGroup, NewMirror,
};
use pilgrimage_core::types::{Partition, TopicName};

impl Client {
    /// The topics that are or were mirrors.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn mirrors(&self) -> Result<MirrorList, ClientError> {
        self.request(Method::GET, "/v1/mirrors").json().await
    }

    /// Creates a mirror, or adds partitions to it.
    ///
    /// # Errors
    /// `conflict` if the topic exists and is no mirror of that origin; any [`ClientError`].
    pub async fn put_mirror(
        &self,
        topic: &TopicName,
        mirror: &NewMirror,
    ) -> Result<Mirror, ClientError> {
        let call = self.request(Method::PUT, &format!("/v1/topics/{topic}/mirror"));
        let call = call.with(|request| request.json(mirror));
        call.repeatable(true).json().await
    }

    /// How far a partition is copied.
    ///
    /// # Errors
    /// `topic_not_found` if the mirror has been deleted since; any [`ClientError`].
    pub async fn mirror_partition(
        &self,
        mirror: &Mirror,
        partition: Partition,
    ) -> Result<MirrorPartition, ClientError> {
        let call = self.request(Method::GET, &partition_path(mirror, partition));
        let call = call.with(|request| request.query(&[("id", &mirror.id)]));
        call.json().await
    }

    /// Appends Kafka's committed batches for these offsets. Those before `first` or without a record become gaps.
    ///
    /// # Errors
    /// `offset_mismatch` unless the partition ends at the first of them; `invalid_record` if the first record cannot be
    /// stored; `conflict` after the topic's move; any [`ClientError`].
    pub async fn append_to_mirror(
        &self,
        mirror: &Mirror,
        partition: Partition,
        offsets: Range<u64>,
        first: u64,
        batches: Bytes,
    ) -> Result<MirrorAppended, ClientError> {
        let call = self.request(Method::POST, &partition_path(mirror, partition));
        let call = call.with(|request| {
            request
                .query(&[("id", &mirror.id)])
                .query(&[
                    ("from", offsets.start),
                    ("first", first),
                    ("to", offsets.end),
                ])
                .header(CONTENT_TYPE, KAFKA_BATCHES)
                .body(batches)
        });
        call.json().await
    }

    /// What the commands that copy have last reported, on all mirrors or on one.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn mirror_reports(
        &self,
        topic: Option<&TopicName>,
    ) -> Result<MirrorReports, ClientError> {
        let call = self.request(Method::GET, "/v1/mirror-reports");
        let call = call.with(|request| request.query(&[("topic", topic)]));
        call.json().await
    }

    /// Stores these reports. Those on mirrors that have moved or were deleted are ignored.
    ///
    /// # Errors
    /// `conflict` below cluster level 10; any [`ClientError`].
    pub async fn report_mirrors(&self, reports: &MirrorReports) -> Result<(), ClientError> {
        let call = self.request(Method::POST, "/v1/mirror-reports");
        let call = call.with(|request| request.json(reports));
        call.repeatable(true).answer().await.map(drop)
    }

    /// Notes where a mirror will differ from its origin.
    ///
    /// # Errors
    /// `conflict` below cluster level 10; any [`ClientError`].
    pub async fn note_mirror_changes(
        &self,
        topic: &TopicName,
        changes: &MirrorChanges,
    ) -> Result<(), ClientError> {
        let call = self.request(Method::POST, &format!("/v1/topics/{topic}/mirror/changes"));
        let call = call.with(|request| request.json(changes));
        call.repeatable(true).answer().await.map(drop)
    }

    /// Commits the offsets that a group has at the mirror's origin, and notes that it has moved.
    ///
    /// # Errors
    /// `conflict` if the group is further here, or has members; `offset_out_of_range` if the copy has not reached an
    /// offset; any [`ClientError`].
    pub async fn move_mirror_group(
        &self,
        topic: &TopicName,
        group: &MovedGroup,
    ) -> Result<Mirror, ClientError> {
        let call = self.request(Method::POST, &format!("/v1/topics/{topic}/mirror/groups"));
        let call = call.with(|request| request.json(group));
        call.repeatable(true).json().await
    }

    /// Makes a mirror an ordinary topic, for good.
    ///
    /// # Errors
    /// `conflict` if it has other ends than the request names; any [`ClientError`].
    pub async fn move_mirror(
        &self,
        topic: &TopicName,
        request: &MirrorMove,
    ) -> Result<Mirror, ClientError> {
        let call = self.request(Method::POST, &format!("/v1/topics/{topic}/mirror/move"));
        let call = call.with(|call| call.json(request));
        call.repeatable(true).json().await
    }
}

fn partition_path(mirror: &Mirror, partition: Partition) -> String {
    format!("/v1/topics/{}/partitions/{partition}/mirror", mirror.topic)
}
