//! What each cluster level allows (PROTOCOL 2.21).

use super::InvalidSettings;

/// The refusal of something that the cluster level does not allow yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} {}", self.why())]
pub struct LevelTooLow {
    what: String,
    needed: u32,
}

impl LevelTooLow {
    /// The message without its subject, for an error that names the setting itself.
    pub fn why(&self) -> String {
        format!(
            "needs cluster level {}: upgrade every node, then run `pilgrimage cluster finalize`",
            self.needed
        )
    }
}

#[doc(hidden)]
impl From<LevelTooLow> for InvalidSettings {
    fn from(refusal: LevelTooLow) -> Self {
        Self {
            why: refusal.why(),
            setting: refusal.what.into(),
        }
    }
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
    3 AnyRoleNames      "ACLs for roles that no local user could have. An older node may drop them and miss a deny."
    3 AppendStream      "The stream of forwarded appends."
    3 ExtendedSchemas   "Schemas that release 6db1ad5 cannot read, and Avro `bytes` without a length."
    3 Kafka             "The roster of Kafka brokers, and Kafka members and the metadata of offsets in groups."
    3 ObjectStorage     "The catalog entries of the object store, and backups of a running cluster."
    3 Schedules         "Stored schedules."
    3 Scram             "API keys that work with SCRAM. An older node would reject them."
    3 SingleMessages    "The requests and the stored state of single queue messages."
    3 SingleSignOn      "Sessions of OIDC identities, and their logouts."
    3 UnderscoreTopics  "Ordinary topics that start with `__`. An older node takes them for internal ones."
    3 WebhookSecrets    "`filter` and `earlier_signing` in a subscription's secrets. An older node would ignore both."

    4 AnyHeaders        "Records with any headers in a log."
    4 CommitDetails     "Separate records for the details of Kafka commits."
    4 ConsumerHealth    "The request for another node's health reports."
    4 DroppedRoles      "Sessions that leave roles out."
    4 ExpiringTopics    "The request for the topics that lose records when a hold of cluster time ends."
    4 ExtendedKafka     "Leader epochs, negative commits, stored configs and records beyond the limits of HTTP."
    4 FallingTimes      "Append times that fall after a clock was ahead (C7)."
    4 KafkaTransactions "Kafka transactions, and ACLs for their ids."
    4 LatestPerKey      "`latest_per_key` with its requests, and a subscription's `give_up_after`."
    4 NamedListeners    "Named Kafka listeners. An older node would drop them from the roster."
    4 Sqs               "The catalog entries of SQS, access keys, deduplication and unlimited deliveries."

    5 AnyUnderscores    "Ordinary topics with any name that starts with `__`, beyond Debezium's heartbeats."
    5 FinalCancellations "Stored cancellations, the marks of reminder topics, and the requests that guard reminders."
    5 ConsumerWaits     "The requests for a queue's oldest lock, for what transactions hide, and to end an outage."
    5 FilteredQueues    "The requests that skip and report the records that a subscription's filter excludes."
    5 KafkaPayloads     "Batches whose records are stored as a Kafka producer has compressed them."
    5 KafkaTools        "ACLs for single Kafka calls, the byte rates of Kafka's quotas, and the `range` assignor."
    5 KeptOriginals     "Compaction keeps an original beside its redriven copy, and queues ask if a copy is redundant."
    5 KeyConditions     "`AppendIfUnchanged`. Without it, a write of any key fails the condition."
    5 MessageRuns       "Several messages of one key are in flight together, for the FIFO queues of SQS."
    5 ParkedMessages    "Queues store only the offsets of many waiting messages, and read their index from the log."
    5 QueueExits        "Stored counts of exits, and the requests that report and guard them."
    5 QueueRetention    "The request for how much longer retention spares a queue's unfinished messages."
    5 SaltedKeys        "Salted key hashes for `latest_per_key`."
    5 SlowNodes         "Nodes exchange their delays and apply holds."
    5 SqsRedrive        "Move tasks, allow policies, purged deduplication ids, and the requests for late deletes and letters."
    5 UncleanEpochs     "A transactional id stores the unclean elections of its partitions."

    6 BrowserTokens     "Tokens with which web pages read. An older node would refuse them."
    6 CompactFetches    "Fetches of followers, and their responses, without the names of fields."
    6 DeliveryHistory   "The topic of delivery attempts, and the requests that send again and end backoffs."
    6 DetachedTopics    "The cancellations of topics that were removed from a queue, and their requests."
    6 DiskFaults        "Holds for full and stuttering disks, and new partitions that start without the nodes that are held out."
    6 EarlierTimings    "A schedule's earlier timings that have unwritten times."
    6 ExpiredBacklogs   "The request that expires a queue's messages below an offset."
    6 FilterHistory     "A subscription's earlier filters, and the request that prunes them."
    6 FinalTrims        "The start offsets that trims commit in the metadata."
    6 FollowerFetches   "Leaders send Kafka consumers to followers. An older follower would refuse them."
    6 MemoryAccounts    "The requests that reserve memory for a new object on a node, and that report its account."
    6 MessageTraces     "Queues store how their messages ended, and the requests that trace the records of a key."
    6 MessageNumbering  "Whether the message indexes of a Protobuf schema count the entry types of maps."
    6 ParkedStates      "Queues park retries and other tracked messages, and store their states in a packed form."
    6 PipelinedFetches  "Several responses to one fetch of a follower."
    6 PolledQueues      "The request for whether a consumer has asked a queue for messages lately."
    6 PushSettings      "A subscription's `pause_after`, and the alternatives of its filter."
    6 TopicChanges      "One entry that changes the settings, replicas and configs of a topic, and the pause for it."
    6 TopicOwners       "Reminders that leave a topic's keys as they are, and compaction by force."

    7 EndReasons        "Queues store why a message ended without a consumer, and the request that excludes delivered ones."
    7 EventIdentity     "Stored replays, the headers that tie a subscription's letters and copies to their event, and `stable_ids`."
    7 EventTypes        "A subscription's present and earlier event types. An older node would send all types."
    7 FairQueues        "The fairness, the limits for each key and the pause of a queue, and their requests."
    7 JavaLz4           "Java consumers get lz4 instead of gzip by default, if the cluster was founded at this level."
    7 KeyHistories      "Queues with `key_ordered` deliver during a rebuild, by looking up the earlier records of a key."
    7 KeyIndexes        "The files of the key index, and the request that fetches the records of one key."
    7 KeyRotation       "The replaced secrets of an API key, and the browser tokens of a rotated key."
    7 KeptWindows       "The file that says how far a node has shortened its windows of deduplication."
    7 MixedGroups       "Classic members in a group that uses KIP-848."
    7 OpenRequests      "The request for the records that a node is sending to endpoints, for a trace."
    7 QueueExchanges    "The requests with which acknowledgements share an append with the locks of the next acquire."
    7 QueueWakeups      "The long poll for the queues whose waiting consumers should ask again."
    7 Sources           "Stored sources of webhooks, and the request for their counts."

    8 Jobs              "Snoozes, the cancellation of running messages, a queue's own limits and urgent topics, and their requests."
    8 LastingLimits     "A fair queue stores the keys that it learns late, and those that have spent their rate."
    8 SourceEvents      "A source's `id_from` and `event_type_from`, its stored refusals, and the lasting ids of its events."
    8 SparseReads       "The request for single records of a queue."
    8 TransactionOwners "A transactional id stores the user for whom it counts."
    8 UnmarkedCopies    "A leader marks its copies of a key's records as rewritten only if their batch was merged."
    8 TypedErrors       "Nodes send each other the internal form of an error, which names its cause."

    9 DeletedQueues     "What a deleted queue or a removed topic had finished."
    9 ExactSizeLimits   "`retention_bytes` also applies within the newest segment, except in one that was begun before this level."
    9 ExtendedSnapshots "Producer snapshots with an overflow section, on disk, in the object store and for new replicas."
    9 HiddenReads       "The request for one record behind an open transaction."
    9 JavaZstd          "Java consumers get the zstd that a topic's `compression.type` names, if the cluster was founded at this level."
    9 JobHistory        "Lists and retries of jobs, and the timeouts, times and stack traces that a queue stores for them."
    9 KafkaRecords      "Batches whose uncompressed records are stored as a Kafka producer has sent them."
    9 Mirrors           "Topics that copy a Kafka topic, their batches with gaps, and their requests."
    9 QueueReports      "Nodes tell a queue of its idle and refused workers, and ask for its report and the age of its messages."
    9 QueuedResults     "A queue stores a job's result with its acceptance, and announces the jobs that have ended."
}
