//! Decides from which partition the next batch of one key comes.
//!
//! All of its state can be found again from the reader's offsets, so a position needs nothing else.

/// The place of a batch in its key's history: a time in milliseconds, and how often the key had moved by then.
pub(super) type Stamp = (i64, usize);

/// The partitions that a key's hash has chosen as its topic grew.
#[derive(Default)]
pub(super) struct Moves {
    /// Each partition, and since when it was chosen. The oldest comes first.
    pub(super) homes: Vec<(usize, i64)>,
    /// By how much the clocks of the partitions may differ.
    pub(super) skew: u64,
}

impl Moves {
    /// Near a move, the order of growth counts for more than the clocks. A rewritten batch may have the append time of a
    /// later one that it was merged with, or none, so it comes with its record's `timestamp`.
    pub(super) fn stamp(&self, partition: usize, appended: i64, timestamp: Option<i64>) -> Stamp {
        let time = match timestamp {
            Some(own) if appended == 0 => own,
            Some(own) => {
                // A backdated record still comes after the move that brought its key here.
                let first_stay = self.homes.iter().find(|home| home.0 == partition);
                let since = first_stay
                    .map(|home| home.1)
                    .filter(|since| since.saturating_sub_unsigned(self.skew) <= appended);
                own.max(since.unwrap_or(own)).min(appended)
            }
            None => appended,
        };
        let homes = self.homes.iter().enumerate();
        let stays = homes
            .filter(|(_, home)| home.0 == partition)
            .map(|(moves, home)| {
                let until = self.homes.get(moves + 1).map_or(i64::MAX, |next| next.1);
                (time.min(until).max(home.1), moves)
            });
        let Some((nearest, moves)) = stays.min_by_key(|it| it.0.abs_diff(time)) else {
            return (time, 0);
        };
        match nearest.abs_diff(time) <= self.skew {
            true => (nearest, moves),
            false => (time, moves),
        }
    }
}

/// What follows the reader's position in a partition.
#[derive(Clone, Copy, Default)]
enum Head {
    #[default]
    Unknown,
    Batch(Stamp),
    /// Nothing did at this tick.
    End(u64),
}

#[derive(Clone, Copy, Default)]
struct Lane {
    head: Head,
    /// The records below this offset existed at the tick `seen_at`.
    seen_to: u64,
    seen_at: u64,
}

/// What the reader does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// It finds out what comes next in these lanes.
    Look(Vec<usize>),
    /// It takes the next batch of this lane.
    Take(usize),
    CaughtUp,
}

/// A merge of lanes, one for each partition that is read.
#[derive(Default)]
pub(super) struct Merge {
    lanes: Vec<Lane>,
    tick: u64,
    last_taken: Option<usize>,
}

impl Merge {
    pub(super) fn grow(&mut self, lanes: usize) {
        self.lanes.resize(lanes, Lane::default());
    }

    /// The lanes whose next batch is known.
    pub(super) fn heads(&self) -> impl Iterator<Item = (Stamp, usize)> {
        let lanes = self.lanes.iter().enumerate();
        lanes.filter_map(|(index, lane)| match lane.head {
            Head::Batch(stamp) => Some((stamp, index)),
            _ => None,
        })
    }

    pub(super) fn plan(&self) -> Plan {
        let first = self.heads().min().map(|(_, lane)| lane);
        let seen_at = first.map_or(0, |lane| self.lanes[lane].seen_at);
        let unsure = (0..self.lanes.len()).filter(|lane| match self.lanes[*lane].head {
            Head::Unknown => true,
            Head::Batch(_) => false,
            // An earlier record may have come between the two looks.
            Head::End(at) => at < seen_at,
        });
        match Vec::from_iter(unsure) {
            unsure if unsure.is_empty() => first.map_or(Plan::CaughtUp, Plan::Take),
            unsure => Plan::Look(unsure),
        }
    }

    /// Whether the key has appeared in another lane than the one of its last batch.
    pub(super) fn changes_lane(&self) -> bool {
        self.last_taken
            .is_some_and(|last| self.heads().any(|(_, lane)| lane != last))
    }

    /// The lane's next record has this `offset`, in a log that has reached `end`.
    pub(super) fn on_batch(&mut self, lane: usize, stamp: Stamp, offset: u64, end: u64) {
        let lane = &mut self.lanes[lane];
        lane.head = Head::Batch(stamp);
        if lane.seen_to <= offset {
            self.tick += 1;
            (lane.seen_to, lane.seen_at) = (end.max(offset + 1), self.tick);
        }
    }

    pub(super) fn on_end(&mut self, lane: usize) {
        self.lanes[lane].head = Head::End(self.tick);
    }

    pub(super) fn on_taken(&mut self, lane: usize) {
        self.last_taken = Some(lane);
        self.forget(lane);
    }

    pub(super) fn forget(&mut self, lane: usize) {
        self.lanes[lane].head = Head::Unknown;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_settles_ties_skewed_clocks_and_merged_batches() {
        let homes = vec![(1, i64::MIN), (0, 1000), (1, 2000)];
        let moves = Moves { homes, skew: 25 };
        let written = [
            (1, 0, Some(500)),
            (2, 600, None),
            (1, 1400, Some(900)),
            (1, 2500, Some(950)),
            (1, 1010, None),
            (0, 990, None),
            (0, 1100, Some(5)),
            (1, 1200, None),
            (0, 2020, None),
            (1, 1990, None),
            (0, 2100, None),
            (1, 2500, Some(2200)),
            (2, 2400, Some(2300)),
        ];
        let stamps = written.map(|(lane, time, own)| (moves.stamp(lane, time, own), lane));
        assert!(stamps.is_sorted(), "{stamps:?}");
    }

    #[test]
    fn no_order_of_writes_looks_and_reconnects_changes_a_history() {
        for seed in 0..300_u64 {
            let mut state = seed;
            let mut pick = |below: usize| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                (state >> 33) as usize % below
            };
            let (mut logs, mut at) = (vec![Vec::<i64>::new()], [0_usize; 6]);
            let (mut merge, mut written, mut read) = (Merge::default(), 0, Vec::new());
            let write_share = 2 + pick(15);
            for round in 0..2000 {
                merge.grow(logs.len());
                let event = if round < 400 { pick(40) } else { 40 };
                match (event, merge.plan()) {
                    (0, _) if logs.len() < at.len() => logs.push(Vec::new()),
                    (1, _) => merge = Merge::default(),
                    _ if event <= write_share => {
                        let lane = pick(logs.len());
                        logs[lane].push(written);
                        written += 1;
                    }
                    (_, Plan::Look(lanes)) => {
                        let lane = lanes[pick(lanes.len())];
                        let (offset, end) = (at[lane] as u64, logs[lane].len() as u64);
                        match logs[lane].get(at[lane]) {
                            Some(time) => merge.on_batch(lane, (*time, 0), offset, end),
                            None => merge.on_end(lane),
                        }
                    }
                    (_, Plan::Take(lane)) => {
                        read.push(logs[lane][at[lane]]);
                        at[lane] += 1;
                        merge.on_taken(lane);
                    }
                    (_, Plan::CaughtUp) => (0..logs.len()).for_each(|lane| merge.forget(lane)),
                }
            }
            assert_eq!(read, Vec::from_iter(0..written), "seed {seed}");
        }
    }
}
