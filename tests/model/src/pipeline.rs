//! F7: a leader sends entries ahead of a follower's fetches.
//!
//! The leader may send any entry that the follower has not acknowledged, which includes whatever a window allows.

use crate::action::Action;
use crate::check::Protocol;
use crate::node::Node;
use crate::state::{Continuation, State};
use crate::variant::Variant;

impl Protocol {
    pub(crate) fn possible_continuations(&self, state: &State, node: Node, out: &mut Vec<Action>) {
        for (index, sent) in (0..).zip(state.continuations[node]) {
            if sent.is_some() {
                out.push(Action::ReceiveContinuation {
                    follower: node,
                    index,
                });
            }
        }
        let leader = &state.replicas[node];
        if !leader.leads(node) || self.bounds.continuations <= state.spent.continuations {
            return;
        }
        for follower in Node::ALL {
            // Only a follower whose log was compared in this epoch has any progress (T1).
            let Some(progress) = leader.followers[follower] else {
                continue;
            };
            let offsets = progress.acknowledged..leader.log.end();
            out.extend(offsets.map(|offset| Action::Continue {
                leader: node,
                follower,
                offset,
            }));
        }
    }

    pub(crate) fn send_continuation(
        &self,
        state: &mut State,
        node: Node,
        follower: Node,
        offset: u8,
    ) -> Option<()> {
        let leader = &mut state.replicas[node];
        let progress = leader.followers[follower].as_mut()?;
        let in_flight = &mut state.continuations[follower];
        in_flight.rotate_right(1);
        in_flight[0] = Some(Continuation {
            leader_epoch: leader.view.leader_epoch,
            offset,
            entry: *leader.log.entries().get(usize::from(offset))?,
            high_watermark: leader.high_watermark,
            incarnation: progress.incarnation,
            generation: progress.generation,
        });
        state.spent.continuations += 1;
        if self.variant == Variant::SentCountsAsStored {
            progress.acknowledged = offset + 1;
            self.advance(state, node);
        }
        Some(())
    }

    /// None if the follower discards it.
    pub(crate) fn receive_continuation(
        &self,
        state: &mut State,
        follower: Node,
        index: u8,
    ) -> Option<()> {
        let sent = (*state.continuations[follower].get(usize::from(index))?)?;
        let replica = &mut state.replicas[follower];
        let is_addressee = replica.up
            && !replica.leads(follower)
            && replica.incarnation == sent.incarnation
            && replica.view.copies[follower] == sent.generation;
        let is_current = sent.leader_epoch == replica.view.leader_epoch
            || self.variant == Variant::ContinuationOfAnyEpoch;
        let is_next =
            sent.offset == replica.log.end() || self.variant == Variant::ContinuationAtAnyOffset;
        if !(is_addressee && is_current && is_next) {
            return None;
        }
        replica.log.push(sent.entry);
        let reached = sent.high_watermark.min(replica.log.end());
        self.raise_high_watermark(replica, reached.max(replica.high_watermark));
        Some(())
    }
}
