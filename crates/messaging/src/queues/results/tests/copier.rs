//! The copier of a node, which outlasts its leadership.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;

use super::ledger::Place;
use super::world::{Sim, World, pause};
use crate::queues::results::copies::{Portion, Schedule};
use crate::queues::results::outbox::Lane;

const COPY_DELAY_MS: u64 = 25;

#[derive(Clone)]
struct Copier {
    sim: Sim,
    node: usize,
    schedule: Rc<RefCell<Schedule<u64>>>,
}

pub(super) fn spawn(sim: &Sim, node: usize) {
    let copier = Copier {
        sim: sim.clone(),
        node,
        schedule: Rc::new(RefCell::new(Schedule::new())),
    };
    sim.spawn(Some(node), async move {
        loop {
            copier.search_if_due();
            pause().await;
        }
    });
}

impl Copier {
    fn search_if_due(&self) {
        let schedule = &mut *self.schedule.borrow_mut();
        let search = self.sim.with(|world| {
            let (signals, now) = (&mut world.signals[self.node], world.time);
            if std::mem::take(&mut signals.hastened) {
                schedule.plan_search(now);
            } else if schedule.is_idle() && (signals.stored || signals.took_over) {
                schedule.plan_search(now + COPY_DELAY_MS);
            }
            // Each search and each copy has a handle of the schedule.
            let rests = schedule.is_idle() && Rc::strong_count(&self.schedule) == 1;
            assert!(
                !rests || world.leader != self.node || world.ledger.outbox.is_empty(),
                "the copier rests while results wait"
            );
            schedule.next_search().filter(|it| *it <= now)?;
            (signals.stored, signals.took_over) = (false, false);
            Some((schedule.begin_search(), world.copy_bytes))
        });
        let Some((search, size)) = search else {
            return;
        };
        let copier = self.clone();
        self.sim.spawn(Some(self.node), async move {
            let (sim, node) = (&copier.sim, Some(copier.node));
            let findings = sim.ask(node, |context| search.run(context, size)).await;
            for (lane, portion) in copier.schedule.borrow_mut().on_searched(findings) {
                sim.spawn(node, copier.clone().copy(lane, portion));
            }
        });
    }

    async fn copy(self, lane: Lane, portion: Portion) {
        let has_failed = self.append_and_remove(&portion).await.is_none();
        if has_failed {
            self.sim.let_pass(100).await;
        } else if portion.is_full {
            self.sim.saw("full portion");
        }
        let (has_more, now) = (portion.is_full || has_failed, self.sim.with(|it| it.time));
        self.schedule.borrow_mut().on_copied(lane, has_more, now);
    }

    async fn append_and_remove(&self, portion: &Portion) -> Option<()> {
        let (sim, epoch) = (&self.sim, self.sim.with(|it| it.epoch));
        for run in portion.appends() {
            let batches = Vec::from_iter(run.iter().map(|it| it.batch.clone()));
            append(sim, (run[0].topic, run[0].partition), batches).await?;
        }
        if sim.fault(15) {
            sim.let_pass(1_000).await;
        }
        sim.ask(Some(self.node), portion.removal()).await?;
        if epoch != sim.with(|it| it.epoch) {
            sim.saw("removed by a former leader's copy");
        }
        Some(())
    }
}

/// An append that fails may have stored some of its batches, or may still store them.
async fn append(sim: &Sim, place: Place, batches: Vec<Bytes>) -> Option<()> {
    sim.let_pass(20).await;
    if sim.with(|it| it.ledger.logs[&place].is_unavailable) {
        sim.saw("unavailable partition");
        return None;
    }
    if sim.fault(10) {
        sim.with(|it| {
            let count = it.rng.index(batches.len() + 1);
            store(it, place, &batches[..count]);
        });
        return None;
    }
    if sim.fault(10) {
        let late = sim.clone();
        sim.spawn(None, async move {
            late.let_pass(1_000).await;
            late.with(|it| store(it, place, &batches));
            late.saw("appended late");
        });
        return None;
    }
    sim.with(|it| store(it, place, &batches));
    Some(())
}

fn store(world: &mut World, place: Place, batches: &[Bytes]) {
    for batch in batches {
        let log = world.ledger.logs.get_mut(&place).unwrap();
        if !log.append(batch, world.coordinator.wall) {
            world.saw("appended again");
        }
    }
    world.ledger.check_log(place);
}
