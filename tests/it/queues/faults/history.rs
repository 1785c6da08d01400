//! What the consumers of a queue saw; and the checker, which says what of it breaks a promise.

use std::collections::BTreeMap;
use std::time::Instant;

use pilgrimage::types::Outcome;

use super::{LOCK, MAX_DELIVERIES};

/// What one consumer saw of a queue.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Seen {
    /// It asked for messages, and got this one.
    Delivered {
        value: String,
        attempt: u32,
        from: Instant,
        to: Instant,
    },
    /// It asked for messages at that time; what it was to get, if anything, got lost.
    Unanswered(Instant),
    /// It said that the message is done; by that time it knew, or had died. Refused: its lock was lost.
    Accepted {
        value: String,
        outcome: Outcome,
        at: Instant,
    },
    /// It gave that delivery of the message back; whether that was heard may be unknown.
    Released { value: String, attempt: u32 },
    /// It gave the message up for good; whether that was heard may be unknown.
    Rejected(String),
}

/// A dead letter.
#[derive(Debug, Clone)]
pub(crate) struct Letter {
    pub(crate) value: String,
    /// How often the message was delivered, as the letter tells.
    pub(crate) attempts: u32,
}

/// What is known of one message.
#[derive(Debug, Default)]
struct Message {
    /// Its deliveries, by their number: from when to when.
    deliveries: Vec<(u32, Instant, Instant)>,
    /// Since when somebody has known that it is done.
    done: Option<Instant>,
    /// Somebody who says that it is done was not answered.
    may_be_done: bool,
    rejected: bool,
    /// The deliveries that were given back.
    released: Vec<u32>,
    letters: Vec<u32>,
}

/// The checker: every broken promise, in words. The values "0", "1", ... up to `sent` were sent.
///
/// In the end each message is done, or dead and in one letter. What is done is not delivered to who asks
/// later. Each delivery has the next number, and no number is left out but by an answer that was lost.
/// Nobody gets what another one has locked (invariant 34), and what nobody rejects dies of its last delivery,
/// not before and not later (36).
pub(crate) fn broken_promises(seen: &[Seen], sent: usize, letters: &[Letter]) -> Vec<String> {
    let known = (0..sent).map(|n| (n.to_string(), Message::default()));
    let mut messages: BTreeMap<String, Message> = known.collect();
    let mut broken = Vec::new();
    let mut unanswered = Vec::new();
    for letter in letters {
        match messages.get_mut(&letter.value) {
            Some(message) => message.letters.push(letter.attempts),
            None => broken.push(format!("nobody sent {}", letter.value)),
        }
    }
    for seen in seen {
        let value = match seen {
            Seen::Unanswered(from) => {
                unanswered.push(*from);
                continue;
            }
            Seen::Delivered { value, .. } | Seen::Accepted { value, .. } => value,
            Seen::Released { value, .. } | Seen::Rejected(value) => value,
        };
        let Some(message) = messages.get_mut(value) else {
            broken.push(format!("nobody sent {value}"));
            continue;
        };
        match seen {
            Seen::Delivered {
                attempt, from, to, ..
            } => message.deliveries.push((*attempt, *from, *to)),
            Seen::Accepted { outcome, at, .. } => match outcome {
                Outcome::Applied => {
                    message.done = Some(message.done.map_or(*at, |done| done.min(*at)));
                }
                Outcome::Unknown => message.may_be_done = true,
                Outcome::Refused => {}
            },
            Seen::Released { attempt, .. } => message.released.push(*attempt),
            Seen::Rejected(_) => message.rejected = true,
            Seen::Unanswered(_) => {}
        }
    }
    for (value, message) in &mut messages {
        message.deliveries.sort_unstable();
        let wrong = message.end().into_iter().chain(message.count(&unanswered));
        broken.extend(wrong.map(|wrong| format!("{value} {wrong}")));
    }
    broken
}

impl Message {
    /// What is wrong with how it ended.
    fn end(&self) -> Option<String> {
        let after = |done| self.deliveries.iter().any(|(_, from, _)| done < *from);
        if self.done.is_some_and(after) {
            return Some("was delivered after it was done".into());
        }
        match (self.done, self.letters.len()) {
            (Some(_), 0) | (None, 1) => None,
            (Some(_), _) => Some("is done and dead".into()),
            (None, 0) if self.rejected => Some("was rejected and did not die".into()),
            (None, 0) if self.may_be_done => None,
            (None, 0) => Some("is neither done nor dead".into()),
            (None, times) => Some(format!("is dead {times} times")),
        }
    }

    /// What is wrong with the numbers of its deliveries. `unanswered` is when those asked whose answers
    /// were lost.
    fn count(&self, unanswered: &[Instant]) -> Vec<String> {
        let mut wrong = Vec::new();
        for pair in self.deliveries.windows(2) {
            let ((one, from, _), (two, _, to)) = (pair[0], pair[1]);
            if one == two {
                wrong.push(format!("was delivered twice as number {one}"));
            } else if to < from {
                wrong.push(format!("was delivered as number {two}, and then as {one}"));
            } else if to < from + LOCK && !self.released.contains(&one) {
                wrong.push(format!("was delivered while number {one} was locked"));
            }
        }
        let lost = |until: &Instant| unanswered.iter().filter(|from| *from < until).count();
        for (before, (attempt, _, to)) in self.deliveries.iter().enumerate() {
            if before + 1 + lost(to) < *attempt as usize {
                wrong.push(format!("was delivered as number {attempt} after {before}"));
            }
        }
        let delivered = self.deliveries.len();
        let last = self.deliveries.last().map_or(0, |(attempt, ..)| *attempt);
        if MAX_DELIVERIES < last {
            wrong.push(format!("was delivered too often: {last} times"));
        }
        for told in &self.letters {
            if !self.rejected && *told != MAX_DELIVERIES {
                wrong.push(format!("died by itself after {told} deliveries"));
            }
            if *told < last || delivered + unanswered.len() < *told as usize {
                wrong.push(format!(
                    "was delivered {delivered} times, and its letter tells of {told}"
                ));
            }
        }
        wrong
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::support::Rng;

    const SENT: usize = 10;

    /// What may happen to a queue that keeps its promises: answers are lost in both directions, locks
    /// end, and who lost them comes back.
    fn good(seed: u64) -> (Vec<Seen>, Vec<Letter>) {
        let mut rng = Rng(seed);
        let start = Instant::now();
        let (mut seen, mut letters) = (Vec::new(), Vec::new());
        for value in (0..SENT).map(|n| n.to_string()) {
            let accepted = |outcome, at| Seen::Accepted {
                value: value.clone(),
                outcome,
                at,
            };
            let mut from = start;
            let mut pause = Duration::ZERO;
            for attempt in 1.. {
                if MAX_DELIVERIES < attempt {
                    let (value, attempts) = (value.clone(), MAX_DELIVERIES);
                    letters.push(Letter { value, attempts });
                    break;
                }
                from += std::mem::replace(&mut pause, LOCK) + Duration::from_millis(10);
                let [to, at] = [3, 6].map(|ms| from + Duration::from_millis(ms));
                if rng.index(5) == 0 {
                    seen.push(Seen::Unanswered(from));
                    continue;
                }
                let value = value.clone();
                seen.push(Seen::Delivered {
                    value: value.clone(),
                    attempt,
                    from,
                    to,
                });
                match rng.index(8) {
                    6 | 7 => {
                        seen.push(Seen::Released { value, attempt });
                        pause = Duration::ZERO;
                    }
                    0 => seen.push(accepted(Outcome::Unknown, at)),
                    1 => seen.push(accepted(Outcome::Refused, at + Duration::from_secs(1))),
                    2 => {
                        seen.push(accepted(Outcome::Unknown, at));
                        break;
                    }
                    3 => {
                        seen.push(Seen::Rejected(value.clone()));
                        letters.push(Letter {
                            value,
                            attempts: attempt,
                        });
                        break;
                    }
                    _ => {
                        seen.push(accepted(Outcome::Applied, at));
                        break;
                    }
                }
            }
        }
        (seen, letters)
    }

    /// A message that is known to be done.
    fn done(seen: &[Seen]) -> Option<String> {
        seen.iter().find_map(|seen| match seen {
            Seen::Accepted {
                value,
                outcome: Outcome::Applied,
                ..
            } => Some(value.clone()),
            _ => None,
        })
    }

    fn delivered(value: String, attempt: u32, from: Instant) -> Seen {
        Seen::Delivered {
            value,
            attempt,
            from,
            to: from,
        }
    }

    type Harm = fn(&mut Vec<Seen>, &mut usize, &mut Vec<Letter>) -> Option<()>;

    /// How to harm a good history, if there is something to harm, and the words that tell of it.
    const HARMS: &[(&str, Harm)] = &[
        ("after it was done", |seen, _, _| {
            let late = Instant::now() + Duration::from_secs(60);
            let again = delivered(done(seen)?, 99, late);
            seen.push(again);
            Some(())
        }),
        ("neither done nor dead", |_, sent, _| {
            *sent += 1;
            Some(())
        }),
        ("is done and dead", |seen, _, letters| {
            letters.push(Letter {
                value: done(seen)?,
                attempts: 1,
            });
            Some(())
        }),
        ("is dead 2 times", |_, _, letters| {
            letters.push(letters.first()?.clone());
            Some(())
        }),
        ("rejected and did not die", |seen, _, letters| {
            let is_rejected =
                |letter: &Letter| seen.contains(&Seen::Rejected(letter.value.clone()));
            letters.remove(letters.iter().position(is_rejected)?);
            Some(())
        }),
        ("died by itself after", |seen, _, letters| {
            let early = letters.iter().find(|at| at.attempts < MAX_DELIVERIES)?;
            seen.retain(|seen| *seen != Seen::Rejected(early.value.clone()));
            Some(())
        }),
        ("too often", |seen, _, _| {
            seen.push(delivered("0".into(), MAX_DELIVERIES + 1, Instant::now()));
            Some(())
        }),
        ("was locked", |seen, _, _| {
            let is_followed = |one: &Seen, next: &Seen| matches!((one, next), (Seen::Released { value, .. }, Seen::Delivered { value: of, .. }) if of == value);
            seen.remove(
                seen.windows(2)
                    .position(|two| is_followed(&two[0], &two[1]))?,
            );
            Some(())
        }),
        ("nobody sent", |_, sent, _| {
            *sent -= 1;
            Some(())
        }),
        ("was delivered twice as number", |seen, _, _| {
            let again = seen
                .iter()
                .find(|seen| matches!(seen, Seen::Delivered { .. }));
            seen.push(again?.clone());
            Some(())
        }),
        ("and then as", |seen, _, _| {
            let second = seen.iter_mut().find_map(|seen| match seen {
                Seen::Delivered {
                    value,
                    attempt: 2,
                    from,
                    to,
                } => Some((value.clone(), from, to)),
                _ => None,
            });
            let (value, from, to) = second?;
            let before = *from - 2 * LOCK;
            (*from, *to) = (before, before);
            let is_first = |seen: &Seen| matches!(seen, Seen::Delivered { value: of, attempt: 1, .. } if *of == value);
            seen.iter().any(is_first).then_some(())
        }),
        ("was delivered as number 999 after", |seen, _, _| {
            seen.push(delivered("0".into(), 999, Instant::now()));
            Some(())
        }),
        ("and its letter tells of", |_, _, letters| {
            letters.first_mut()?.attempts = 0;
            Some(())
        }),
    ];

    #[test]
    fn the_checker_is_content_with_a_thousand_good_queues_and_finds_what_is_wrong_with_each_harmed_one()
     {
        let mut harmed = BTreeMap::<&str, usize>::new();
        for seed in 0..1_000 {
            let (seen, letters) = good(seed);
            assert_eq!(
                broken_promises(&seen, SENT, &letters),
                [""; 0],
                "seed {seed}"
            );
            for (words, harm) in HARMS {
                let (mut seen, mut sent, mut letters) = (seen.clone(), SENT, letters.clone());
                if harm(&mut seen, &mut sent, &mut letters).is_some() {
                    *harmed.entry(words).or_default() += 1;
                    let broken = broken_promises(&seen, sent, &letters);
                    let found = broken.iter().any(|broken| broken.contains(words));
                    assert!(found, "seed {seed}: {words} was not seen in {broken:?}");
                }
            }
        }
        assert_eq!(harmed.len(), HARMS.len());
        assert!(harmed.values().all(|times| 500 < *times), "{harmed:?}");
    }
}
