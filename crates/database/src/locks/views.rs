//! What readers see of locks.

pub(crate) mod lists;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use futures::future::try_join_all;
use tenure_core::job::{Job, NamedJob};
use tenure_core::{
    Answer, Attributes, Change, FoundLock, GrantView, Holder, HolderWait, KeyName, KnownRecords,
    LockName, LockView, Machine, Occupancy, Page, Participant, Queued, RecalledGrant, Receipt,
    RecordState, RecordTicket, RequestId, Search, SessionId, SessionView, Sort, SubmitError,
    TicketGroup, TicketId, Token, WaitLink, limits,
};
use tenure_runtime::Moment;

use crate::context::read_error;
use crate::dispatcher::{Activity, Flow, Flows};
use crate::locks::Locks;
use crate::locks::cache::entry::LockEntry;
use crate::locks::cache::snapshot::RecordSnapshot;
use crate::options::Scope;
use crate::pause::RECOVERING;
use crate::sessions::SessionStatus;

impl Locks {
    /// The state machine of a record as of now, with the known sessions of its holders.
    fn machine_of(&self, entry: &LockEntry) -> Option<Machine> {
        let snapshot = entry.state.lock().last_snapshot().cloned()?;
        Some(self.machine_of_snapshot(&snapshot))
    }

    fn machine_of_snapshot(&self, snapshot: &RecordSnapshot) -> Machine {
        let mut machine = snapshot.open();
        let (at, now) = (self.context.now(), snapshot.time(self.context.now()));
        for id in sessions_of_holders(&snapshot.content.state) {
            machine.attach_session(&self.sessions.attached_for_view(id, at), now);
        }
        machine.set_read_time(now);
        machine
    }

    /// Like [`Self::machine_of`], but its clock includes the time that passed, by date, before the record was seen here.
    fn machine_for_display(&self, entry: &LockEntry) -> Option<Machine> {
        let age = entry.state.lock().last_snapshot()?.age;
        let mut machine = self.machine_of(entry)?;
        machine.set_read_time(machine.now() + age);
        Some(machine)
    }

    fn correct_dates(&self, entry: &LockEntry, view: &mut LockView) {
        let metadata = entry.state.lock().summary.metadata.clone();
        metadata.dates.correct_view(view, self.context.wall());
    }

    /// Reads a record and the sessions of its holders.
    async fn read_machine(
        self: &Arc<Self>,
        flows: &Flows,
        name: &LockName,
        machine_of_entry: impl Fn(&Self, &LockEntry) -> Option<Machine>,
    ) -> Result<Option<Machine>, SubmitError> {
        let snapshot = self.read_lock(flows, name).await.map_err(read_error)?;
        let entry = self.observe_foreign(name, snapshot);
        let sessions = sessions_of_holders(&entry.state.lock().summary.state);
        for id in sessions {
            // Both are known now, whatever the status is.
            let (SessionStatus::Alive(_) | SessionStatus::Ended(..)) =
                self.sessions.status(flows, id).await?;
        }
        Ok(machine_of_entry(self, &entry))
    }

    /// For answers that clients act on. While lost writes may be restored, only one that `is_certain` is returned.
    pub(super) async fn ask_current<T>(
        self: &Arc<Self>,
        name: &LockName,
        flow: Flow,
        ask: impl FnOnce(Machine) -> T,
        is_certain: impl FnOnce(&T) -> bool,
    ) -> Result<T, SubmitError> {
        let began = self.context.now();
        let answer = ask(self.current_machine(name, flow).await?.unwrap_or_default());
        self.check_restored(name, began, is_certain(&answer)).map(|()| answer)
    }

    /// Fails if a read that began at `began` may lack lost writes. `is_certain`: those of other servers would not matter.
    fn check_restored(
        &self,
        name: &LockName,
        began: Moment,
        is_certain: bool,
    ) -> Result<(), SubmitError> {
        let lacks_writes = self.context.last_loss() > 0
            && self.known_entry(name).is_some_and(|it| !it.state.lock().remembered.is_empty());
        let is_restored = is_certain || self.context.is_restored_since(began);
        if is_restored && !lacks_writes { Ok(()) } else { Err(RECOVERING) }
    }

    /// A program without a server shows what is stored, because nobody may be there to end the pause.
    fn check_view(&self, name: &LockName, began: Moment) -> Result<(), SubmitError> {
        self.check_restored(name, began, self.context.scope == Scope::Own)
    }

    /// Like [`Self::read_machine`], but never stale.
    async fn current_machine(
        self: &Arc<Self>,
        name: &LockName,
        flow: Flow,
    ) -> Result<Option<Machine>, SubmitError> {
        let flows = &flow.into();
        if self.context.reads_may_be_stale {
            return Ok(Some(
                self.machine_of_snapshot(&self.confirmed_snapshot(flows, name).await?),
            ));
        }
        let machine = self.read_machine(flows, name, Self::machine_of).await?;
        self.confirm_holders(flows, name).await.map(|()| machine)
    }

    pub(crate) async fn lock_view(
        self: &Arc<Self>,
        flows: &Flows,
        name: &LockName,
    ) -> Result<LockView, SubmitError> {
        let began = self.context.now();
        let machine = self.read_machine(flows, name, Self::machine_for_display).await?;
        self.check_view(name, began)?;
        let mut machine = machine.unwrap_or_default();
        machine.find_outer_locks(|lease| Some(self.grant(lease)?.0));
        let mut view = machine.lock(name);
        if let Some(entry) = self.known_entry(name) {
            self.correct_dates(&entry, &mut view);
        }
        Ok(view)
    }

    /// Replaces the outer lease of each change by the name of its lock. That grant may have ended since the change.
    pub(crate) fn add_outer_locks(&self, changes: &mut [Change]) {
        for change in changes {
            if let Change::Lock(change) = change
                && let Some(lease) = change.attributes.as_mut().and_then(|it| it.outer_lease.take())
            {
                change.under = self.locks_of(TicketGroup::Lease(lease)).into_iter().next();
                change.attributes.take_if(|it| **it == Attributes::default());
            }
        }
    }

    pub(crate) async fn job(
        self: &Arc<Self>,
        flows: &Flows,
        name: &LockName,
    ) -> Result<Option<Arc<Job>>, SubmitError> {
        let began = self.context.now();
        let machine = self.read_machine(flows, name, Self::machine_of).await?;
        self.check_view(name, began)?;
        Ok(machine.and_then(|machine| machine.job(name).cloned()))
    }

    /// The next page of the observed jobs. Decodes no record.
    pub(crate) fn jobs(&self, from: Bound<&str>) -> Vec<NamedJob> {
        let index = self.index.lock();
        let jobs = index.jobs.range::<str, _>((from, Bound::Unbounded)).take(limits::PAGE_MAX);
        jobs.map(|(name, job)| (name.clone(), job.clone())).collect()
    }

    pub(crate) fn job_count(&self) -> usize {
        self.index.lock().jobs.len()
    }

    /// What a holder waits for, by the observed records: the closest links first.
    pub(crate) fn waits_of_holder(&self, name: &LockName, token: Token) -> Vec<HolderWait> {
        let state = self.observed_state(name);
        let holder = state.tickets().iter().find(|ticket| ticket.token() == Some(token));
        let Some(holder) = holder else { return Vec::new() };
        let is_holder = |(_, outer): &(LockName, RecordTicket)| outer.lease() == holder.lease();
        let is_above_pool = |lease| {
            let outer = |(_, grant): (_, RecordTicket)| self.outer_grants(&grant);
            lease == holder.lease()
                || self.grant(lease).map(outer).is_some_and(|all| all.iter().any(is_holder))
        };
        let link_of = |waiter: &RecordTicket| match holder.session() {
            _ if waiter.owner() == holder.owner() => Some(WaitLink::Own),
            _ if self.outer_grants(waiter).iter().any(is_holder) => Some(WaitLink::Nested),
            _ if waiter.lease_above_pool().is_some_and(is_above_pool) => Some(WaitLink::Nested),
            session => {
                (session.is_some() && waiter.session() == session).then_some(WaitLink::Session)
            }
        };
        let waited: Vec<_> = self.index.lock().counts.waited(Bound::Unbounded).cloned().collect();
        let mut waits = Vec::new();
        for lock in waited {
            for party in
                self.observed_state(&lock).participants().into_iter().filter(|it| !it.holds)
            {
                let Participant { ticket, owner, note, is_standby, .. } = party;
                let Some(link) = link_of(&ticket) else { continue };
                waits.push(HolderWait {
                    lock: lock.clone(),
                    link,
                    owner,
                    session: ticket.session(),
                    note,
                    is_standby,
                });
            }
        }
        waits.sort_by_key(|wait| wait.link);
        waits
    }

    /// The lock of a record, if a search finds it. Decodes the record only to search its clients.
    pub(super) fn found_lock(&self, name: &LockName, search: Option<&Search>) -> Option<FoundLock> {
        let is_name_found = search.is_none_or(|search| search.is_in(name.as_str()));
        let entry = self.known_entry(name);
        if self.index.lock().idle.contains_key(name) {
            return is_name_found.then(|| FoundLock {
                name: name.clone(),
                is_held: false,
                waiters: 0,
            });
        }
        let entry = entry.or_else(|| self.known_entry(name))?;
        if !is_name_found {
            let machine = entry.state.lock().last_snapshot()?.open();
            return machine.scan("", "", search).found.pop();
        }
        let state = entry.state.lock();
        state.last_snapshot()?.record.as_ref()?;
        let (is_held, waiters) = (state.summary.counts.is_held(), state.summary.counts.waiters());
        Some(FoundLock { name: name.clone(), is_held, waiters })
    }

    /// All are read in one flow: a renewal of several locks fails if the read of a released one is refused.
    pub(crate) async fn occupancies(
        self: &Arc<Self>,
        names: &[LockName],
    ) -> Result<Vec<Occupancy>, SubmitError> {
        let flow = Flow::of_redis_read(names.iter().find_map(|name| self.key_of_holder(name)));
        let is_held = |it: &Occupancy| matches!(it, Occupancy::Held(_));
        let read = |name| self.ask_current(name, flow.clone(), |it| it.occupancy(name), is_held);
        try_join_all(names.iter().map(read)).await
    }

    pub(crate) async fn has_receipt(
        self: &Arc<Self>,
        name: &LockName,
        receipt: Receipt,
    ) -> Result<bool, SubmitError> {
        let ask = |machine: Machine| machine.has_receipt(receipt);
        self.ask_current(name, Flow::of_redis_read(None), ask, |has_it| *has_it).await
    }

    pub(crate) async fn find(
        self: &Arc<Self>,
        by: &KeyName,
        name: &LockName,
        id: &RequestId,
        key: Option<KeyName>,
    ) -> Result<Answer, SubmitError> {
        let flow = Flow { key, ..Flow::HOLDER_READ };
        self.ask_current(name, flow, |machine| machine.find(by, name, id), |_| false).await
    }

    /// The API key of an observed holder.
    fn key_of_holder(&self, name: &LockName) -> Option<KeyName> {
        let state = self.known_entry(name)?.state.lock().summary.state.clone();
        state.tickets().iter().find(|it| it.is_granted()).map(|it| it.key().clone())
    }

    pub(crate) fn observed_occupancy(&self, name: &LockName) -> Occupancy {
        if let Some(idle) = self.index.lock().idle.get(name) {
            return idle.occupancy();
        }
        self.observed_machine(name).map_or(Occupancy::Available, |machine| machine.occupancy(name))
    }

    /// The last known state of a lock, for reading.
    fn observed_machine(&self, name: &LockName) -> Option<Machine> {
        self.known_entry(name).and_then(|entry| self.machine_of(&entry))
    }

    pub(crate) async fn queue_position(
        self: &Arc<Self>,
        name: &LockName,
        ticket: TicketId,
    ) -> Result<Option<Queued>, SubmitError> {
        let flows = &Flow { activity: Activity::Waiters, ..Flow::READ }.into();
        let entry =
            self.observe_foreign(name, self.read_lock(flows, name).await.map_err(read_error)?);
        let Some(snapshot) = entry.state.lock().last_snapshot().cloned() else { return Ok(None) };
        Ok(self.ask_machine(&entry, &snapshot, |machine| machine.place(ticket)))
    }

    /// The holders of a lock, by the last known state.
    pub(crate) fn observed_holders(&self, name: &LockName) -> Option<Vec<Holder>> {
        let entry = self.known_entry(name)?;
        let snapshot = entry.state.lock().last_snapshot().cloned()?;
        let sessions = sessions_of_holders(&snapshot.content.state).into_iter();
        let sessions = Vec::from_iter(
            sessions.map(|id| self.sessions.attached_for_view(id, self.context.now())),
        );
        Some(self.ask_machine(&entry, &snapshot, |machine| {
            sessions.iter().for_each(|session| machine.attach_session(session, machine.now()));
            machine.held_by(name).holders
        }))
    }

    /// For short questions that each waiter asks: uses the worker's machine, in which a long queue is indexed already.
    pub(super) fn ask_machine<T>(
        &self,
        entry: &LockEntry,
        snapshot: &RecordSnapshot,
        ask: impl FnOnce(&mut Machine) -> T,
    ) -> T {
        let (mut kept, mut new) = (entry.machine.lock(), Machine::new());
        let machine = kept.as_deref_mut().unwrap_or(&mut new);
        machine.load(&snapshot.content.state, snapshot.now, snapshot.format);
        machine.set_read_time(snapshot.time(self.context.now()));
        ask(machine)
    }

    pub(crate) async fn check(
        self: &Arc<Self>,
        name: &LockName,
        token: Token,
        key: Option<KeyName>,
    ) -> Result<(bool, Option<Token>), SubmitError> {
        let flow = if self.key_of_holder(name).is_some() { Flow::HOLDER_READ } else { Flow::READ };
        let ask = |machine: Machine| machine.check(name, token);
        self.ask_current(name, Flow { key, ..flow }, ask, |(is_live, _)| *is_live).await
    }

    /// A lock as a list shows it. `None` if the page does not have it.
    pub(super) fn listed_view(&self, name: &LockName, page: &Page<'_>) -> Option<LockView> {
        let entry = self.known_entry(name);
        if let Some(idle) = self.index.lock().idle.get(name) {
            return idle.view(name).filter(|_| !(page.held || page.waited || page.jobs));
        }
        let entry = &entry.or_else(|| self.known_entry(name))?;
        if page.held && !entry.state.lock().summary.counts.is_held() {
            return None;
        }
        let page_of_one = Page { prefix: "", after: "", limit: 1, sort: Sort::Name, ..*page };
        let mut view = self.machine_for_display(entry)?.locks(&page_of_one).pop()?;
        self.correct_dates(entry, &mut view);
        Some(view)
    }

    /// The grants that the holder is asked to release.
    pub(crate) fn recalled_of_session(&self, id: SessionId) -> Vec<RecalledGrant> {
        let names = self.index.lock().locks_with_recalls(id);
        let machines = names.iter().filter_map(|name| self.observed_machine(name));
        machines.flat_map(|machine| machine.recalled_in(id)).collect()
    }

    /// Adds the grants and waits of a session to its view.
    pub(crate) fn add_locks_of_session(&self, view: &mut SessionView) {
        // In a statement of its own: the loop must not hold the index, which comes after the mutexes that it takes.
        let names = self.index.lock().locks_of_session(view.id);
        for name in names {
            if let Some(here) = self.observed_machine(&name).and_then(|it| it.session(view.id)) {
                view.grants.extend(here.grants);
                view.waits.extend(here.waits);
                view.grant_count += here.grant_count;
                view.wait_count += here.wait_count;
            }
        }
    }

    /// All known grants in order of their tokens. Decodes every record that is in use.
    pub(crate) fn grants(&self) -> Vec<GrantView> {
        let mut grants: Vec<GrantView> = Vec::new();
        for entry in self.known_entries() {
            grants.extend(
                self.machine_of(&entry).map(|machine| machine.grants()).unwrap_or_default(),
            );
        }
        grants.sort_by_key(|grant| grant.token);
        grants
    }
}

/// Views show the remaining time of these sessions only.
fn sessions_of_holders(state: &RecordState) -> BTreeSet<SessionId> {
    state.tickets().iter().filter(|it| it.is_granted()).filter_map(RecordTicket::session).collect()
}
