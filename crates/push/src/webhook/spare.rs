//! Spare connections for the first requests of subscriptions whose lane is full.
//!
//! When many paths of a host start to hang, nothing tells them from a path that works until each has been tried, and
//! there may be more of them than connections. But they become due together. So the requests to one origin that begin
//! to wait within a second form a *crowd*, which gets one spare connection at a time, and leaves the rest to later ones.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::capacity::EXHAUSTED;
use super::standing::Lane;
use super::target::Target;
use pilgrimage_messaging::budget::{Budget, Holder, Share};

/// How long a crowd takes new members.
const WINDOW: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Crowd {
    began: Instant,
    /// Those of its first member.
    topics: u64,
    turn: Arc<Semaphore>,
}

/// The crowds that take new members, by owner, origin and lane.
struct Forming {
    since: Instant,
    crowds: BTreeMap<(Holder, usize), Crowd>,
}

/// What a request holds of the spare connections.
#[derive(Default)]
pub(super) struct Spared {
    _shares: [Share; 2],
    _turn: Option<OwnedSemaphorePermit>,
}

pub(super) struct Spare {
    all: Budget,
    /// For requests that pass their crowd, and for endpoints that are not prompt.
    half: Budget,
    forming: Mutex<Option<Forming>>,
}

impl Spare {
    /// `size` has the unit of the lanes.
    pub(super) fn new(size: usize) -> Self {
        Self {
            all: Budget::counted(size, EXHAUSTED),
            half: Budget::counted(size.div_ceil(2), EXHAUSTED),
            forming: Mutex::default(),
        }
    }

    fn crowd(&self, target: &Target, lane: Lane, now: Instant) -> Crowd {
        let mut forming = self.forming.lock().unwrap_or_else(PoisonError::into_inner);
        forming.take_if(|it| it.since + WINDOW <= now);
        let forming = forming.get_or_insert_with(|| Forming {
            since: now,
            crowds: BTreeMap::new(),
        });
        let key = (target.by_origin.clone(), lane as usize);
        let crowd = forming.crowds.entry(key).or_insert_with(|| Crowd {
            began: now,
            topics: target.topics,
            turn: Arc::new(Semaphore::new(1)),
        });
        crowd.clone()
    }

    /// Waits for a spare connection. Further requests, and those to endpoints that hang, get none. Safe to cancel.
    pub(super) async fn take(
        &self,
        target: &Target,
        lane: Lane,
        weight: usize,
        now: Instant,
    ) -> Option<Spared> {
        if !lane.is_first() {
            return None;
        }
        let [all, half] = [&self.all, &self.half].map(|it| it.of(&target.by_origin));
        let crowd = self.crowd(target, lane, now);
        // Either suggests that it is in this crowd by chance.
        let differs = crowd.topics != target.topics || target.has_responded_since(crowd.began);
        let passing = differs.then(|| half.try_take(weight).ok()).flatten();
        let (half, _turn) = match passing {
            Some(share) => (share, None),
            None => {
                let turn = crowd.turn.acquire_owned().await.ok()?;
                match lane.is_prompt() {
                    true => (Share::default(), Some(turn)),
                    false => (half.take(weight).await, Some(turn)),
                }
            }
        };
        let _shares = [all.take(weight).await, half];
        Some(Spared { _shares, _turn })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use hyper::HeaderMap;

    use super::*;

    fn target(topic: u32) -> Target {
        let url = "http://example.com/".parse().unwrap();
        Target::new(url, HeaderMap::new(), Holder::default(), "s").reading(&topic)
    }

    fn take(spare: &Spare, target: &Target, lane: Lane, now: Instant) -> Option<Spared> {
        spare.take(target, lane, 1, now).now_or_never().flatten()
    }

    #[test]
    fn a_crowd_of_any_size_leaves_connections_to_those_that_differ_or_come_later() {
        let (spare, now) = (Spare::new(16), Instant::now());
        let prompt = |target: &Target, now| take(&spare, target, Lane::PromptFirst, now);
        let crowd = Vec::from_iter((0..500).filter_map(|_| prompt(&target(0), now)));
        assert_eq!(crowd.len(), 1);
        let responsive = target(0);
        responsive.on_response(now + WINDOW / 2);
        assert!(prompt(&responsive, now + WINDOW / 2).is_some());
        let others = Vec::from_iter((1..500).filter_map(|it| prompt(&target(it), now)));
        assert_eq!(others.len(), 7);
        // Its crowd moves on when a request ends.
        assert!((0..3).all(|_| prompt(&target(0), now + WINDOW).is_some()));
    }

    #[test]
    fn endpoints_that_are_not_prompt_get_half_and_further_requests_nothing() {
        let (spare, now) = (Spare::new(16), Instant::now());
        for lane in [Lane::PromptFurther, Lane::Common, Lane::Hanging] {
            assert!(take(&spare, &target(0), lane, now).is_none());
        }
        let untried = |it| take(&spare, &target(0), Lane::UntriedFirst, now + WINDOW * it);
        let held = Vec::from_iter((0..20).filter_map(untried));
        assert_eq!(held.len(), 7);
        assert!(take(&spare, &target(0), Lane::PromptFirst, now).is_some());
    }
}
