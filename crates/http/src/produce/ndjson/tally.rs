//! Counts which lines of a stream are stored.

use std::collections::BTreeMap;

use pilgrimage_broker::{Fate, Placed};

/// The lines of a batch, counted from 1, and what has become of them.
pub(super) struct Verdict {
    pub(super) lines: Vec<u64>,
    pub(super) fate: Fate,
    pub(super) are_dead_letters: bool,
}

/// The first and the last of consecutive lines.
pub(crate) type LineRange = [u64; 2];

/// What a stream has stored.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The leading lines that are stored.
    pub(super) acknowledged: u64,
    /// Later lines that are stored, because only some partitions took their records.
    pub(super) stored: Vec<LineRange>,
    /// Later lines that may be stored.
    pub(super) unknown: Vec<LineRange>,
    pub(super) dead_letters: u64,
    /// Some record is stored, or may be.
    pub(super) has_effect: bool,
    /// Some record was not stored before this request.
    pub(super) is_new: bool,
    /// The newest record of each partition, since this was last emptied.
    pub(super) newest: BTreeMap<u32, Placed>,
    /// The last of those records.
    pub(super) last: Option<Placed>,
}

impl Tally {
    /// Counts an append of the lines up to `last_line`. None may follow unless all its batches are stored.
    pub(super) fn on_settled(&mut self, verdicts: &[Verdict], last_line: u64) {
        for verdict in verdicts {
            self.has_effect |= verdict.fate != Fate::Refused;
            let Fate::Stored { last, replayed } = verdict.fate else {
                continue;
            };
            self.is_new |= !replayed;
            if verdict.are_dead_letters {
                self.dead_letters += verdict.lines.len() as u64;
            } else if let Some(placed) = last {
                self.newest.insert(placed.partition.0, placed);
                self.last = last;
            }
        }
        if verdicts
            .iter()
            .all(|it| matches!(it.fate, Fate::Stored { .. }))
        {
            self.acknowledged = last_line;
        } else {
            self.on_failure(verdicts);
        }
    }

    fn on_failure(&mut self, verdicts: &[Verdict]) {
        let lines = verdicts
            .iter()
            .flat_map(|verdict| verdict.lines.iter().map(|line| (*line, verdict.fate)));
        let lines = Vec::from_iter(BTreeMap::from_iter(lines));
        let runs =
            lines.chunk_by(|a, b| std::mem::discriminant(&a.1) == std::mem::discriminant(&b.1));
        for (index, run) in runs.enumerate() {
            let (Some((first, fate)), Some((last, _))) = (run.first(), run.last()) else {
                continue;
            };
            match fate {
                Fate::Stored { .. } if index == 0 => self.acknowledged = *last,
                Fate::Stored { .. } => self.stored.push([*first, *last]),
                Fate::Unknown => self.unknown.push([*first, *last]),
                Fate::Refused => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: Fate = Fate::Stored {
        last: None,
        replayed: false,
    };

    fn after(batches: &[(&[u64], Fate)]) -> (u64, Vec<LineRange>, Vec<LineRange>, bool) {
        let verdict = |(lines, fate): &(&[u64], Fate)| Verdict {
            lines: lines.to_vec(),
            fate: *fate,
            are_dead_letters: false,
        };
        let mut tally = Tally::default();
        tally.on_settled(&Vec::from_iter(batches.iter().map(verdict)), 10);
        (
            tally.acknowledged,
            tally.stored,
            tally.unknown,
            tally.has_effect,
        )
    }

    #[test]
    fn every_line_that_is_or_may_be_stored_is_acknowledged_or_listed() {
        assert_eq!(
            after(&[(&[1, 4], STORED), (&[3], STORED)]),
            (10, vec![], vec![], true)
        );
        assert_eq!(
            after(&[(&[2, 3], Fate::Refused)]),
            (0, vec![], vec![], false)
        );
        assert_eq!(
            after(&[(&[2, 3], Fate::Unknown)]),
            (0, vec![], vec![[2, 3]], true)
        );
        let mixed = [
            (&[1, 2, 5, 6, 9][..], STORED),
            (&[3, 7], Fate::Refused),
            (&[4, 8], Fate::Unknown),
        ];
        assert_eq!(
            after(&mixed),
            (2, vec![[5, 6], [9, 9]], vec![[4, 4], [8, 8]], true)
        );
    }
}
