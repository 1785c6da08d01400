//! Tests of the read cache.

use bytes::BytesMut;

use super::*;
use pilgrimage_core::record::{
    Assignment, Batch, BatchBuilder, Codec, Producer, Record, StoredRecord, assign, split_batches,
};
use pilgrimage_core::types::{LeaderEpoch, Partition, Timestamp, TopicId};

const TOPIC: TopicId = TopicId(uuid::Uuid::nil());
const APPENDED: Timestamp = Timestamp(77);
const MIB: usize = 1 << 20;

/// A stored batch whose records have values of these sizes.
fn batch(base: u64, codec: Codec, sizes: impl IntoIterator<Item = usize>) -> Bytes {
    let mut builder = BatchBuilder::default();
    for (size, time) in sizes.into_iter().zip(0..) {
        let record = Record::text("x".repeat(size)).with_key(time.to_string());
        builder.push(&record.with_header("h", "v"), Timestamp(time));
    }
    let built = builder.build(codec, Producer::default()).unwrap();
    let mut bytes = BytesMut::from(built.bytes().clone());
    let assignment = Assignment {
        topic_id: TOPIC,
        partition: Partition(0),
        leader_epoch: LeaderEpoch(3),
        base_offset: Offset(base),
        durable_at_append: Offset::ZERO,
        append_time: APPENDED,
        use_append_time: false,
        prev_crc: 0,
    };
    assign(&mut bytes, &assignment).unwrap();
    bytes.freeze()
}

fn excerpt(read: &Bytes, from: u64, wanted: u32, most_bytes: usize) -> Option<Excerpt> {
    let (batches, bytes) = Excerpt::plan(read, wanted, most_bytes)?;
    let cursor = RecordCursor::in_callers_turn(batches);
    Excerpt::of(cursor, Offset(from), wanted, bytes)
}

fn records(batches: &[Batch]) -> Vec<StoredRecord> {
    let of = |batch: &Batch| {
        let unpacked = batch.unpack().unwrap();
        Vec::from_iter(unpacked.records().map(|it| it.unwrap().to_stored()))
    };
    batches.iter().flat_map(of).collect()
}

#[test]
fn each_part_has_the_stored_records_in_a_few_small_batches_of_two_records_or_more() {
    for codec in [Codec::None, Codec::Zstd] {
        let sizes = (0..501).map(|number| if number % 100 == 0 { 9000 } else { 100 });
        let read = batch(1000, codec, sizes);
        let stored = records(&split_batches(read.clone()).unwrap());
        let excerpt = excerpt(&read, 1200, 10, MIB).unwrap();
        for from in 1000..1501 {
            let (part, offsets) = excerpt.part(Offset(from), Amount::part(MIB, 10));
            assert!(part.len() < 24 * 1024, "{} bytes", part.len());
            assert!(offsets.start.0 <= from && (from + 10).min(1501) <= offsets.end.0);
            let pieces = split_batches(part).unwrap();
            let expected = offsets.start.0 as usize - 1000..offsets.end.0 as usize - 1000;
            assert_eq!(records(&pieces), stored[expected]);
            for piece in pieces {
                piece.verify().unwrap();
                let it = piece.header;
                assert!(1 < it.record_count && !it.is_compressed());
                assert_eq!(
                    (it.append_time, it.leader_epoch),
                    (APPENDED, LeaderEpoch(3))
                );
            }
        }
    }
}

#[test]
fn small_batches_are_kept_as_they_are_and_a_part_has_only_those_that_are_wanted() {
    let batches = [0, 10, 20, 30].map(|base| batch(base, Codec::Zstd, [100; 10]));
    let excerpt = excerpt(&batches.concat().into(), 0, 10, MIB).unwrap();
    let part = |bytes| excerpt.part(Offset(15), Amount::part(bytes, 10)).0;
    assert_eq!(part(MIB), batches[1..3].concat());
    assert_eq!(part(1), batches[1]);
    // One reader would decompress each batch ten times, and the other wants them all.
    let suits = [1, 10, 40].map(|wanted| excerpt.suits(Offset(0), wanted));
    assert_eq!(suits, [false, true, false]);
}

#[test]
fn nothing_is_kept_for_a_reader_of_whole_batches_or_of_more_than_an_entry_holds() {
    let read = batch(0, Codec::None, [100; 1000]);
    let is_kept = |wanted, most_bytes| Excerpt::plan(&read, wanted, most_bytes).is_some();
    assert!(is_kept(100, MIB) && is_kept(500, MIB));
    assert!(!is_kept(501, MIB) && !is_kept(u32::MAX, MIB));
    assert!(is_kept(10, 16 * 1024) && !is_kept(100, 16 * 1024));
    assert!(Excerpt::plan(&batch(0, Codec::None, [100]), 1, MIB).is_none());
}

#[test]
fn a_batch_that_exceeds_an_entry_takes_few_windows_in_either_direction() {
    let sizes = (0..4000).map(|number| if number < 200 { 1000 } else { 50 });
    let (read, most_bytes) = (batch(0, Codec::Zstd, sizes), 64 * 1024);
    for order in [Vec::from_iter(0..4000), Vec::from_iter((0..4000).rev())] {
        let (mut covered, mut windows) = (Offset(0)..Offset(0), 0);
        for from in order {
            if !covered.contains(&Offset(from)) {
                let window = excerpt(&read, from, 1, most_bytes).unwrap();
                assert!(window.memory() <= most_bytes + 1024);
                (covered, windows) = (window.offsets(), windows + 1);
            }
        }
        assert!(windows <= 16, "{windows}");
    }
}

/// A cache with room for two entries of 100 records, whose version is a number.
struct Small(Entries<u8>, Arc<Excerpt>, Instant);

impl Small {
    fn new() -> Self {
        let excerpt = excerpt(&batch(0, Codec::None, [100; 100]), 0, 1, MIB).unwrap();
        let memory = Budget::new(2 * excerpt.memory(), Exhausted::Responses);
        let entries = Vec::new();
        Self(Entries { entries, memory }, excerpt.into(), Instant::now())
    }

    fn key(partition: u32) -> PartitionKey {
        let (topic, partition) = (TOPIC, Partition(partition));
        PartitionKey { topic, partition }
    }

    fn admits(&mut self, partition: u32, after: Duration) -> bool {
        let now = self.2 + after;
        let has_room = self.0.reserve(self.1.memory(), now).is_some();
        if has_room {
            self.0
                .insert((Self::key(partition), 0), self.1.clone(), now);
        }
        assert!(self.0.memory.used() <= self.0.memory.size());
        has_room
    }

    fn has(&mut self, (partition, version): (u32, u8), from: u64, after: Duration) -> bool {
        let source = (Self::key(partition), version);
        self.0
            .find(source, Offset(from), 1, self.2 + after)
            .is_some()
    }
}

#[test]
fn an_entry_serves_only_its_own_offsets_of_one_version_and_not_for_long() {
    let (mut cache, now) = (Small::new(), Duration::ZERO);
    assert!(cache.admits(0, now) && cache.has((0, 0), 50, now));
    assert!(!cache.has((0, 0), 100, now) && !cache.has((1, 0), 50, now));
    assert!(!cache.has((0, 1), 50, now) && !cache.has((0, 0), 50, MAX_AGE));
}

#[test]
fn a_full_cache_protects_its_entries_for_a_moment_and_then_evicts_the_idlest() {
    let (mut cache, now, later) = (Small::new(), Duration::ZERO, PROTECTED_TIME);
    assert_eq!(
        [0, 1, 2].map(|it| cache.admits(it, now)),
        [true, true, false]
    );
    assert!(cache.has((0, 0), 1, later) && cache.admits(2, later));
    assert_eq!(
        [0, 1, 2].map(|it| cache.has((it, 0), 1, later)),
        [true, false, true]
    );
}

#[test]
fn a_fast_reader_replaces_its_own_entries() {
    let (mut cache, later) = (Small::new(), 2 * PROTECTED_TIME);
    assert!(cache.admits(0, Duration::ZERO));
    for partition in 1..10 {
        assert!(cache.admits(partition, later) && cache.has((partition, 0), 99, later));
    }
    assert!(cache.has((0, 0), 1, later));
}
