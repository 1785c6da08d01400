//! What is explored, and what must come of it. A run that holds names how many states it has, so that
//! a model that can do less than before does not hold unnoticed.

use crate::check::{Bounds, Delivery, Outcome, Protocol, explore};
use crate::node::Nodes;
use crate::properties::{
    CANDIDATES_COMPLETE, CHOSEN_IS_CUT, CUT, EXPANDS, FAILS_OVER, GIVES_UP, LOG_MATCHING,
    MIN_DISKS, MOVES, QUORUMS_OVERLAP, RETURNS, SOMEWHERE, TAIL, WELL_FORMED,
};
use crate::variant::Variant;
use crate::walk::{Walked, walk};

/// What must come of exploring everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// Every invariant holds in each of so many states, among which are these.
    Holds {
        /// Different states.
        states: usize,
        /// What must be possible.
        witnesses: &'static [&'static str],
    },
    /// An invariant breaks, and after no fewer steps.
    Breaks {
        /// Which one.
        property: &'static str,
        /// Length of the shortest way there.
        steps: usize,
    },
}

/// An exploration.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// What is explored.
    pub protocol: Protocol,
    /// What must come of it.
    pub expected: Expected,
}

impl Run {
    /// Explores. More than one thread may find a way to a violation that is not the shortest.
    ///
    /// # Errors
    /// What came of it instead.
    pub fn check(&self, threads: usize) -> Result<Outcome, String> {
        let outcome = explore(self.protocol, threads);
        let as_expected = match self.expected {
            Expected::Holds { states, witnesses } => {
                let happened = |name: &&str| outcome.witnesses.iter().any(|w| w.property == *name);
                outcome.violations.is_empty()
                    && outcome.states == states
                    && witnesses.iter().all(happened)
            }
            Expected::Breaks { property, steps } => outcome
                .violations
                .iter()
                .any(|found| found.property == property && found.steps.len() == steps),
        };
        if as_expected {
            return Ok(outcome);
        }
        Err(format!("{self:#?} came out as {outcome:#?}"))
    }
}

/// Walks too long for every way to be tried.
#[derive(Clone, Copy, Debug)]
pub struct Walks {
    /// Where.
    pub protocol: Protocol,
    /// How often at least.
    pub walks: u64,
    /// The invariant that breaks, if one must.
    pub breaks: Option<&'static str>,
}

impl Walks {
    /// Walks `times` as often as it must at least.
    ///
    /// # Errors
    /// What came of it instead.
    pub fn check(&self, times: u64, seed: u64) -> Result<Walked, String> {
        let walked = walk(self.protocol, self.walks.saturating_mul(times), seed);
        let broken = walked.violation.as_ref().map(|found| found.property);
        let far = 0 < walked.third_epoch && 0 < walked.two_commits;
        if broken == self.breaks && (far || broken.is_some()) {
            return Ok(walked);
        }
        Err(format!("{self:#?}, seed {seed} came out as {walked:#?}"))
    }
}

/// `[values, crashes, fences, proposals, reads]`, from `isr` with `min_isr`.
const fn bounds(most: [u8; 5], isr: Nodes, min_isr: u8) -> Bounds {
    let [values, crashes, fences, proposals, reads] = most;
    Bounds {
        values,
        crashes,
        fences,
        proposals,
        reads,
        stale_fetches: 0,
        continuations: 0,
        reassignments: 0,
        unclean_elections: 0,
        hold_outs: 0,
        replicas: Nodes::EVERY,
        isr,
        min_isr,
        delivery: Delivery::Whole,
    }
}

/// `reassignments`, from copies on `replicas`, all of them in sync; otherwise as [`bounds`].
const fn moving(reassignments: u8, most: [u8; 5], replicas: Nodes, min_isr: u8) -> Bounds {
    Bounds {
        reassignments,
        replicas,
        ..bounds(most, replicas, min_isr)
    }
}

/// The same with one unclean election and no reassignment.
const fn unclean(most: [u8; 5], replicas: Nodes, min_isr: u8) -> Bounds {
    Bounds {
        unclean_elections: 1,
        ..moving(0, most, replicas, min_isr)
    }
}

/// The same with one node that is held out for being slow.
const fn slow(most: [u8; 5], min_isr: u8) -> Bounds {
    Bounds {
        hold_outs: 1,
        ..bounds(most, EVERY, min_isr)
    }
}

/// So many entries that are sent ahead of fetches, with `values` and `fences`.
const fn pipelined(continuations: u8, values: u8, fences: u8) -> Bounds {
    Bounds {
        continuations,
        ..bounds([values, 0, fences, 0, 0], EVERY, 2)
    }
}

const fn holds(
    variant: Variant,
    bounds: Bounds,
    states: usize,
    witnesses: &'static [&'static str],
) -> Run {
    let expected = Expected::Holds { states, witnesses };
    let protocol = Protocol { variant, bounds };
    Run { protocol, expected }
}

const fn breaks(variant: Variant, bounds: Bounds, property: &'static str, steps: usize) -> Run {
    let expected = Expected::Breaks { property, steps };
    let protocol = Protocol { variant, bounds };
    Run { protocol, expected }
}

const EVERY: Nodes = Nodes::EVERY;
const TWO: Nodes = Nodes::TWO;
const ONE: Nodes = Nodes::ONE;

/// The protocol as specified, soon explored. The bounds of every mutant lie within these or within those
/// of [`VARIANTS`]: what breaks there breaks for the rule that is missing.
pub const SPECIFICATION: &[Run] = &[
    holds(
        Variant::Specified,
        pipelined(2, 2, 1),
        516_217,
        &[FAILS_OVER],
    ),
    holds(
        Variant::Specified,
        pipelined(1, 3, 1),
        1_255_027,
        &[FAILS_OVER],
    ),
    holds(
        Variant::Specified,
        slow([1, 0, 1, 1, 0], 2),
        737_892,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::Specified,
        bounds([2, 1, 1, 0, 0], EVERY, 2),
        75_668,
        &[FAILS_OVER],
    ),
    holds(
        Variant::Specified,
        bounds([1, 1, 2, 0, 0], EVERY, 2),
        181_280,
        &[FAILS_OVER],
    ),
    holds(
        Variant::Specified,
        bounds([1, 1, 1, 1, 0], TWO, 2),
        168_326,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::Specified,
        bounds([1, 0, 2, 0, 0], TWO, 2),
        59_757,
        &[],
    ),
    holds(
        Variant::Specified,
        bounds([1, 0, 1, 2, 0], EVERY, 2),
        302_981,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::Specified,
        bounds([1, 0, 1, 0, 1], EVERY, 2),
        31_444,
        &[FAILS_OVER],
    ),
    holds(
        Variant::Specified,
        bounds([1, 1, 1, 1, 0], EVERY, 1),
        152_637,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::Specified,
        moving(1, [1, 1, 0, 1, 0], TWO, 2),
        71_556,
        &[MOVES],
    ),
    holds(
        Variant::Specified,
        moving(1, [1, 0, 1, 1, 0], ONE, 1),
        107_826,
        &[MOVES],
    ),
    holds(
        Variant::Specified,
        moving(2, [1, 0, 0, 1, 0], ONE, 1),
        216_297,
        &[MOVES, RETURNS],
    ),
    holds(
        Variant::Specified,
        moving(1, [2, 0, 0, 0, 0], EVERY, 2),
        7_127,
        &[],
    ),
    holds(
        Variant::Specified,
        unclean([2, 1, 2, 0, 0], TWO, 1),
        104_489,
        &[FAILS_OVER, GIVES_UP],
    ),
];

/// Other ways that hold as well, at least within these bounds.
pub const VARIANTS: &[Run] = &[
    holds(
        Variant::IneligibleRaisesEpoch,
        bounds([1, 1, 1, 1, 0], TWO, 2),
        202_920,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::IneligibleRaisesEpoch,
        bounds([1, 0, 1, 2, 0], EVERY, 2),
        385_147,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::PageCacheAck,
        bounds([1, 1, 1, 1, 0], TWO, 2),
        342_904,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::PageCacheAck,
        bounds([1, 1, 2, 0, 0], EVERY, 2),
        359_540,
        &[FAILS_OVER],
    ),
    holds(
        Variant::SameEpochRestartServesDurable,
        bounds([2, 1, 1, 0, 0], EVERY, 2),
        81_320,
        &[FAILS_OVER],
    ),
    holds(
        Variant::NoIncarnationCheck,
        bounds([1, 1, 1, 1, 0], TWO, 2),
        170_266,
        &[FAILS_OVER, EXPANDS],
    ),
];

/// What holds and takes minutes.
pub const LARGE: &[Run] = &[
    holds(
        Variant::Specified,
        bounds([1, 1, 1, 1, 1], EVERY, 2),
        2_186_016,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::Specified,
        bounds([1, 1, 1, 2, 0], TWO, 2),
        1_218_523,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::Specified,
        bounds([2, 1, 2, 0, 0], EVERY, 2),
        2_051_822,
        &[FAILS_OVER],
    ),
    holds(
        Variant::IneligibleRaisesEpoch,
        bounds([1, 1, 1, 2, 0], TWO, 2),
        1_627_365,
        &[FAILS_OVER, EXPANDS],
    ),
    holds(
        Variant::Specified,
        moving(1, [1, 1, 1, 1, 0], TWO, 2),
        2_246_626,
        &[FAILS_OVER, MOVES],
    ),
    holds(
        Variant::Specified,
        moving(2, [1, 0, 0, 2, 0], ONE, 1),
        1_364_840,
        &[MOVES, RETURNS],
    ),
    // What breaks only where both are missing.
    holds(
        Variant::SameGeneration,
        moving(2, [1, 0, 0, 1, 0], ONE, 1),
        197_140,
        &[RETURNS],
    ),
    holds(
        Variant::SameLeaderKeepsEpoch,
        moving(2, [1, 0, 0, 1, 0], ONE, 1),
        200_761,
        &[MOVES, RETURNS],
    ),
    holds(
        Variant::Specified,
        unclean([1, 0, 3, 0, 0], EVERY, 1),
        778_160,
        &[FAILS_OVER, CHOSEN_IS_CUT],
    ),
];

/// What breaks when a rule is left out.
pub const MUTANTS: &[Run] = &[
    breaks(
        Variant::SentCountsAsStored,
        pipelined(2, 2, 0),
        CANDIDATES_COMPLETE,
        6,
    ),
    breaks(
        Variant::ContinuationAtAnyOffset,
        pipelined(2, 2, 0),
        LOG_MATCHING,
        5,
    ),
    breaks(
        Variant::ContinuationOfAnyEpoch,
        pipelined(1, 3, 1),
        CANDIDATES_COMPLETE,
        14,
    ),
    breaks(
        Variant::PageCacheAckWithoutN3,
        bounds([1, 1, 2, 0, 0], EVERY, 2),
        CANDIDATES_COMPLETE,
        8,
    ),
    breaks(
        Variant::LeaderCountsUnsynced,
        bounds([1, 1, 2, 0, 0], EVERY, 2),
        CANDIDATES_COMPLETE,
        6,
    ),
    breaks(
        Variant::NoMaximalIsr,
        bounds([1, 0, 1, 1, 0], TWO, 2),
        CANDIDATES_COMPLETE,
        8,
    ),
    breaks(
        Variant::NoMinIsr,
        bounds([1, 0, 2, 0, 0], TWO, 2),
        CANDIDATES_COMPLETE,
        4,
    ),
    breaks(
        Variant::NoLeaderStartForExpand,
        bounds([1, 0, 1, 1, 0], TWO, 2),
        CANDIDATES_COMPLETE,
        11,
    ),
    breaks(
        Variant::PageCacheAckNoIncarnationCheck,
        bounds([1, 1, 1, 1, 0], TWO, 2),
        CANDIDATES_COMPLETE,
        10,
    ),
    breaks(
        Variant::SameEpochRestart,
        bounds([2, 1, 1, 0, 0], EVERY, 2),
        LOG_MATCHING,
        5,
    ),
    breaks(
        Variant::TruncateToHighWatermark,
        bounds([2, 0, 1, 0, 0], EVERY, 2),
        CANDIDATES_COMPLETE,
        10,
    ),
    breaks(
        Variant::TimeoutForgetsProposal,
        bounds([1, 0, 1, 1, 0], TWO, 2),
        QUORUMS_OVERLAP,
        4,
    ),
    breaks(
        Variant::IneligibleWithRetryInFlight,
        bounds([1, 0, 1, 2, 0], EVERY, 2),
        QUORUMS_OVERLAP,
        9,
    ),
    breaks(
        Variant::RefusalNotMatched,
        bounds([1, 0, 1, 2, 0], EVERY, 2),
        QUORUMS_OVERLAP,
        9,
    ),
    breaks(
        Variant::ElrStays,
        bounds([1, 0, 1, 1, 0], TWO, 2),
        QUORUMS_OVERLAP,
        6,
    ),
    breaks(
        Variant::TailWithoutConfirmation,
        bounds([1, 0, 1, 0, 1], EVERY, 2),
        TAIL,
        10,
    ),
    breaks(
        Variant::TailBeforeLeaderStart,
        bounds([1, 0, 1, 0, 1], EVERY, 2),
        TAIL,
        14,
    ),
    breaks(
        Variant::DropsBeforeInSync,
        moving(1, [1, 1, 0, 1, 0], TWO, 2),
        MIN_DISKS,
        7,
    ),
    breaks(
        Variant::TargetBelowMinIsr,
        moving(1, [1, 1, 0, 1, 0], TWO, 2),
        MIN_DISKS,
        7,
    ),
    breaks(
        Variant::CancelsBelowMinIsr,
        moving(1, [1, 0, 1, 1, 0], ONE, 1),
        MIN_DISKS,
        11,
    ),
    breaks(
        Variant::NextLeaderKeepsEpoch,
        moving(1, [2, 0, 0, 0, 0], EVERY, 2),
        LOG_MATCHING,
        5,
    ),
    breaks(
        Variant::SameGenerationAndEpoch,
        moving(2, [1, 0, 0, 1, 0], ONE, 1),
        CANDIDATES_COMPLETE,
        14,
    ),
    breaks(
        Variant::UncleanKeepsElr,
        unclean([2, 1, 2, 0, 0], TWO, 1),
        WELL_FORMED,
        4,
    ),
    breaks(
        Variant::UncleanForgotten,
        unclean([2, 1, 2, 0, 0], TWO, 1),
        CUT,
        10,
    ),
];

const fn far(variant: Variant, crashes: u8, min_isr: u8) -> Walks {
    let bounds = Bounds {
        delivery: Delivery::Separate,
        ..bounds([4, crashes, 5, 5, 2], EVERY, min_isr)
    };
    let protocol = Protocol { variant, bounds };
    Walks {
        protocol,
        walks: 4_000,
        breaks: None,
    }
}

const fn with_orders(mut walks: Walks, reassignments: u8, unclean_elections: u8) -> Walks {
    walks.protocol.bounds.reassignments = reassignments;
    walks.protocol.bounds.unclean_elections = unclean_elections;
    walks
}

const fn with_continuations(mut walks: Walks) -> Walks {
    walks.protocol.bounds.continuations = 6;
    walks
}

/// Where to walk. Data that is only in page caches does not survive the crash of every replica: that
/// is what `durability=replicated` says, and shows that walks find what is there.
pub const WALKS: &[Walks] = &[
    far(Variant::Specified, 3, 2),
    far(Variant::Specified, 3, 1),
    far(Variant::IneligibleRaisesEpoch, 3, 2),
    far(Variant::NoFetchEpoch, 2, 2),
    far(Variant::PageCacheAck, 1, 2),
    with_orders(far(Variant::IneligibleRaisesEpoch, 3, 2), 4, 0),
    with_orders(far(Variant::Specified, 3, 1), 4, 0),
    with_orders(far(Variant::Specified, 3, 2), 2, 2),
    with_orders(far(Variant::Specified, 3, 1), 2, 2),
    with_continuations(far(Variant::Specified, 3, 2)),
    with_continuations(with_orders(far(Variant::Specified, 3, 2), 2, 2)),
    Walks {
        walks: 300_000,
        breaks: Some(SOMEWHERE),
        ..far(Variant::PageCacheAck, 3, 2)
    },
];
