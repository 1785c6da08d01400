//! Released names: membership, metadata and replication.

mod cluster {
    use pilgrimage::cluster::{
        Body, BodyError, Caller, ClusterSecret, ConnectError, GOSSIP_INTERVAL, Gossip, GossipEntry,
        GossipError, GossipOptions, Handler, HandshakeError, Hello, Lane, Link, Live, Peer,
        PeerError, Peers, Probe, Refusal, Refused, SECRET_FILE_NAME, SecretError, ServeOptions,
        WireError, body_of, collect, decode, encode, encode_to, full, reachable, serve,
    };

    fields! {
        Caller: node incarnation cluster;
        GossipEntry: name generation gossip http peer since;
        GossipOptions: node name generation listen advertise seeds secret interval http peer;
        Hello: cluster node incarnation name;
        ServeOptions: secret own drain;
    }

    variants! {
        BodyError: TooLarge Broken;
        ConnectError: NothingListens Unreachable TimedOut Handshake Http OtherNode OtherCluster
            Stopping;
        GossipError: Listen Start TooLong;
        HandshakeError: Io Rejected Http TimedOut;
        Lane: Control Copies Bulk Waits;
        Link: Idle Connected Lost;
        PeerError: NotConnected Refused Invalid Answered TimedOut Broken;
        Probe: Alive Other Refused Unproven Http Silent;
        Refusal: OtherCluster OtherNode Unsigned;
        SecretError: Io Exposed Malformed;
        WireError: ControlTooLarge Truncated Malformed;
    }

    methods! {
        ClusterSecret: from_text generate keep read read_or_create to_text;
        Gossip: address greet live refused start;
        Peer: address call connect link node stream;
        PeerError: outcome;
        Peers: forget new peer probe;
        Refused: datagrams frames handshakes;
    }
}

mod metadata {
    use pilgrimage::metadata::{
        Applied, ApplyError, BarrierError, Closed, Command, DeletedTopic, HandleError, Heirs,
        Identity, Loss, MembershipError, NoTransport, NodeEntry, NodeStatus, OpenError, RaftRpc,
        RaftStatus, Registration, Rejected, Remains, Store, StoreOptions, Successor, Survivor,
        SurvivorError, TopicEntry, Unreachable, View, make_room_to_start,
    };

    type RaftTransport = dyn pilgrimage::metadata::RaftTransport;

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

    variants! {
        Applied: TopicCreated TopicAltered TopicDeleted DeleteFinished PositionSet PositionMoved
            ProducerRegistered NodeRegistered NodeChanged AllFenced NodeRemoved PartitionAltered
            PartitionChanged;
        ApplyError: Rejected NoSpace NoLeader TooLarge Unknown Storage Closed;
        BarrierError: NoLeader Closed;
        Command: CreateTopic AlterTopic DeleteTopic FinishDelete SetPosition RegisterProducer
            RegisterNode ActivateNode FenceNode FenceAll DrainNode UndrainNode ReplaceNode
            RemoveNode AlterPartition ResignReplica MoveLeader Reassign CancelReassign ElectUnclean;
        HandleError: Malformed Reverted Stopped;
        Loss: None All Some;
        MembershipError: NotLeader NotCaughtUp NoMajority AlreadyMember InProgress NotMember Unknown
            Closed;
        NodeStatus: Registered Fenced Active Draining;
        OpenError: InUse Missing NewerSchema NotOurs Damaged Storage Amnesia RaftLog Raft Directory;
        RaftRpc: AppendEntries Heartbeat Vote PreVote Snapshot TransferLeader Propose ReadIndex
            State;
        Rejected: TopicExists TopicIdInUse TopicNotFound PartitionNotFound FewerPartitions
            InvalidSettings InvalidGroup InvalidOffset NameTaken NodeIdInUse InvalidAddress
            NodeNotFound StaleIncarnation NodeAtWork ReplacesItself NodeHoldsReplicas NoNodes
            StalePartition NodeNotActive NotInSync NoReplica HasLeader TooManyReplicas Reassign
            LimitReached;
        Successor: Any Node;
        SurvivorError: NoNode NoCluster InDoubt Open Write;
    }

    methods! {
        ApplyError: code;
        Identity: follows node;
        NodeEntry: place;
        NodeStatus: is_live;
        RaftRpc: ALL as_str named;
        RaftTransport: call;
        Rejected: code;
        Store: add_learner apply bootstrap close finish_change forget_log handle has_reverted
            has_room identity is_leader is_member is_sound join keep_ballast leader leader_has_ended
            leads_majority node open open_member position read_barrier remove_learner status stopped
            transfer_leadership view;
        Survivor: follow go_on_alone open remains;
        View: deleted has_lost is_given_up node node_by_name nodes partition partition_count
            partitions partitions_of same_nodes same_partitions same_topics topic topic_by_id
            topic_count topics topics_after;
    }

    fn generic_methods() {
        use crate::any;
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
}

mod replication {
    use pilgrimage::replication::{
        AlterAnswer, AlterPartition, Effect, EpochCache, Fetch, FetchAnswer, Follower, Leader,
        LogPosition, PartitionView, Standing, Step, Timing, TruncationRefused, control, heir,
    };

    fields! {
        AlterPartition: leader leader_incarnation leader_epoch partition_epoch attempt new_isr;
        Fetch: node incarnation generation leader_epoch fetch_offset last_epoch durable_offset
            high_watermark log_start round;
        LogPosition: log_end durable_end high_watermark;
        PartitionView: record min_insync durability peers;
        Standing: incarnation unfenced may_begin;
        Timing: lag_max_ms retry_ms;
        TruncationRefused: to high_watermark leader_epoch;
    }

    variants! {
        AlterAnswer: Ok Stale Ineligible;
        Effect: HighWatermark ProposeIsr;
        FetchAnswer: Ok Diverging OutOfRange FencedEpoch UnknownEpoch NotLeader Unreadable
            UnknownReplica;
        Step: Append Truncate Restart Wait Stop;
    }

    methods! {
        EpochCache: MAX assign clear end_offset_for_epoch epoch_before last_epoch new starts
            truncate;
        Follower: appended is_in_sync log new record request restarted stopped synced truncated
            view_changed;
        Leader: acks_all_done alter_answered appended can_append_acks_all caught_up epoch is_deposed
            log maximal_isr min_insync new progress record synced tick view_changed;
        Standing: may_join;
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

    fields! {
        Extent: last_epoch end shared;
    }

    variants! {
        Change: None Record Leader;
        ReassignRefused: InvalidTarget BelowMinInsync NotReassigning TooFewInSync;
    }
}
