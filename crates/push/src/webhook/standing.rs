//! How long an endpoint is likely to keep a connection, judged by its recent requests. Pure.
//!
//! A request in flight is never cancelled for another, because the endpoint may be working on it. So endpoints that keep
//! their connections are confined to lanes of their own before they get one.

use std::collections::VecDeque;
use std::time::Duration;

/// A request that takes longer is slow.
const PROMPT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It is up, and responds quickly.
    Prompt,
    /// It is slow, or fails quickly.
    Doubtful,
    /// No request to it has ended yet.
    #[default]
    Untried,
    /// It fails slowly.
    Hanging,
}

/// A part of the node's connections. A subscription's *first* request is the only one that it has in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    PromptFirst,
    PromptFurther,
    DoubtfulFirst,
    /// Apart from the doubtful ones, so that one slow response does not put an endpoint behind a crowd that hangs.
    UntriedFirst,
    /// For the further requests of doubtful and untried endpoints, and for those that find the lanes above full.
    Common,
    Hanging,
}

impl Lane {
    pub(super) const ALL: [Self; 6] = [
        Self::PromptFirst,
        Self::PromptFurther,
        Self::DoubtfulFirst,
        Self::UntriedFirst,
        Self::Common,
        Self::Hanging,
    ];

    /// Its part of `whole`.
    pub(super) fn part_of(self, whole: usize) -> usize {
        let sixteenths = match self {
            Self::PromptFirst | Self::PromptFurther | Self::UntriedFirst | Self::Common => 3,
            Self::DoubtfulFirst | Self::Hanging => 2,
        };
        whole / 16 * sixteenths
    }

    pub(super) fn is_first(self) -> bool {
        matches!(
            self,
            Self::PromptFirst | Self::DoubtfulFirst | Self::UntriedFirst
        )
    }

    pub(super) fn is_prompt(self) -> bool {
        matches!(self, Self::PromptFirst | Self::PromptFurther)
    }
}

/// The requests of one subscription. Times are durations since its runner started.
#[derive(Debug, Default)]
pub(crate) struct Conduct {
    /// What the request that ended last has shown.
    last: Standing,
    /// When those in flight started, oldest first.
    in_flight: VecDeque<Duration>,
}

impl Conduct {
    pub(crate) fn start(&mut self, now: Duration) {
        self.in_flight.push_back(now);
    }

    /// Forgets a request that has shown nothing about the endpoint.
    pub(crate) fn cancel(&mut self, started: Duration) {
        if let Ok(index) = self.in_flight.binary_search(&started) {
            self.in_flight.remove(index);
        }
    }

    /// `is_up` says whether the endpoint has responded, and does not count as down.
    pub(crate) fn finish(&mut self, started: Duration, took: Duration, is_up: bool) {
        self.cancel(started);
        self.last = match (took < PROMPT, is_up) {
            (true, true) => Standing::Prompt,
            (false, false) => Standing::Hanging,
            _ => Standing::Doubtful,
        };
    }

    pub(crate) fn standing(&self, now: Duration) -> Standing {
        let oldest = self.in_flight.front();
        match self.last {
            Standing::Prompt if oldest.is_some_and(|at| *at + PROMPT <= now) => Standing::Doubtful,
            last => last,
        }
    }

    /// The lane of the next request.
    pub(crate) fn lane(&self, now: Duration) -> Lane {
        match (self.standing(now), self.in_flight.is_empty()) {
            (Standing::Prompt, true) => Lane::PromptFirst,
            (Standing::Prompt, false) => Lane::PromptFurther,
            (Standing::Doubtful, true) => Lane::DoubtfulFirst,
            (Standing::Untried, true) => Lane::UntriedFirst,
            (Standing::Doubtful | Standing::Untried, false) => Lane::Common,
            (Standing::Hanging, _) => Lane::Hanging,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_in_a_prompt_lane_only_while_it_responds_quickly() {
        let (mut conduct, at) = (Conduct::default(), Duration::from_millis);
        assert_eq!(conduct.lane(at(0)), Lane::UntriedFirst);
        conduct.start(at(0));
        assert_eq!(conduct.lane(at(0)), Lane::Common);
        conduct.finish(at(0), at(5), true);
        assert_eq!(conduct.lane(at(60_000)), Lane::PromptFirst);
        conduct.start(at(60_000));
        assert_eq!(conduct.lane(at(60_999)), Lane::PromptFurther);
        assert_eq!(conduct.lane(at(61_000)), Lane::Common);
        conduct.finish(at(60_000), at(30_000), false);
        assert_eq!(conduct.lane(at(90_000)), Lane::Hanging);
        for (took, is_up) in [(5, false), (5_000, true)] {
            conduct.start(at(90_000));
            conduct.finish(at(90_000), at(took), is_up);
            assert_eq!(conduct.lane(at(99_000)), Lane::DoubtfulFirst);
        }
    }

    #[test]
    fn the_lanes_are_all_connections_and_each_has_its_index() {
        let parts = Lane::ALL.map(|lane| lane.part_of(1600));
        assert_eq!(parts.iter().sum::<usize>(), 1600);
        assert_eq!(Lane::ALL.map(|lane| lane as usize), [0, 1, 2, 3, 4, 5]);
    }
}
