//! Released names: storage, partitions, groups and queues.

mod coordinator {
    use pilgrimage::coordinator::{
        Coordinator, DeletesBy, Desk, Entry, Held, Keeping, Lost, Subject, TOPIC, Table,
        Transaction, TransactionAppend, spawn,
    };

    fields! {
        Transaction: id fingerprint decided_at sources before spread appends holds appended;
        TransactionAppend: topic partition batch;
    }

    some_fields! {
        Desk: topics now wall;
    }

    variants! {
        Entry: Whole Group Queue Gone;
        Held: Group Queue Transaction Aborted;
        Lost: NotHere Overloaded Refused Unknown;
        Subject: Group Transaction Aborted;
    }

    methods! {
        Coordinator: is_same prove stirred;
        Desk: aborted groups held put remove stir unfinished write;
        Keeping: changes kept;
        Table: start;
        Transaction: is_over;
    }

    fn generic_methods() {
        use crate::any;
        _ = Coordinator::ask(any(), |_| ());
        _ = Coordinator::begin(any(), |_| ());
    }
}

mod group {
    use pilgrimage::group::{
        Answer, Assigned, Change, Description, Group, MemberDescription, MemberId, Offsets, Phase,
        Poll, REDRIVE, RETENTION_MS, Refusal, Start, Subscription, Topics,
    };

    fields! {
        Answer: generation changed partitions start begins;
        Assigned: topic partition offset fresh;
        Description: phase generation members offsets;
        MemberDescription: id instance client subscription partitions;
        Poll: member generation commits subscription instance client session_ms start;
    }

    variants! {
        Change: Committed Reset SharedOut Released Unused Forgotten;
        Phase: Empty Stable Reconciling;
        Refusal: UnknownMember Fenced Stale NotOwner Moved NotEmpty Full;
        Start: Earliest Since;
    }

    methods! {
        Group: apply check_empty check_offset check_unfinished commit commit_alone describe forget
            is_unused leave next_tick offset poll reset resume topics_changed;
        Refusal: code;
        Subscription: names;
    }

    fn generic_methods() {
        use crate::any;
        _ = Group::tick(any(), any(), any(), |_| any());
    }
}

mod partition {
    use pilgrimage::partition::{
        ALLOWS, ASKS, AppendError, AppendRequest, Appended, Assignment, FORBIDS, Hosted,
        MaintainError, PartitionHandle, Proposal, Ready, ReplicaProgress, Request, Role,
        SequenceError, State, Upstream, spawn,
    };

    fields! {
        AppendRequest: batches expected;
        Appended: base_offset count append_time replayed;
        Assignment: node incarnation view;
        Hosted: tasks clock stats progress led writers compressors proposals;
        Ready: from fetch answer in_sync;
        ReplicaProgress: node log_end durable_end;
        Request: from fetch wants;
        Role: leads caught_up leader epoch;
        Upstream: leader requests;
    }

    variants! {
        AppendError: NotLeader NotEnoughReplicas LeadershipLost AckTimeout Overloaded OffsetMismatch
            Sequence NoSpace Write Sync Offline Closed;
        MaintainError: Closed NotLeader Storage;
        Proposal: Alter Resign;
        SequenceError: Fenced OutOfOrder Reused TooOld UnknownProducer KeyReused Overtaken;
        State: Online Offline;
    }

    methods! {
        AppendError: is_uncertain;
        PartitionHandle: alter_answered append append_unacknowledged assume close copied
            copied_so_far destroy epoch_before fetch follow install is_same last_epoch maintain name
            offset_for_timestamp producers_at read read_replica reader replicas role roles
            set_options share_keys state trim unfollow;
    }

    fn generic_methods() {
        use crate::any;
        PartitionHandle::close_parts(any(), |_| any());
    }
}

mod producer {
    use pilgrimage::producer::{
        Draft, EXPIRE_KEYS_MS, EXPIRE_PRODUCERS_MS, Original, Producers, Verdict, WINDOW,
    };

    fields! {
        Original: offset count append_time arrived;
    }

    variants! {
        Verdict: Fresh Again Early Fenced SequenceReused TooOld Unknown KeyReused;
    }

    methods! {
        Draft: judge new suppose;
        Producers: apply at end from_bytes is_empty keys len pass to_bytes;
    }
}

mod queue {
    use pilgrimage::queue::{
        Action, Candidate, Cause, Change, Counts, DeadLetter, Found, InvalidToken, Lease, LockLost,
        Position, Prepared, Queue, Ranges, Read, Refusal, Reservation, Settings, Slot, Standing,
        Step, Token, Undecided,
    };

    fields! {
        Candidate: offset key deliver_at;
        Counts: unseen in_flight waiting delayed finished_ahead dying dead expired;
        DeadLetter: topic partition offset attempt cause token;
        Found: to end messages;
        Lease: topic partition offset attempt token until;
        Position: topic partition offset;
        Read: topic partition from count;
        Reservation: id reads;
        Settings: topics lock_ms max_deliveries backoff_ms backoff_max_ms key_ordered dead_letter
            max_in_flight keep_unfinished;
        Standing: topic partition done seen counts;
        Undecided: key fingerprint decider;
    }

    variants! {
        Action: Accept Release Reject Renew;
        Cause: MaxDeliveries Rejected;
        Change: Configured Followed Unfollowed Reset Cut Moved Prepared Settled;
        Refusal: Settings KeyOrderIsFixed UnknownPartition ReservationOver;
        Step: Kept Leased Renewed Held Released Paused Accepted Died Buried Expired;
    }

    methods! {
        Counts: known;
        Queue: abandon acknowledge acquire apply buried configure cut describe dying follow followed
            grown has_messages is_looked_at needed new next_tick overdue prepare prepared refused
            reserve reset resume settings settle_transaction tick;
        Settings: check check_name of;
        Token: attempt offset;
    }
}

mod storage {
    use pilgrimage::storage::{
        AppendError, Damage, Deleted, Digest, FileCache, Gap, HighWatermark, KnownKeys, LogOptions,
        LogReader, LogStats, Mended, OpenError, OpenMode, PartitionLog, ReadError, Recompressed,
        Recompression, Recovery, ReplicaBatches, ReplicateError, SegmentHeader, StdDisk,
        StorageError, Survey, destroy, inspect, loss_is_known,
    };

    type Disk = dyn pilgrimage::storage::Disk;
    type DiskFile = dyn pilgrimage::storage::DiskFile;

    fields! {
        Deleted: segments bytes;
        Digest: end batches bytes hash;
        Gap: end epoch;
        LogOptions: segment_bytes segment_ms retention_ms retention_bytes compression
            use_append_time replicated;
        LogStats: bytes unpacked_bytes segments;
        Recovery: log_end truncated_bytes quarantined corrupt lossy clean;
        ReplicaBatches: batches begins_chain producers gap;
        SegmentHeader: topic_id partition recompressed after_gap marked base_offset prev_crc
            prev_epoch last_crc unpacked_bytes prev_append_time;
    }

    variants! {
        AppendError: Invalid StaleEpoch NotWritten Poisoned Failed;
        OpenError: Storage Foreign;
        OpenMode: Read Write Create;
        ReadError: OutOfRange Trimmed Corrupt Io Closed;
        ReplicateError: Damaged Foreign NotNext Unchained Append;
        StorageError: Io Poisoned Damaged;
    }

    methods! {
        AppendError: is_full;
        Damage: found is_empty len offer offsets pass wanted;
        Disk: create_dir exists list open remove remove_dir rename space sync_dir;
        DiskFile: allocate drop_cache is_empty len read_at set_len sync_all sync_data write_all_at;
        FileCache: for_process holding new open_files;
        HighWatermark: raise;
        KnownKeys: is_reused note;
        LogReader: digest has_open_parts high_watermark last_stable_offset log_end log_start
            offset_for_timestamp open_part open_parts producers_at read read_intact read_replica
            replica_start stats survey topic_id;
        Mended: left;
        PartitionLog: append append_replicated append_time checkpoint close destroy durable_end
            end_offset_for_epoch enforce_retention epochs install install_mended is_poisoned
            last_epoch log_end log_start note_idle open pass_gap producers publish publisher reader
            recompression_candidate reset_to set_high_watermark set_options share_keys sync trim
            truncate;
        Recompression: run;
        StorageError: is_full;
        Survey: all behind damages is_damaged mend;
    }

    fn generic_methods() {
        use crate::any;
        _ = LogReader::close_parts(any(), |_| any());
    }
}

mod storage_inspect {
    use pilgrimage::storage::inspect::{Fault, Finding, Seen, SegmentReport, scan, verify};

    fields! {
        Finding: position fault;
        Seen: path position batch;
        SegmentReport: path header base end batches records zstd_batches unpacked_bytes bytes
            reserved_bytes first_fault faults;
    }

    variants! {
        Fault: SegmentHeader Gap Chain NoBatch Place Payload;
    }
}
