//! Remembers the roots of wait chains. When a wait ends, its chain is gone: the last holder was often only a victim.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_api::{ChainStep, Incident, IncidentRoot, LinkName, StepState, WaitChain};
use tenure_core::{LockName, Token, WallTime};

/// The shortest time between two samples of a lock.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// An older sample tells nothing about the end of a grant.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(10);
/// A root must explain one in this many parts of a wait. A queue of many short grants has none.
const WAIT_PARTS_MAX: u32 = 3;
const LOCKS_MAX: usize = 1_000;
const PERIODS_MAX: usize = 16;

/// A time in which all samples of a lock had the same root.
#[derive(Debug)]
struct RootPeriod {
    from: WallTime,
    to: WallTime,
    /// The holder of the sampled lock with which the chain began.
    holder: Token,
    root: IncidentRoot,
    /// The longest queue of the sampled lock.
    waiters: usize,
}

#[derive(Debug, Default)]
struct LockSamples {
    last_at: WallTime,
    /// Oldest first.
    periods: Vec<RootPeriod>,
}

#[derive(Debug, Default)]
pub(super) struct RootHistory(BTreeMap<LockName, LockSamples>);

impl RootHistory {
    pub(super) fn add(
        &mut self,
        name: &LockName,
        chain: &WaitChain,
        waiters: usize,
        now: WallTime,
    ) {
        if self.0.len() == LOCKS_MAX && !self.0.contains_key(name) {
            let oldest = self.0.values().map(|samples| samples.last_at).min();
            self.0.retain(|_, samples| Some(samples.last_at) != oldest);
        }
        let LockSamples { last_at, periods } = self.0.entry(name.clone()).or_default();
        let previous = std::mem::replace(last_at, now);
        let Some((holder, root)) = root_of(chain) else { return };
        if let Some(last) = periods.last_mut()
            && last.to == previous
            && last.has_root(&root.lock, Some(root.token))
        {
            let waiters = waiters.max(last.waiters);
            *last = RootPeriod { from: last.from, to: now, holder, root, waiters };
            return;
        }
        if periods.len() == PERIODS_MAX {
            // The shortest of the older half: both a long wait and a recent one keep their root.
            let length = |index: &usize| periods[*index].to.since(periods[*index].from);
            periods.remove((0..PERIODS_MAX / 2).min_by_key(length).unwrap_or(0));
        }
        periods.push(RootPeriod { from: now, to: now, holder, root, waiters });
    }

    /// Adds what is known about the chain of an incident that was seen at `end`.
    pub(super) fn explain(&self, incident: &mut Incident, end: WallTime) {
        let periods = self.0.get(&incident.name).into_iter().flat_map(|samples| &samples.periods);
        let mut periods = periods.filter(|period| period.from <= end);
        let period = if incident.is_wait() {
            let start = end.before(incident.duration.get());
            let part =
                |it: &&RootPeriod| it.to.min(end).since(it.from.max(start)) + SAMPLE_INTERVAL;
            let longest = periods.filter(|period| period.to >= start).rev().max_by_key(part);
            longest.filter(|period| part(period) * WAIT_PARTS_MAX >= incident.duration.get())
        } else {
            incident.blocked = Some(self.blocked_by(incident)).filter(|waiters| *waiters > 0);
            let last = periods.rfind(|period| Some(period.holder) == incident.token);
            last.filter(|period| end.since(period.to) <= SAMPLE_AGE_MAX)
        };
        incident.root = period.map(|period| period.root.clone());
    }

    fn blocked_by(&self, grant: &Incident) -> usize {
        let waiters = |samples: &LockSamples| {
            let caused = samples.periods.iter().filter(|it| it.has_root(&grant.name, grant.token));
            caused.map(|period| period.waiters).max()
        };
        self.0.values().filter_map(waiters).sum()
    }
}

impl RootPeriod {
    fn has_root(&self, lock: &LockName, token: Option<Token>) -> bool {
        Some(self.root.token) == token && self.root.lock == *lock
    }
}

/// The root that has held its lock longest, and the first holder on the way to it.
fn root_of(WaitChain { steps, .. }: &WaitChain) -> Option<(Token, IncidentRoot)> {
    let held_for = |step: &ChainStep| step.holder.as_ref().map(|held| held.holder.held_for.get());
    let roots = steps.iter().enumerate().filter(|(_, step)| step.state == StepState::Root);
    let (index, root) = roots.rev().max_by_key(|(_, step)| held_for(step))?;
    let at_depth = |depth| steps[..=index].iter().rfind(|step| step.depth == depth);
    let path: Vec<&ChainStep> = (0..=root.depth).filter_map(at_depth).collect();
    let mut links = path.iter().filter_map(|step| step.waiter.as_ref());
    let certain = path.len() == steps.len() && links.all(|waiter| waiter.link != LinkName::Session);
    let through = path.iter().take(root.depth).map(|step| step.lock.clone()).collect();
    let root = IncidentRoot::new(root.lock.clone(), root.holder.as_ref()?, through, certain);
    Some((path.first()?.holder.as_ref()?.holder.token, root))
}
