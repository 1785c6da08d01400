//! What comes in: messages, and what the metadata says the task is to do.

use super::*;
use crate::partition::{Ready, Upstream};
use pilgrimage_core::replication::restore::awaits_election;
use pilgrimage_core::tuning;

impl Task {
    /// Takes one message in: at once what needs no log, for later what does.
    pub(super) fn take(&mut self, message: Message) {
        match message {
            Message::Append {
                request,
                condition_key,
                unmasked,
                retries_in_order,
                acks,
                reply,
                room,
            } => self.admit(Waiting {
                request,
                condition_key,
                unmasked,
                acks,
                reply,
                room,
                early_until: None,
                retries_in_order,
                resumes: false,
                refused: None,
            }),
            Message::GiveUpEarly => self.give_up(),
            Message::Assume(assignment) => self.assume(assignment),
            Message::HoldOut(nodes) => {
                if let Role::Lead(lead) = &mut self.role {
                    lead.core.hold_out(&nodes);
                }
                self.held_out = Some(nodes);
            }
            Message::Upstream(Upstream { leader, requests }) => {
                self.upstreams.entry(leader).or_default().push(requests);
                self.way_changed(leader);
            }
            Message::UpstreamLost(Upstream { leader, requests }) => {
                let ways = self.upstreams.entry(leader).or_default();
                let before = ways.len();
                ways.retain(|way| !way.same_channel(&requests));
                if ways.len() < before {
                    self.way_changed(leader);
                }
            }
            Message::Fetch {
                fetch,
                wants,
                session,
            } => {
                let (own, now_ms) = (self.own(), self.now_ms());
                let Some(own) = own else { return };
                match &mut self.role {
                    Role::Lead(lead) if self.epochs_known => {
                        lead.fetched(fetch, wants, session, &own, &self.epochs, now_ms)
                    }
                    // The first follower of a log that was alone: it asks again in a moment.
                    Role::Lead(_) if wants => {
                        let _ = session.send(Ready {
                            from: own,
                            fetch,
                            answer: FetchAnswer::UnknownEpoch,
                            in_sync: true,
                        });
                    }
                    Role::Lead(_) => {}
                    Role::None | Role::Follow(_) if wants => {
                        let _ = session.send(Ready {
                            from: own,
                            fetch,
                            answer: FetchAnswer::NotLeader,
                            in_sync: true,
                        });
                    }
                    Role::None | Role::Follow(_) => {}
                }
            }
            Message::Continue {
                continuation,
                session,
            } => {
                let Some(own) = self.own() else { return };
                match &mut self.role {
                    Role::Lead(lead) => lead.continued(continuation, session, &own),
                    Role::None | Role::Follow(_) => {
                        let _ = session.send(Ready {
                            from: own,
                            fetch: continuation,
                            answer: FetchAnswer::NotLeader,
                            in_sync: true,
                        });
                    }
                }
            }
            Message::Copied(heard) => {
                if !heard.batches.batches.is_empty() {
                    self.shared.slow.received();
                }
                if let Role::Follow(follow) = &mut self.role {
                    follow.heard(heard);
                }
            }
            Message::AlterAnswered { attempt, answer } => {
                if let Role::Lead(lead) = &mut self.role {
                    lead.with(|core, effects| core.alter_answered(attempt, answer, effects));
                }
            }
            Message::Replicas(reply) => {
                let progress = match &self.role {
                    Role::Lead(lead) => {
                        let own = lead.core.record().leader.unwrap_or_default();
                        lead.replicas(own)
                    }
                    Role::None | Role::Follow(_) => Vec::new(),
                };
                let _ = reply.send(progress);
            }
            Message::CopiedSoFar(reply) => {
                let log = match &self.role {
                    Role::Follow(follow) => Some(follow.core.log()),
                    Role::None | Role::Lead(_) => None,
                };
                let _ = reply.send(log);
            }
            Message::EpochBefore(at, reply) => drop(reply.send(self.epochs.epoch_before(at))),
            Message::IsDrained(reply) => {
                let is_committing = matches!(&self.role, Role::Lead(lead) if lead.is_committing());
                let _ = reply.send(!is_committing);
            }
            Message::TrimmedOn(before, reply) => {
                if let Role::Lead(lead) = &self.role {
                    let _ = reply.send(lead.core.trimmed_on(before));
                }
            }
            Message::Shown => self.announce(),
            Message::Close { reply } => self.ending = Some(End::Close(reply)),
            Message::Destroy { reply } => self.ending = Some(End::Destroy(reply)),
            // One that waits does for all.
            Message::Maintain { .. }
                if self
                    .upkeep
                    .iter()
                    .any(|waits| matches!(waits, Message::Maintain { .. })) => {}
            upkeep => self.upkeep.push_back(upkeep),
        }
    }

    fn way_changed(&mut self, to: NodeId) {
        let own = self.own();
        if let Role::Follow(follow) = &mut self.role {
            follow.way_changed(to);
            let goes_on = own.iter().filter(|_| self.resign_at.is_none());
            goes_on.for_each(|own| follow.ask(own, &self.epochs, &self.upstreams));
        }
    }

    /// A1: what cannot be appended is refused before it touches the log.
    fn admit(&mut self, mut waiting: Waiting) {
        self.sought.pass(&mut waiting, &self.shared.name);
        waiting.resumes = self.resumes(&waiting);
        let partition = || self.shared.name.clone();
        let refused = match &self.role {
            Role::None | Role::Follow(_) => Some(AppendError::NotLeader {
                partition: partition(),
            }),
            Role::Lead(lead) => match waiting.acks {
                // H4: the end that an earlier leader promised is not known yet.
                _ if waiting.request.expected.is_some() && !lead.core.caught_up() => {
                    Some(AppendError::NotLeader {
                        partition: partition(),
                    })
                }
                Acks::All
                    if !lead.core.can_append_acks_all()
                        && !lead.core.expects_enough_replicas(self.now_ms()) =>
                {
                    let record = lead.core.record();
                    Some(AppendError::NotEnoughReplicas {
                        partition: partition(),
                        in_sync: record.isr.len(),
                        min: lead.core.min_insync(),
                    })
                }
                _ => None,
            },
        };
        match refused {
            // To call it refused that was appended at the first try would have it sent as something new.
            Some(error @ AppendError::NotEnoughReplicas { .. }) if waiting.is_marked() => {
                waiting.refused = Some(error);
                self.appends.push_back(waiting);
            }
            Some(error) => {
                let _ = waiting.reply.send(Err(error));
            }
            None => {
                self.pace.admitted(&waiting);
                self.appends.push_back(waiting);
            }
        }
    }

    fn assume(&mut self, assignment: Box<Assignment>) {
        let before = std::mem::replace(&mut self.durability, assignment.view.durability);
        // From now on what is acknowledged is on the disk, and what was before must be, too.
        self.must_sync |= before != Durability::Fsync && self.durability == Durability::Fsync;
        if let Role::Lead(lead) = &mut self.role {
            let mut goes_on = false;
            let view = assignment.view.clone();
            lead.with(|core, effects| goes_on = core.view_changed(view, effects));
            if goes_on {
                return;
            }
            self.depose();
        }
        self.assignment = Some(assignment);
    }

    pub(super) fn depose(&mut self) {
        if let Role::Lead(lead) = std::mem::replace(&mut self.role, Role::None) {
            lead.depose(&self.shared);
        }
        self.caught_up = false;
        self.seen.send_if_modified(|seen| {
            seen.caught_up = false;
            std::mem::take(&mut seen.leads)
        });
        for waiting in std::mem::take(&mut self.appends) {
            let _ = waiting.reply.send(Err(AppendError::NotLeader {
                partition: self.shared.name.clone(),
            }));
        }
    }

    /// C4: the start that a replica must apply before it takes up its leadership, because it missed a trim.
    pub(super) fn missed_start(&self, log: &PartitionLog) -> Option<Offset> {
        let assignment = self.assignment.as_ref()?;
        let start = self.shared.committed_start();
        let leads = assignment.view.record.leader == Some(assignment.node);
        (leads && log.log_start() < start).then_some(start)
    }

    /// Takes up what the metadata says. The log is at hand.
    pub(super) fn take_up(&mut self, log: &mut PartitionLog) {
        let (reign, stale) = match &self.role {
            Role::Lead(lead) => (Some(lead.epoch()), !self.epochs_known && !lead.is_alone()),
            Role::Follow(_) => (None, !self.epochs_known),
            Role::None => (None, false),
        };
        let followed = self.assignment.as_ref();
        let needs_epochs = followed.is_some_and(|assignment| {
            let record = &assignment.view.record;
            1 < record.replicas.len() || awaits_election(record)
        });
        if stale || needs_epochs {
            self.epochs = match epochs(log) {
                Ok(epochs) => epochs,
                Err(error) => return self.offline(&chain(&error)),
            };
            self.epochs_known = true;
            if let Some(reign) = reign {
                self.epochs.assign(reign, log.log_end());
            }
        }
        let Some(assignment) = self.assignment.take() else {
            return;
        };
        let Assignment {
            node,
            incarnation,
            view,
        } = *assignment;
        let position = LogPosition {
            log_end: log.log_end(),
            durable_end: log.durable_end(),
            high_watermark: self.shared.reader.high_watermark(),
        };
        self.must_sync = position.durable_end < position.log_end;
        let record = view.record.clone();
        let leads = record.leader == Some(node);
        match std::mem::replace(&mut self.role, Role::None) {
            Role::Follow(mut follow) if !leads => {
                let reign = follow.core.record().leader_epoch;
                follow.core.view_changed(record.clone());
                if follow.core.record().leader_epoch != reign {
                    follow.reign_changed();
                }
                self.role = Role::Follow(follow);
            }
            Role::Follow(_) | Role::None | Role::Lead(_) => {}
        }
        if leads {
            // From here on the log's records are this reign's, also those that are not synced yet.
            self.epochs.assign(record.leader_epoch, position.log_end);
            let mut timing = Timing::default();
            timing.lag_max_ms = tuning::deadline_ms(timing.lag_max_ms);
            let now_ms = self.now_ms();
            let mut lead = Lead::new(Leader::new(
                node,
                incarnation,
                view,
                position,
                timing,
                now_ms,
            ));
            if let Some(nodes) = &self.held_out {
                lead.core.hold_out(nodes);
            }
            lead.with(|core, effects| core.synced(position.durable_end, effects));
            self.role = Role::Lead(Box::new(lead));
        } else if matches!(self.role, Role::None) {
            let core = Follower::new(node, incarnation, record.clone(), position);
            self.role = Role::Follow(Box::new(Follow::new(core)));
            self.shared.slow.began_to_follow();
        }
        self.caught_up = false;
        self.seen.send_replace(Seen {
            leads,
            caught_up: false,
            leader: record.leader,
            epoch: record.leader_epoch,
        });
        if let Some(reached) = self.settle() {
            self.publish(reached);
        }
    }
}

/// Where epochs begin in a log.
fn epochs(log: &mut PartitionLog) -> Result<EpochCache, StorageError> {
    let mut epochs = EpochCache::new();
    for (epoch, start) in log.epochs()? {
        epochs.assign(*epoch, *start);
    }
    Ok(epochs)
}
