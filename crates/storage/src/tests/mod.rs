//! Promises of the log, against real files and a disk that can lose power at any moment.

mod basics;
mod clocks;
pub(crate) mod compaction;
mod crash;
mod damage;
mod faults;
mod golden;
mod memory;
mod model;
mod parts;
mod producers;
mod reclaim;
mod repair;
mod replica;
mod replica_crash;
mod replica_model;
mod scale;
mod unreadable;
mod upkeep;

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{Disk, FileCache, LogOptions, LogReader, PartitionLog, Recovery};
use pilgrimage_core::record::{BatchBuilder, Codec, Producer, Record, split_batches};
use pilgrimage_core::types::{Compression, LeaderEpoch, Offset, Partition, Timestamp, TopicId};

pub(crate) use crate::testing::*;
