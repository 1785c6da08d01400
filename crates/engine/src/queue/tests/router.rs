//! A simple model of the router, which compares records with a subscription's filter.

use super::*;
use crate::queue::keys::salt::hint_of;

#[derive(Default)]
pub(super) struct Router {
    /// Where each partition is compared next, with the hints that are known there.
    pub(super) lanes: BTreeMap<Partition, Restart>,
}

impl Router {
    pub(super) fn restart(&mut self, demand: &Demand) {
        let restarts = demand.restarts.iter();
        self.lanes
            .extend(restarts.map(|it| (it.at.partition, it.clone())));
    }

    /// Compares the records. Unless it `takes` them, it only says how far they are clear.
    pub(super) fn compare(
        &mut self,
        logs: &[Log],
        takes: bool,
        is_match: impl Fn(Partition, u64) -> bool,
    ) -> Vec<Stretch> {
        let stretches = self.lanes.iter_mut().map(|(partition, lane)| {
            let log = &logs[partition.0 as usize];
            let (start, mut hints) = (lane.at.offset.0, lane.keys.clone());
            let (mut matches, mut replacing) = (Vec::new(), Vec::new());
            for (offset, record) in log.messages.range(start..) {
                let hint = record.key.map(hint_of);
                if is_match(*partition, *offset) {
                    hints.iter_mut().for_each(|hints| hints.extend(hint));
                    matches.push(*offset..offset + 1);
                } else if hint.is_some_and(|it| hints.as_ref().is_none_or(|all| all.contains(&it)))
                {
                    replacing.push(*offset..offset + 1);
                }
            }
            let mut clear_to = log.end;
            if takes {
                (lane.at.offset, lane.keys) = (Offset(log.end), hints);
            } else {
                let reported = matches.drain(..).chain(replacing.drain(..));
                clear_to = reported.map(|it| it.start).fold(clear_to, u64::min);
            }
            Stretch {
                topic: TOPIC,
                partition: *partition,
                round: lane.round,
                offsets: start..lane.at.offset.0,
                matches,
                replacing,
                clear_to: Some(clear_to),
            }
        });
        stretches.collect()
    }
}
