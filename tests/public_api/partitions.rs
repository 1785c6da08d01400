//! Released names: partitions, their storage and the coordinators.

mod coordinator {
    use pilgrimage::coordinator::{
        Coordinator, DeletesBy, Desk, Entry, Held, Keeping, Lost, Subject, TOPIC, Table,
        Transaction, TransactionAppend, spawn,
    };

    constants! {
        &str: TOPIC;
    }

    fields! {
        Transaction: id fingerprint decided_at sources before spread appends holds appended;
        TransactionAppend: topic partition batch;
    }

    some_fields! {
        Desk: topics now wall restored_at;
    }

    variants! {
        Entry: Whole(_) Group(_) Queue(_) Gone;
        Held: Group(_) Queue(_) Transaction(_) Aborted(_);
        Lost: NotHere Overloaded Refused(_) Unknown(_);
        Subject: Group(_) Transaction(_) Aborted(_);
    }

    methods! {
        Coordinator: is_same prove stirred;
        Desk: aborted groups held put remove stir unfinished write;
        Keeping: changes kept;
        Table: start;
        Transaction: is_over;
    }

    impls! {
        Subject: Auto, Value, Ord, Display, FromStr;
        Transaction, TransactionAppend: Auto, Value, Serde;
        Lost: Auto, Error, Clone, Serde;
        Coordinator, Table: Auto, Debug, Clone;
        Held: Auto, Debug, Clone, PartialEq, Serde;
        Entry: Auto, Debug, Clone, Serde;
        Desk: Shared, RefUnwindSafe;
        Keeping: Shared, Debug;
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

    constants! {
        &str: REDRIVE;
        i64: RETENTION_MS;
    }

    fields! {
        Answer: generation changed partitions start begins;
        Assigned: topic partition offset fresh;
        Description: phase generation members offsets;
        MemberDescription: id instance client subscription partitions;
        Poll: member generation commits subscription instance client session_ms start;
    }

    tuples! {
        MemberId(_)
    }

    variants! {
        Change: Committed(_) Reset{generation offsets} SharedOut{generation left member topics}
            Released{generation member seen} Unused{since topics} Forgotten(_);
        Phase: Empty Stable Reconciling;
        Refusal: UnknownMember(_) Fenced(_) Stale{topic partition} NotOwner{topic partition}
            Moved{topic partition present} NotEmpty(_) Full;
        Start: Earliest Since(_);
    }

    methods! {
        Group: apply check_empty check_offset check_unfinished commit commit_alone describe forget
            is_unused leave next_tick offset poll reset resume topics_changed;
        Refusal: code;
        Subscription: everything has_patterns names;
    }

    impls! {
        Refusal: Auto, Value, Error, Serde;
        MemberId: Auto, Value, Copy, Ord, Hash, Display, FromStr, Serde;
        Start: Auto, Value, Copy, Default, Serde;
        Phase: Auto, Value, Copy, Serde;
        Subscription: Auto, Value, Ord, Default, Serde;
        Answer, Assigned: Auto, Value, Serde;
        Group: Auto, Debug, Clone, PartialEq, Default, Serde;
        Change, Description, MemberDescription, Poll: Auto, Debug, Clone, PartialEq, Serde;
        String: From<MemberId>;
        MemberId: TryFrom<String>;
        Vec<String>: From<Subscription>;
        Subscription: TryFrom<Vec<String>>;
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

    constants! {
        pilgrimage::types::Offset: ALLOWS ASKS FORBIDS;
    }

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
        AppendError: NotLeader{partition} NotEnoughReplicas{partition in_sync min}
            LeadershipLost{partition} AckTimeout{partition} Overloaded{partition waiting}
            OffsetMismatch{partition expected end} Sequence{partition reason} NoSpace{partition}
            Write{partition reason} Sync{partition reason} Offline{partition reason}
            Closed{partition};
        MaintainError: Closed(_) NotLeader(_) Storage{partition reason};
        Proposal: Alter{from request} Resign{from poisoned};
        SequenceError: Fenced{epoch} OutOfOrder{sequence expected} Reused{sequence} TooOld{sequence}
            UnknownProducer{sequence} KeyReused Overtaken;
        State: Online Offline(_);
    }

    methods! {
        AppendError: is_uncertain;
        PartitionHandle: alter_answered append append_unacknowledged assume close copied
            copied_so_far destroy epoch_before fetch follow install is_same last_epoch maintain name
            offset_for_timestamp producers_at read read_replica reader replicas role roles
            set_options share_keys state trim unfollow;
    }

    impls! {
        Assignment: Auto, Value;
        SequenceError: Auto, Value, Error, Copy, Serde;
        Role: Auto, Value, Copy, Default;
        Appended, ReplicaProgress: Auto, Value, Copy, Serde;
        State: Auto, Value, Serde;
        AppendError, MaintainError: Auto, Error, Clone, Serde;
        AppendRequest: Auto, Debug;
        Upstream: Auto, Debug, Clone;
        Ready: Shared, Debug;
        Hosted, PartitionHandle, Proposal, Request: Shared, Debug, Clone;
        Appended: From<&'static pilgrimage::record::Header>, From<pilgrimage::producer::Original>;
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

    constants! {
        i64: EXPIRE_KEYS_MS EXPIRE_PRODUCERS_MS;
        usize: WINDOW;
    }

    fields! {
        Original: offset count append_time arrived;
    }

    variants! {
        Verdict: Fresh Again(_) Early{expected} Fenced{epoch} SequenceReused TooOld Unknown
            KeyReused;
    }

    methods! {
        Draft: judge new suppose;
        Producers: apply at end from_bytes is_empty keys len pass to_bytes;
    }

    impls! {
        Original, Verdict: Auto, Value, Copy;
        Producers: Auto, Value, Default;
        Draft: Auto, Debug, Clone;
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

    tuples! {
        InvalidToken LockLost
    }

    variants! {
        Action: Accept Release{delay_ms} Reject{reason} Renew{lock_ms};
        Cause: MaxDeliveries Rejected(_);
        Change: Configured(_) Followed(_, _) Unfollowed(_) Reset(_) Cut(_) Moved(_) Prepared(_, _)
            Settled(_, _);
        Refusal: Settings(_) KeyOrderIsFixed UnknownPartition(_, _) ReservationOver;
        Step: Kept(_, _) Leased(_) Renewed(_) Held Released Paused(_, _) Accepted Died(_) Buried
            Expired;
    }

    methods! {
        Counts: known;
        Queue: abandon acknowledge acquire apply buried configure cut describe dying follow followed
            grown has_messages is_looked_at needed new next_tick overdue prepare prepared refused
            reserve reset resume settings settle_transaction tick;
        Ranges: contains within;
        Settings: check check_name of release;
        Token: attempt numbers offset without_attempt;
    }

    impls! {
        DeadLetter: Auto, Value;
        InvalidToken: Auto, Value, Error, Copy;
        LockLost: Auto, Value, Error, Copy, Serde;
        Refusal: Auto, Value, Error, Serde;
        Slot: Auto, Value, Copy, Ord, Hash, Default, Serde;
        Token: Auto, Value, Copy, Ord, Hash, Display, FromStr, Serde;
        Counts: Auto, Value, Copy, Default, Serde;
        Candidate, Lease, Position, Read, Standing, Undecided: Auto, Value, Copy, Serde;
        Cause, Step: Auto, Value, Ord, Serde;
        Ranges, Settings: Auto, Value, Default, Serde;
        Action, Found, Prepared, Reservation: Auto, Value, Serde;
        Change, Queue: Auto, Debug, Clone, PartialEq, Serde;
        Counts: std::ops::AddAssign;
        Vec<u64>: From<Ranges>;
        Ranges: From<Vec<u64>>;
        Refusal: From<pilgrimage::types::InvalidSettings>;
    }
}

mod storage {
    use pilgrimage::storage::{
        AppendError, Damage, Deleted, Digest, Disk, DiskDir, DiskFile, FileCache, Gap,
        HighWatermark, KnownKeys, LogOptions, LogReader, LogStats, Mended, OpenError, OpenMode,
        PartitionLog, ReadError, Recompressed, Recompression, Recovery, ReplicaBatches,
        ReplicateError, SegmentHeader, StdDisk, StorageError, Survey, destroy, inspect,
        loss_is_known,
    };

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

    tuples! {
        StdDisk
    }

    variants! {
        AppendError: Invalid{index source} StaleEpoch{given current} NotWritten(_) Poisoned
            Failed(_);
        OpenError: Storage(_) Foreign{path};
        OpenMode: Read Write Create;
        ReadError: OutOfRange{end} Trimmed{start} Corrupt{offset} Io(_) Closed;
        ReplicateError: Damaged{index source} Foreign{index} NotNext{index expected found}
            Unchained{index offset} Append(_);
        StorageError: Io{action path source} Poisoned{dir} Damaged{path position};
    }

    methods! {
        AppendError: is_full;
        Damage: found is_empty len offer offsets pass wanted;
        dyn Disk: create_dir exists list open open_dir remove remove_dir rename space sync_dir;
        dyn DiskDir: sync;
        dyn DiskFile: allocate drop_cache is_empty len read_at read_vec set_len sync_all sync_data
            write_all_at;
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

    impls! {
        Mended, Recompressed: Auto;
        LogOptions, SegmentHeader: Auto, Value;
        OpenMode: Auto, Value, Copy;
        Deleted: Auto, Value, Copy, Default;
        LogStats: Auto, Value, Copy, Default, Serde;
        Digest, Gap: Auto, Value, Copy, Serde;
        Recovery, ReplicaBatches: Auto, Value, Default;
        FileCache: Auto, Debug;
        Damage: Auto, Debug, Clone;
        StdDisk: Auto, Debug, Clone, Copy, Default;
        KnownKeys: Auto, Default;
        PartitionLog, Recompression, Survey: Shared;
        AppendError, OpenError, ReadError, ReplicateError, StorageError: Shared, Error;
        LogReader: Shared, Debug, Clone;
        HighWatermark: Shared, Clone;
        OpenError: From<StorageError>;
        PartitionLog: Drop;
        ReadError: From<StorageError>;
        ReplicateError: From<AppendError>;
        StdDisk: Disk;
    }

    fn generic_methods() {
        use crate::any;
        _ = LogReader::close_parts(any(), |_| any());
    }
}

mod storage_inspect {
    use pilgrimage::storage::inspect::{
        Fault, Finding, JournalView, Seen, SegmentReport, scan, verify,
    };

    fields! {
        Finding: position fault;
        Seen: path position batch;
        SegmentReport: path header base end batches records zstd_batches unpacked_bytes bytes
            reserved_bytes first_fault faults;
    }

    variants! {
        Fault: SegmentHeader Gap{before base} Chain NoBatch{offset} Place{offset} Payload{offset};
    }

    impls! {
        SegmentReport: Auto, Value;
        Fault: Auto, Value, Error, Copy;
        Finding: Auto, Value, Copy;
        Seen: Auto, Debug;
        JournalView: Auto, Debug, Default;
    }

    fn generic_methods() {
        use crate::any;
        _ = JournalView::scan(any(), any(), any(), |_| any());
    }
}
