//! Everything that can differ between two moments.

use crate::log::{Entry, Log};
use crate::node::{Node, Nodes, PerNode};

/// A partition record, as far as a replica has learnt it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct View {
    pub(crate) leader: Option<Node>,
    pub(crate) leader_epoch: u8,
    pub(crate) partition_epoch: u8,
    pub(crate) isr: Nodes,
    pub(crate) copies: Copies,
    /// The last leader epoch that began with a possible loss (E3); 0 if none did.
    pub(crate) unclean: u8,
}

/// Which copy of the partition each node has, by its generation; 0: none (G-1).
pub(crate) type Copies = PerNode<u8>;

/// What a leader knows of a follower that has fetched in its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Progress {
    /// What counts for the high watermark: the durable end, or with `durability=replicated` the end
    /// (F5).
    pub(crate) acknowledged: u8,
    pub(crate) incarnation: u8,
    pub(crate) generation: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Replica {
    pub(crate) up: bool,
    pub(crate) incarnation: u8,
    pub(crate) log: Log,
    pub(crate) high_watermark: u8,
    /// The highest high watermark that it was told of this log (T3). Noted only where elections may be
    /// unclean; otherwise nothing depends on it.
    pub(crate) known_committed: u8,
    pub(crate) view: View,
    /// Leader only.
    pub(crate) followers: PerNode<Option<Progress>>,
    /// Leader only: the ISR that it has proposed.
    pub(crate) proposed: Option<Nodes>,
    /// Leader only: how often it has sent the proposal.
    pub(crate) attempts: u8,
    /// Leader only: its end when it was elected (LESO).
    pub(crate) leader_start: u8,
}

impl Replica {
    /// Whether it takes itself for the leader.
    pub(crate) fn leads(&self, own: Node) -> bool {
        self.up && self.view.leader == Some(own)
    }

    /// Whether it has a copy, as far as it knows.
    pub(crate) fn holds_copy(&self, own: Node) -> bool {
        0 < self.view.copies[own]
    }

    /// A record says what it shall have; without a copy its files go.
    pub(crate) fn adopt(&mut self, own: Node, view: View) {
        self.view = view;
        if !self.holds_copy(own) {
            (self.high_watermark, self.known_committed) = (0, 0);
            self.log = Log::default();
        }
    }

    pub(crate) fn truncate(&mut self, end: u8) {
        self.log.truncate(end);
        self.high_watermark = self.high_watermark.min(self.log.end());
        self.known_committed = self.known_committed.min(self.log.end());
    }

    pub(crate) fn forget_proposal(&mut self) {
        self.proposed = None;
        self.attempts = 0;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct FetchRequest {
    pub(crate) to: Node,
    pub(crate) leader_epoch: u8,
    pub(crate) offset: u8,
    pub(crate) acknowledged: u8,
    pub(crate) last_epoch: u8,
    pub(crate) incarnation: u8,
    pub(crate) generation: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct FetchAnswer {
    pub(crate) leader_epoch: u8,
    pub(crate) offset: u8,
    pub(crate) content: Content,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Content {
    Data { log: Log, high_watermark: u8 },
    Diverging { epoch: u8, end: u8 },
}

/// One entry that a leader has sent without a fetch (F7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Continuation {
    pub(crate) leader_epoch: u8,
    pub(crate) offset: u8,
    pub(crate) entry: Entry,
    pub(crate) high_watermark: u8,
    /// The follower's process and replica, as the fetch that is continued named them.
    pub(crate) incarnation: u8,
    pub(crate) generation: u8,
}

/// How many continuations are in flight to one follower at most.
pub(crate) const IN_FLIGHT: usize = 2;

/// AlterPartition (I2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Proposal {
    pub(crate) leader_epoch: u8,
    pub(crate) partition_epoch: u8,
    pub(crate) isr: Nodes,
    pub(crate) incarnation: u8,
    /// Who is let in, in which incarnation.
    pub(crate) added: Option<(Node, u8)>,
}

/// The answer to an AlterPartition (I4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Verdict {
    pub(crate) ruling: Ruling,
    /// Partition epoch of the proposal.
    pub(crate) proposed_at: u8,
    pub(crate) leader_epoch: u8,
    /// The controller's, after its ruling.
    pub(crate) partition_epoch: u8,
    pub(crate) isr: Nodes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Ruling {
    Accepted,
    Stale,
    Ineligible,
}

/// The partition record and what the controller knows of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Controller {
    pub(crate) leader: Option<Node>,
    pub(crate) leader_epoch: u8,
    pub(crate) partition_epoch: u8,
    pub(crate) isr: Nodes,
    pub(crate) elr: Nodes,
    pub(crate) incarnations: PerNode<u8>,
    pub(crate) fenced: Nodes,
    pub(crate) next_incarnation: u8,
    pub(crate) copies: Copies,
    /// Whose copies a reassignment brings.
    pub(crate) adding: Nodes,
    /// Whose copies go at its end.
    pub(crate) removing: Nodes,
    pub(crate) unclean: u8,
    /// The observer's: who has given up a copy.
    pub(crate) left: Nodes,
}

impl Controller {
    /// Who has a copy.
    pub(crate) fn replicas(&self) -> Nodes {
        let holders = Node::ALL.into_iter().filter(|node| 0 < self.copies[*node]);
        holders.fold(Nodes::NONE, Nodes::with)
    }

    pub(crate) fn view(&self) -> View {
        View {
            leader: self.leader,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr: self.isr,
            copies: self.copies,
            unclean: self.unclean,
        }
    }
}

/// A question for the tail that has not been answered yet (R2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct TailRead {
    pub(crate) leader: Node,
    pub(crate) leader_epoch: u8,
    /// What was committed when the question came.
    pub(crate) committed: u8,
    pub(crate) confirmed: Nodes,
}

/// How much of the bounds has been used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Spent {
    pub(crate) values: u8,
    pub(crate) crashes: u8,
    pub(crate) fences: u8,
    pub(crate) proposals: u8,
    pub(crate) reads: u8,
    pub(crate) stale_fetches: u8,
    pub(crate) continuations: u8,
    pub(crate) reassignments: u8,
    pub(crate) unclean_elections: u8,
    pub(crate) hold_outs: u8,
}

/// One moment of the partition: the replicas, the controller, what is on its way between them, and
/// what an observer who sees everything has noted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct State {
    pub(crate) controller: Controller,
    pub(crate) replicas: PerNode<Replica>,
    /// By follower.
    pub(crate) requests: PerNode<Option<FetchRequest>>,
    /// By follower.
    pub(crate) answers: PerNode<Option<FetchAnswer>>,
    /// By follower, the newest first. Each may arrive at any time, more than once, or never.
    pub(crate) continuations: PerNode<[Option<Continuation>; IN_FLIGHT]>,
    /// By leader.
    pub(crate) proposals: PerNode<Option<Proposal>>,
    /// By leader.
    pub(crate) verdicts: PerNode<Option<Verdict>>,
    pub(crate) read: Option<TailRead>,
    /// The observer's: what was ever below a leader's high watermark.
    pub(crate) committed: Log,
    /// The observer's: a leader has committed something else than another before it.
    pub(crate) committed_twice: bool,
    /// The observer's: a tail was told that is shorter than what had been committed.
    pub(crate) short_tail: bool,
    /// The observer's: a follower was told to cut off what it knew to be committed, though no election
    /// had been unclean (T3).
    pub(crate) cut_committed: bool,
    /// The observer's: an unclean election has lost something that was committed.
    pub(crate) given_up: bool,
    /// The observer's: how much of what was committed a replica had when it was elected uncleanly. 0
    /// once it knows.
    pub(crate) chosen_had: u8,
    /// The observer's: it had less when it heard of that.
    pub(crate) chosen_was_cut: bool,
    pub(crate) spent: Spent,
}

impl State {
    /// How much of what was committed a replica has on its disk.
    pub(crate) fn kept_by(&self, node: Node) -> u8 {
        let log = &self.replicas[node].log;
        self.committed.common_with(log).min(log.durable())
    }

    /// Whether a node is complete as far as the controller knows, and has not heard yet that it was
    /// elected uncleanly. Until then it may still follow an older leader.
    pub(crate) fn is_unaware(&self, node: Node) -> bool {
        let complete = self.controller.isr.union(self.controller.elr);
        complete.contains(node) && self.replicas[node].view.leader_epoch < self.controller.unclean
    }

    /// Whether it will only turn out what is left of what was committed: when the replica that was
    /// elected uncleanly hears of it.
    pub(crate) fn is_in_doubt(&self) -> bool {
        Node::ALL.into_iter().any(|node| self.is_unaware(node))
    }

    /// The newest record reaches a node. What a replica that was elected uncleanly has on its disk then
    /// is all that is left of what was committed.
    pub(crate) fn tell(&mut self, node: Node) {
        let elected = self.is_unaware(node);
        self.replicas[node].adopt(node, self.controller.view());
        if !elected {
            return;
        }
        let kept = self.kept_by(node);
        self.chosen_was_cut |= kept < self.chosen_had;
        self.chosen_had = 0;
        self.given_up |= kept < self.committed.end();
        self.committed.truncate(kept);
        if let Some(read) = &mut self.read {
            read.committed = read.committed.min(kept);
        }
    }

    /// Node 0 leads, every log is empty.
    pub(crate) fn first(replicas: Nodes, isr: Nodes) -> Self {
        let leader = Node::ALL[0];
        let controller = Controller {
            leader: Some(leader),
            leader_epoch: 1,
            partition_epoch: 1,
            isr,
            elr: Nodes::NONE,
            incarnations: PerNode([1; 3]),
            fenced: Nodes::NONE,
            next_incarnation: 2,
            copies: PerNode(Node::ALL.map(|node| u8::from(replicas.contains(node)))),
            adding: Nodes::NONE,
            removing: Nodes::NONE,
            unclean: 0,
            left: Nodes::NONE,
        };
        let replica = Replica {
            up: true,
            incarnation: 1,
            log: Log::default(),
            high_watermark: 0,
            known_committed: 0,
            view: controller.view(),
            followers: PerNode::default(),
            proposed: None,
            attempts: 0,
            leader_start: 0,
        };
        Self {
            controller,
            replicas: PerNode([replica; 3]),
            requests: PerNode::default(),
            answers: PerNode::default(),
            continuations: PerNode::default(),
            proposals: PerNode::default(),
            verdicts: PerNode::default(),
            read: None,
            committed: Log::default(),
            committed_twice: false,
            short_tail: false,
            cut_committed: false,
            given_up: false,
            chosen_had: 0,
            chosen_was_cut: false,
            spent: Spent::default(),
        }
    }
}
