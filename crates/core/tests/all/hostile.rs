//! Commands with values that no client would send, at times that jump. A panic would stop every node, and again at replay.

use std::cmp::Reverse;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tenure_core::*;

use crate::backend::{Backend, Storage};
use crate::commands::{Focus, Generator, Plan};
use crate::search::{Failure, cases, search};

#[test]
fn no_command_makes_the_machine_panic() {
    let storages = [Storage::Log, Storage::Record].into_iter();
    let formats = storages.flat_map(|it| it.formats().into_iter().map(move |format| (it, format)));
    let kinds = formats.flat_map(|(storage, format)| {
        Focus::ALL.map(|focus| (Plan { storage, focus, is_hostile: true }, format))
    });
    let kinds = Vec::from_iter(kinds);
    search(&cases(2 * kinds.len() as u64, &[]), |case, seeds| {
        let (plan, format) = kinds[case as usize % kinds.len()];
        let (mut backend, mut generator) =
            (Backend::new(plan.storage, format), Generator::new(plan));
        let mut log = vec![format!("{plan:?}, format {format}")];
        for seed in seeds {
            let (batch, operations) = generator.draw(&backend.machine, *seed);
            log.push(format!("{operations:?} {batch:?}"));
            let step = catch_unwind(AssertUnwindSafe(|| {
                generator.learn(&backend.apply(&batch, &operations));
                check_stored(&backend, plan.storage, batch.wall);
            }));
            if step.is_err() {
                return Err(Failure { log, finding: "the panic above".into() });
            }
        }
        Ok(())
    });
}

/// The state can be read in every way, and is the same after a restart.
fn check_stored(Backend { machine, stored, .. }: &Backend, storage: Storage, date: WallTime) {
    read_everything(machine);
    check_indexes(machine);
    for (_, job) in machine.jobs(Bound::Unbounded) {
        job.state(date);
        let start = job::Start::new(job.declared.schedule.clone(), Some(*job.done_period()));
        job.next_start(&job::Start { retries: 1, ..start }, date, None);
    }
    match storage {
        Storage::Log => {
            let restored = Machine::restore(stored).expect("a machine reads its own snapshot");
            assert_eq!((&restored.snapshot(), restored.stats()), (stored, machine.stats()));
        }
        Storage::Record => assert_eq!(&machine.clone().close(), stored),
    }
}

/// Compares lists and counts, which come from indexes, with the locks themselves.
fn check_indexes(machine: &Machine) {
    let whole = Page::by_name("", "", usize::MAX);
    let all = machine.locks(&whole);
    let holders = all.iter().flat_map(|lock| &lock.holders);
    let stats = machine.stats();
    assert_eq!(stats.grants, holders.clone().count());
    assert_eq!(stats.oldest_hold, holders.map(|one| one.holder.held_for).max().unwrap_or_default());
    assert_eq!(stats.waited, all.iter().filter(|lock| lock.queue_length > 0).count());
    for session in machine.sessions(None, usize::MAX) {
        assert_eq!(
            (session.grant_count, session.wait_count),
            (session.grants.len(), session.waits.len())
        );
    }
    let prefix = all.last().map_or("", |last| last.name.as_str());
    for sort in [Sort::Name, Sort::Waiters, Sort::HeldFor] {
        for page in [
            Page { sort, ..whole },
            Page { sort, limit: 1, ..whole },
            Page { sort, limit: 2, held: true, ..whole },
            Page { sort, limit: 2, waited: true, ..whole },
            Page { sort, prefix, ..whole },
        ] {
            let mut expected = all.clone();
            expected.retain(|lock| {
                lock.name.as_str().starts_with(page.prefix)
                    && (!page.held || !lock.holders.is_empty())
                    && (!page.waited || lock.queue_length > 0)
            });
            match sort {
                Sort::Name => {}
                Sort::Waiters => expected.sort_by_key(|lock| Reverse(lock.queue_length)),
                Sort::HeldFor => expected.sort_by_key(|lock| Reverse(lock.oldest_hold())),
            }
            expected.truncate(page.limit);
            assert_eq!(machine.locks(&page), expected, "{page:?}");
        }
    }
}

fn read_everything(machine: &Machine) {
    for sort in [Sort::Name, Sort::Waiters, Sort::HeldFor] {
        let page = Page { sort, ..Page::by_name("", "", usize::MAX) };
        for summary in machine.locks(&page) {
            let lock = machine.lock(&summary.name);
            assert!(fits(&lock), "{lock:?}");
            for HolderView { holder, .. } in &lock.holders {
                assert!(machine.check(&lock.name, holder.token).0, "a holder's token is current");
                machine.waits_of_holder(&lock.name, holder.token);
            }
        }
    }
    machine.sessions(None, usize::MAX);
    machine.stats();
    machine.grants();
    machine.keys(machine.wall());
}

/// R1: there is no other holder beside an exclusive one, and the permits in use never exceed the total.
pub(crate) fn fits(lock: &LockView) -> bool {
    let claims: Vec<Claim> = lock.holders.iter().map(|view| view.holder.claim).collect();
    let exclusive = claims.contains(&Claim::Exclusive);
    let weights = claims.iter().map(|claim| match claim {
        Claim::Permits { weight, .. } => weight.get(),
        Claim::Exclusive | Claim::Shared => 0,
    });
    (!exclusive || claims.len() == 1) && weights.map(u64::from).sum::<u64>() <= 1 << 31
}
