//! What each cluster level allows (PROTOCOL 2.21).

/// The refusal of something that the cluster level does not allow yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} needs cluster level {needed}: upgrade every node, then run `pilgrimage cluster finalize`"
)]
pub struct LevelTooLow {
    what: String,
    needed: u32,
}

impl Capability {
    /// The refusal of `what`, a subject in the singular, below this capability's level.
    pub fn refusal(self, what: &str) -> LevelTooLow {
        LevelTooLow {
            what: what.to_owned(),
            needed: self.level(),
        }
    }
}

macro_rules! capabilities {
    ($($level:literal $name:ident $doc:literal)*) => {
        /// A stored format or peer message that nodes may use only once the cluster has reached its level.
        #[derive(Debug, Clone, Copy)]
        pub enum Capability { $(#[doc = $doc] $name),* }

        impl Capability {
            /// The lowest cluster level that allows it.
            pub const fn level(self) -> u32 {
                match self { $(Self::$name => $level),* }
            }
        }
    };
}

capabilities! {
    // Every running cluster has these four. Its stored data says since when.
    6 DiskFaults        "New partitions start without the nodes that are held out. Raft may replay an entry from before that."
    7 JavaLz4           "Java consumers get lz4 instead of gzip by default, if the cluster was founded at this level."
    9 JavaZstd          "Java consumers get the zstd that a topic's `compression.type` names, if the cluster was founded at this level."
    9 ExactSizeLimits   "`retention_bytes` also applies within the newest segment, except in one that was begun before this level."

    10 ImplicitQueues   "The provisional queue that a submission creates, the settings of a deleted queue, and the request for both."
    10 JobTerms         "Unique jobs, expiry and children: the salt of names, the scans for terms, and the records that lead to a job's successor."
    10 JobTools         "The requests that count a queue's jobs by state, and that run a delayed job now."
    10 KeptAppendTimes  "Compacted batches that say that all their records have the append time of their header."
    10 LetterSources    "The topics whose dead letters or results a topic holds, and the request that finds those of earlier ones."
    10 MirrorReports    "What the command that fills a mirror has last reported, and the records that it has skipped or changed."
    10 OrderedGrowth    "The request for the queues with `key_ordered` that keep a topic from growing."
    10 Priorities       "The mark of a priority's topic, what follows from it in the metadata, and the request whether a queue takes that priority."
    10 RejectedStacks   "The request that rejects jobs once their stack traces have room."
    10 ReserveWrites    "A forwarded append of progress or dead letters may take a part of the disk's reserve."
    10 UnfinishedWork   "The requests for what retention and compaction must keep for each queue, and whether a replica has room for it."
    10 ResultErrors     "A finished job stores why it has no result."
    10 Tasks            "The request that takes jobs with their failures, and the one that declares the schedules of tasks."
    10 StartSkips       "The floor of leader epochs and producer ids that each start raises, and the generations of a queue's starts."
}
