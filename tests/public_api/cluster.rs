//! Released names: metadata, membership, placement and replication.

mod cluster {
    use pilgrimage::cluster::{
        Body, BodyError, Caller, ClusterSecret, ConnectError, GOSSIP_INTERVAL, Gossip, GossipEntry,
        GossipError, GossipOptions, Handler, HandshakeError, Hello, Lane, Link, Live, Peer,
        PeerError, Peers, Probe, Refusal, Refused, SECRET_FILE_NAME, SecretError, ServeOptions,
        WireError, body_of, collect, decode, encode, encode_to, full, reachable, serve,
    };

    constants! {
        &str: SECRET_FILE_NAME;
        std::time::Duration: GOSSIP_INTERVAL;
    }

    fields! {
        Caller: node incarnation cluster;
        GossipEntry: name generation gossip http peer since;
        GossipOptions: node name generation listen advertise seeds secret interval http peer;
        Hello: cluster node incarnation name;
        ServeOptions: secret own drain;
    }

    variants! {
        BodyError: TooLarge{limit} Broken(_);
        ConnectError: NothingListens Unreachable(_) TimedOut Handshake(_) Http(_) OtherNode(_)
            OtherCluster(_) Stopping;
        GossipError: Listen{address source} Start(_) TooLong(_);
        HandshakeError: Io(_) Rejected Http TimedOut;
        Lane: Control Copies Bulk Waits;
        Link: Idle Connected(_) Lost(_);
        PeerError: NotConnected{node address why} Refused(_) Invalid(_) Answered{status body}
            TimedOut(_) Broken{node why};
        Probe: Alive(_) Other(_) Refused Unproven Http Silent;
        Refusal: OtherCluster{cluster} OtherNode{node name} Unsigned{header};
        SecretError: Io{path source} Exposed{path mode} Malformed{from};
        WireError: ControlTooLarge(_) Truncated Malformed(_);
    }

    methods! {
        ClusterSecret: from_text generate keep read read_or_create to_text;
        Gossip: address greet live refused start;
        Peer: address call connect link node stream;
        PeerError: outcome;
        Peers: forget new peer probe;
        Refused: datagrams frames handshakes;
    }

    impls! {
        Caller, GossipEntry, Link, Probe: Auto, Value;
        Refusal: Auto, Value, Error, Serde;
        Lane: Auto, Value, Copy;
        Hello: Auto, Value, Serde;
        ClusterSecret, Gossip, GossipOptions, Peer, Peers, ServeOptions: Auto, Debug, Clone;
        Refused: Auto, Debug, Clone, Default;
        BodyError, ConnectError, GossipError, HandshakeError, PeerError, SecretError, WireError:
            Shared, Error;
        ConnectError: From<HandshakeError>, From<hyper::Error>;
        HandshakeError: From<snow::Error>, From<std::io::Error>;
        WireError: From<serde_json::Error>;
    }
}

mod metadata {
    use pilgrimage::metadata::{
        Applied, ApplyError, BarrierError, Closed, Command, DataKeys, DeletedTopic,
        EncryptionError, HandleError, Heirs, Identity, Loss, MasterKeys, MembershipError,
        NoTransport, NodeEntry, NodeStatus, OpenError, RaftRpc, RaftStatus, RaftTransport,
        Registration, Rejected, Remains, Store, StoreOptions, Successor, Survivor, SurvivorError,
        TopicEntry, Unreachable, View, make_room_to_start,
    };

    fields! {
        DeletedTopic: id name partitions deleted_at holders;
        Identity: cluster_id disk_id;
        NodeEntry: id name disk process incarnation status draining successor written_off http peer
            rack registered_at last_clean;
        RaftStatus: node leader term last_log applied snapshot purged is_changing voters steady
            learners addresses lag;
        Registration: id name disk process http peer rack clean loss heirs at;
        Remains: cluster_id node name voters term entry partitions incomplete;
        StoreOptions: transport address disk snapshot_every reserve checksum_every deadline lease;
        TopicEntry: name id settings created_at changed_at;
        Unreachable: sent why;
    }

    some_fields! {
        View: applied;
    }

    tuples! {
        Closed NoTransport
    }

    variants! {
        Applied: TopicCreated(_) TopicAltered(_) TopicDeleted(_) DeleteFinished PositionSet
            PositionMoved ProducerRegistered{id} NodeRegistered(_) NodeChanged(_) AllFenced
            NodeRemoved PartitionAltered(_, _) PartitionChanged(_);
        ApplyError: Rejected(_) NoSpace NoLeader TooLarge{bytes max} Unknown(_) Storage(_)
            Closed(_);
        BarrierError: NoLeader Closed(_);
        Command: CreateTopic{name id settings at} AlterTopic{name patch at} DeleteTopic{name id at}
            FinishDelete{id node} SetPosition{broker group topic_id partition offset before at}
            RegisterProducer RegisterNode(_) ActivateNode{id incarnation}
            FenceNode{id incarnation heirs} FenceAll DrainNode{id} UndrainNode{id}
            ReplaceNode{id by} RemoveNode{id} AlterPartition{topic partition alter}
            ResignReplica{topic partition node incarnation lossy}
            MoveLeader{topic partition to partition_epoch}
            Reassign{topic partition replicas pinned partition_epoch}
            CancelReassign{topic partition partition_epoch}
            ElectUnclean{topic partition leader end partition_epoch};
        HandleError: Malformed{rpc why} Reverted Stopped(_);
        Loss: None All Some(_);
        MembershipError: NotLeader(_) NotCaughtUp{node lag} NoMajority{voters alive} AlreadyMember
            InProgress NotMember(_) Unknown(_) Closed(_);
        NodeStatus: Registered Fenced Active Draining;
        OpenError: InUse{path} Missing{path} NewerSchema{path found known} NotOurs{path found}
            Damaged{path why} Storage{path source} Amnesia{why} RaftLog{why} Raft{why}
            Directory{path source};
        RaftRpc: AppendEntries Heartbeat Vote PreVote Snapshot TransferLeader Propose ReadIndex
            State;
        Rejected: TopicExists{same_settings} TopicIdInUse{id} TopicNotFound
            PartitionNotFound{partition partitions} FewerPartitions{current asked}
            InvalidSettings(_) InvalidGroup InvalidOffset{offset} NameTaken{name holder}
            NodeIdInUse{id} InvalidAddress{what} NodeNotFound{id} StaleIncarnation{id current}
            NodeAtWork{id} ReplacesItself{id} NodeHoldsReplicas{id replicas} NoNodes
            StalePartition{current} NodeNotActive{id status} NotInSync{id} NoReplica{id}
            HasLeader{leader} TooManyReplicas{max} Reassign(_) LimitReached{what max};
        Successor: Any Node(_);
        SurvivorError: NoNode(_) NoCluster InDoubt Open(_) Write(_);
    }

    methods! {
        ApplyError: code;
        DataKeys: decrypt read;
        EncryptionError: code;
        Identity: follows node;
        MasterKeys: MAX_PER_FILE file followed_by from_bytes generate ids to_text;
        NodeEntry: place;
        NodeStatus: is_live;
        RaftRpc: ALL as_str named;
        dyn RaftTransport: call;
        Rejected: code;
        Store: add_learner apply bootstrap close finish_change forget_log handle has_reverted
            has_room identity is_leader is_member is_sound join keep_ballast leader leader_has_ended
            leads_majority node open open_member position read_barrier remove_learner status stopped
            transfer_leadership view;
        Survivor: follow go_on_alone open prepare_to_follow prepare_to_follow_cluster remains;
        View: deleted has_lost is_given_up node node_by_name nodes partition partition_count
            partitions partitions_of same_nodes same_partitions same_topics topic topic_by_id
            topic_count topics topics_after;
    }

    impls! {
        Remains: Auto, Value;
        EncryptionError, HandleError, MembershipError, Unreachable: Auto, Value, Error;
        BarrierError, Closed: Auto, Value, Error, Copy;
        Rejected: Auto, Value, Error, Serde;
        Identity: Auto, Value, Copy;
        RaftRpc: Auto, Value, Copy, Hash;
        NodeStatus: Auto, Value, Copy, Hash, Display, Serde;
        Successor: Auto, Value, Copy, Serde;
        RaftStatus, View: Auto, Value, Default;
        Loss: Auto, Value, Default, Serde;
        Applied, Command, DeletedTopic, NodeEntry, Registration, TopicEntry: Auto, Value, Serde;
        ApplyError: Auto, Error, Clone;
        DataKeys: Auto, Debug;
        MasterKeys: Auto, Debug, Clone;
        NoTransport: Auto, Debug, Clone, Copy, Default;
        OpenError, SurvivorError: Shared, Error;
        Survivor: Shared, Debug;
        Store: Shared, Debug, Clone;
        StoreOptions: Shared, Debug, Clone, Default;
        ApplyError: From<Closed>, From<Rejected>;
        BarrierError: From<Closed>;
        MembershipError: From<Closed>;
        NoTransport: RaftTransport;
        Rejected: From<pilgrimage::replication::control::ReassignRefused>,
            From<pilgrimage::types::InvalidSettings>;
        SurvivorError: From<OpenError>;
    }

    fn generic_methods() {
        use crate::any;
        _ = MasterKeys::read("");
        _ = Store::demote(any(), []);
        _ = Store::promote(any(), []);
    }
}

mod placement {
    use pilgrimage::placement::{Node, NodeLoad, Role, assign, leaders, rebalance};

    type Move = pilgrimage::placement::Move<u32>;
    type Placed = pilgrimage::placement::Placed<'static, u32>;
    type Transfer = pilgrimage::placement::Transfer<u32>;

    fields! {
        Move: key replicas;
        Node: id rack role;
        NodeLoad: id rack partitions leaders;
        Placed: key record replication_factor min_insync;
        Transfer: key to;
    }

    variants! {
        Role: Open Full Away Leaving;
    }

    impls! {
        Move, Node, NodeLoad, Transfer: Auto, Value;
        Role: Auto, Value, Copy;
        Placed: Auto, Debug, Clone;
    }
}

mod replication {
    use pilgrimage::replication::{
        AlterAnswer, AlterPartition, Effect, EpochCache, Fetch, FetchAnswer, Follower, Leader,
        LogPosition, PartitionView, Standing, Step, Timing, TruncationRefused, control, heir,
    };

    same! {
        AlterAnswer = pilgrimage::replication::control::AlterAnswer;
        AlterPartition = pilgrimage::replication::control::AlterPartition;
        Standing = pilgrimage::replication::control::Standing;
    }

    fields! {
        Fetch: node incarnation generation leader_epoch fetch_offset last_epoch durable_offset
            high_watermark log_start round;
        LogPosition: log_end durable_end high_watermark;
        PartitionView: record min_insync durability peers;
        Timing: lag_max_ms retry_ms;
        TruncationRefused: to high_watermark leader_epoch;
    }

    variants! {
        Effect: HighWatermark(_) ProposeIsr(_);
        FetchAnswer: Ok{high_watermark log_start} Diverging{epoch end} OutOfRange{log_start}
            FencedEpoch{current} UnknownEpoch NotLeader Unreadable UnknownReplica;
        Step: Append Truncate{to} Restart{start} Wait Stop(_);
    }

    methods! {
        EpochCache: MAX assign clear end_offset_for_epoch epoch_before last_epoch new starts
            truncate;
        Follower: appended is_in_sync log new record request restarted stopped synced truncated
            view_changed;
        Leader: acks_all_done alter_answered appended can_append_acks_all caught_up epoch is_deposed
            log maximal_isr min_insync new progress record synced tick view_changed;
    }

    impls! {
        Effect, PartitionView, Step: Auto, Value;
        TruncationRefused: Auto, Value, Error, Copy;
        LogPosition, Timing: Auto, Value, Copy, Default;
        Fetch, FetchAnswer: Auto, Value, Copy, Serde;
        EpochCache: Auto, Value, Default;
        Follower, Leader: Auto, Debug, Clone;
    }

    fn generic_methods() {
        use crate::any;
        _ = Follower::answered(any(), any(), any(), any(), |_| any());
        _ = Leader::fetched(any(), any(), any(), |_| any(), any(), any());
    }
}

mod replication_control {
    use pilgrimage::replication::control::{
        AlterAnswer, AlterPartition, Change, Extent, ReassignRefused, Standing, UNCLEAN_EPOCHS,
        alter, begin_anew, begin_reassign, cancel_reassign, candidate, check, create,
        drop_eligibility, elect, elect_unclean, fence, finish_reassign, min_changed, move_leader,
        pin, unclean_candidate, unfence,
    };

    constants! {
        usize: UNCLEAN_EPOCHS;
    }

    fields! {
        AlterPartition: leader leader_incarnation leader_epoch partition_epoch attempt new_isr;
        Extent: last_epoch end shared;
        Standing: incarnation unfenced may_begin;
    }

    variants! {
        AlterAnswer: Ok{partition_epoch isr} Stale{partition_epoch} Ineligible{partition_epoch};
        Change: None Record Leader;
        ReassignRefused: InvalidTarget BelowMinInsync{min} NotReassigning TooFewInSync;
    }

    methods! {
        Standing: may_join;
    }

    impls! {
        ReassignRefused: Auto, Value, Error, Serde;
        Standing: Auto, Value, Copy;
        Change: Auto, Value, Copy, Ord;
        Extent: Auto, Value, Copy, Ord, Default, Serde;
        AlterAnswer, AlterPartition: Auto, Value, Serde;
    }
}
