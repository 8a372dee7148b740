//! Checks every commit and every response against the guarantees.
//!
//! The checker knows what no engine and no client knows: true time, the order of commits, and what each client believes
//! to hold. It gets each commit at the moment it happens. It keeps the first violation, which ends the run.

mod belief;
mod fairness;
mod liveness;
mod promise;
mod request;
mod resources;
mod tables;
mod token;
mod violation;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure::Loss;
use tenure_core::{
    Action, Answer, Command, LockName, Owner, RowChange, RowName, RowView, SessionEnd, SessionId,
    SubmitError, Token,
};

pub use belief::Belief;
pub use violation::Violation;

use crate::deployment::operation::{ResourceOperation, ResourceResult};
use crate::deployment::table_state::TableState;
use crate::engine::record::{Inspected, LockRecord, RecordDecoder, RowRecord};
use crate::store::Commit;
use crate::world::World;
use belief::Beliefs;
use liveness::Liveness;
use promise::Promises;
use request::Requests;
use resources::Resources;
use tables::Tables;
use token::Tokens;
use violation::{Finding, violated};

pub(crate) use request::RequestKey;
pub(crate) use resources::OperationId;
pub(crate) use tables::SubmissionId;

/// The checker of one run; clones share it.
#[derive(Clone)]
pub struct Checker {
    world: World,
    decoder: Arc<dyn RecordDecoder>,
    state: Arc<Mutex<CheckerState>>,
}

#[derive(Default)]
struct CheckerState {
    locks: BTreeMap<String, LockRecord>,
    /// When each lock became free; `None` while it is held, waited for or kept closed by a delay. All others were
    /// always free.
    free_since: BTreeMap<String, Option<u64>>,
    sessions: BTreeMap<SessionId, SessionEnd>,
    beliefs: Beliefs,
    liveness: Liveness,
    tokens: Tokens,
    promises: Promises,
    requests: Requests,
    tables: Tables,
    resources: Resources,
    /// By lock and token of a transferred grant: the owner that requested it.
    original_owners: BTreeMap<(String, Token), Owner>,
    /// Whether a request for several locks gets all of them in one write.
    all_at_once: bool,
    loses_writes: bool,
    violation: Option<Violation>,
}

impl Checker {
    /// Creates a checker that decodes committed values with `decoder`.
    pub fn new(world: World, decoder: Arc<dyn RecordDecoder>) -> Self {
        Checker { world, decoder, state: Arc::default() }
    }

    /// From now on grants and sessions must end soon after their time, because there are no faults.
    pub fn expect_punctuality(&self) {
        self.state.lock().promises.expect_punctuality();
    }

    /// From now on the database may lose writes, and with them every guarantee but that tokens rise.
    pub fn expect_lost_writes(&self) {
        self.state.lock().loses_writes = true;
    }

    /// From now on clients must be served, because a majority serves and they can reach it.
    pub fn expect_liveness(&self) {
        self.state.lock().liveness.expect();
    }

    /// From now on requests for several locks must get all of them in one write, or none.
    pub(crate) fn expect_all_at_once(&self) {
        self.state.lock().all_at_once = true;
    }

    /// All locks that one write changed have been reported.
    pub(crate) fn locks_written(&self) {
        self.check(|state, _| state.no_locks_are_left_free());
    }

    /// Returns the first violation, if there is one.
    pub fn violation(&self) -> Option<Violation> {
        self.state.lock().violation.clone()
    }

    /// Reports a violation that was found elsewhere.
    pub fn report(&self, guarantee: &'static str, what: String) {
        self.check(|_, _| violated(guarantee, what));
    }

    /// Returns the locks as last committed.
    pub fn locks(&self) -> BTreeMap<String, LockRecord> {
        self.state.lock().locks.clone()
    }

    /// Whether no lock has a holder or a waiter.
    pub fn is_nothing_held(&self) -> bool {
        let state = self.state.lock();
        state.locks.values().all(|lock| lock.holders.is_empty() && lock.queue.is_empty())
    }

    /// A value was committed.
    pub fn committed(&self, commit: &Commit) {
        let inspected = match &commit.value {
            Some(value) => self.decoder.inspect(commit.key.as_str(), value),
            None => None,
        };
        let lock = self.decoder.lock_of(commit.key.as_str());
        self.world
            .log(|| format!("commit {} {} {inspected:?}", commit.key, commit.revision.order()));
        if let Some(name) = self.decoder.row_of(commit.key.as_str()) {
            let record = match inspected {
                Some(Inspected::Row(record)) => Some(record),
                _ => None,
            };
            return self.row_written(&name, record);
        }
        match (inspected, lock) {
            (Some(Inspected::Session { id, ended: Some(end) }), _) => {
                self.session_ended(id, &end);
            }
            (Some(Inspected::Lock(record)), Some(name)) => self.lock_written(&name, record),
            // A record that was deleted is a free lock without a queue.
            (None, Some(name)) if commit.value.is_none() => {
                self.lock_written(&name, LockRecord::default());
            }
            _ => {}
        }
    }

    /// A lock was committed.
    pub(crate) fn lock_written(&self, name: &str, record: LockRecord) {
        for change in &record.changes {
            self.world.count(counted(change.action));
        }
        self.check(|state, now| state.lock_written(name, record, now));
    }

    /// The end of a session was committed.
    pub(crate) fn session_ended(&self, id: SessionId, end: &SessionEnd) {
        self.check(|state, now| state.session_ended(id, end, now));
    }

    /// A row was committed.
    pub(crate) fn row_written(&self, name: &RowName, record: Option<RowRecord>) {
        self.check(|state, now| {
            let Some(happened) = state.tables.committed(name, record.clone(), now)? else {
                return Ok(());
            };
            let is_resource = name.table().kind_of_resources().is_some();
            self.world.count(match is_resource {
                true => state.resources.committed(name, record.as_ref())?,
                false => happened,
            });
            Ok(())
        });
    }

    /// A client learned that it holds a lock, or for how much longer.
    pub fn believe(&self, belief: Belief) {
        self.world.log(|| format!("believes {belief:?}"));
        self.check(|state, now| {
            state.liveness.idle_ends(&belief.name, belief.token, now)?;
            state.beliefs.begin(belief, now)
        });
    }

    /// A client asked the library to release these locks.
    pub fn given_back(&self, tokens: &BTreeMap<LockName, Token>) {
        self.check(|state, now| {
            for (name, token) in tokens {
                let record = state.locks.get(name.as_str());
                if record.is_some_and(|record| record.has_token(*token)) {
                    state.liveness.idle_begins(name.as_str(), token.get(), now);
                }
            }
            Ok(())
        });
    }

    /// The library told a client that its grant of these locks is lost.
    pub fn lost(&self, client: usize, tokens: &BTreeMap<LockName, Token>, loss: &Loss) {
        self.check(|state, now| {
            state.beliefs.lose(tokens, loss, now)?;
            state.liveness.not_served(client, loss)
        });
    }

    /// A call of the library failed.
    pub fn call_failed(&self, client: usize, error: &dyn std::error::Error) {
        self.check(|state, _| state.liveness.not_served(client, error));
    }

    /// A client learned that its session was extended, and with it all its grants in that session.
    pub fn believe_session(&self, session: SessionId, until: u64) {
        self.check(|state, now| state.beliefs.extend_session(session, until, now));
    }

    /// A client no longer believes that it holds a lock: it released it, or learned that it was lost.
    pub fn disbelieve(&self, name: &str, token: u64) {
        self.world.log(|| format!("disbelieves {name} {token}"));
        self.state.lock().beliefs.end(name, token);
    }

    /// The same for all locks that a client holds in a session.
    pub fn disbelieve_session(&self, session: SessionId) {
        self.world.log(|| format!("disbelieves {session}"));
        self.state.lock().beliefs.end_session(session);
    }

    /// A client crashed, so it believes nothing any more.
    pub fn client_died(&self, client: usize) {
        self.state.lock().beliefs.end_client(client);
    }

    /// A request for this many locks reached an engine.
    pub(crate) fn submitted(&self, owner: &str, key: RequestKey, locks: usize) {
        self.state.lock().requests.submitted(owner, key, locks);
    }

    /// An engine returned an error for a request.
    pub fn unanswered(&self, owner: &str, error: SubmitError) {
        self.count_unanswered(error);
        if error != SubmitError::Unknown {
            self.check(|state, _| state.requests.did_not_happen(owner));
        }
    }

    fn count_unanswered(&self, error: SubmitError) {
        self.world.count(match error {
            SubmitError::Unknown => "answered unknown",
            SubmitError::Unavailable(_) => "answered unavailable",
        });
    }

    /// An engine confirmed that a request is cancelled.
    pub(crate) fn given_up(&self, key: RequestKey) {
        self.state.lock().requests.given_up(key);
    }

    /// An engine returned a grant: it must not expire before `until`, in true time.
    pub fn promised(&self, owner: &str, name: &str, token: u64, until: u64) {
        self.check(|state, _| {
            state.tokens.returned(owner, name, token)?;
            state.requests.returned(owner, name, token)?;
            state.promises.grant(name, token, until)
        });
    }

    /// An engine refused a request because the lock is held. The request arrived at that true time.
    pub fn refused(&self, owner: &str, name: &str, arrived: u64) {
        self.check(|state, _| match state.free_since.get(name).copied().unwrap_or(Some(0)) {
            Some(free) if free < arrived => violated(
                "G5",
                format!("{owner} was refused `{name}`, which was free the whole time"),
            ),
            _ => Ok(()),
        });
    }

    /// An engine extended, converted or transferred a grant.
    pub fn prolonged(&self, name: &str, token: u64, until: u64) {
        self.check(|state, _| state.promises.grant(name, token, until));
    }

    /// A client is about to shorten its grant, which must still last until that true time.
    pub fn shortened(&self, tokens: &BTreeMap<LockName, Token>, until: u64) {
        let mut state = self.state.lock();
        for (name, token) in tokens {
            state.promises.shorten_grant(name.as_str(), token.get(), until);
        }
    }

    /// An engine opened or extended a session.
    pub fn promised_session(&self, session: SessionId, until: u64) {
        self.check(|state, _| state.promises.session(session, until));
    }

    /// Reads may return data that is this many microseconds old.
    pub(crate) fn expect_reads_behind(&self, micros: u64) {
        self.state.lock().tables.expect_reads_behind(micros);
    }

    /// A command reached an engine. Returns `None` if it is not about tables.
    pub(crate) fn table_command_submitted(&self, command: &Command) -> Option<SubmissionId> {
        let now = self.world.now();
        self.state.lock().tables.submitted(command, now)
    }

    /// An engine responded to a command about tables, or returned an error.
    pub(crate) fn table_command_answered(
        &self,
        id: SubmissionId,
        answer: Result<&Answer, &SubmitError>,
    ) {
        self.world.log(|| format!("{id:?} is answered {answer:?}"));
        if let Err(error) = answer {
            self.count_unanswered(*error);
        }
        self.check(|state, now| state.tables.answered(id, answer, now));
    }

    /// A request about resources reached an engine.
    pub(crate) fn operation_submitted(&self, operation: &ResourceOperation) -> OperationId {
        self.state.lock().resources.submitted(operation)
    }

    /// An engine responded to it, or returned an error.
    pub(crate) fn operation_answered(&self, operation: OperationId, result: &ResourceResult) {
        self.world.log(|| format!("{operation:?} is answered {result:?}"));
        if let Err(error) = result {
            self.count_unanswered(*error);
        }
        self.check(|state, _| state.resources.answered(operation, result));
    }

    /// An engine returned a row. The request arrived at that true time.
    pub(crate) fn row_read(&self, name: &RowName, row: Option<&RowView>, submitted: u64) {
        self.check(|state, now| state.tables.row_read(name, row, submitted..=now));
    }

    /// An engine returned a whole table.
    pub(crate) fn table_read(&self, table: &TableState) {
        self.check(|state, _| state.tables.table_read(table));
    }

    /// A reader of the feed has read this state of a table, and continues from there.
    pub(crate) fn goes_on_from(&self, reader: usize, table: &TableState) {
        self.state.lock().tables.goes_on_from(reader, table);
    }

    /// A reader of the feed received a change of a row.
    pub(crate) fn change_received(&self, reader: usize, change: &RowChange) {
        self.world.log(|| format!("reader {reader} gets {change:?}"));
        self.check(|state, _| state.tables.change_received(reader, change));
    }

    /// Returns what must still happen to tables before everything is at rest.
    pub(crate) fn still_to_come(&self) -> Option<(&'static str, String)> {
        self.state.lock().tables.still_to_come()
    }

    fn check(&self, check: impl FnOnce(&mut CheckerState, u64) -> Finding) {
        let now = self.world.now();
        let mut state = self.state.lock();
        if let Err(violation) = check(&mut state, now)
            && state.violation.is_none()
            && (!state.loses_writes || ["G2", "bug"].contains(&violation.guarantee))
        {
            state.violation = Some(violation.clone());
            drop(state);
            self.world.log(|| format!("VIOLATION {violation}"));
        }
    }
}

impl CheckerState {
    fn lock_written(&mut self, name: &str, mut record: LockRecord, now: u64) -> Finding {
        if self.loses_writes {
            return self.tokens.granted(name, &record);
        }
        self.restore_original_owners(name, &mut record);
        let before = self.locks.remove(name).unwrap_or_default();
        let seen = (|| {
            fairness::weights_fit(name, &record)?;
            self.tokens.committed(name, &before, &record)?;
            self.requests.committed(name, &before, &record)?;
            fairness::queue_is_kept(name, &before, &record)?;
            if !self.waits_for_all(&record) {
                fairness::no_lock_is_left_free(name, &record)?;
            }
            self.ended(name, &before, &record, now)?;
            self.note_idle_grants(name, &before, &record, now)
        })();
        let is_free = record.holders.is_empty() && record.queue.is_empty() && !record.is_shut;
        let was_free = before.holders.is_empty() && before.queue.is_empty() && !before.is_shut;
        // If the lock was granted and released in one write, a refusal in between was correct.
        let was_granted = record.changes.iter().any(|change| change.action == Action::Granted);
        if !is_free {
            self.free_since.insert(name.to_owned(), None);
        } else if !was_free || was_granted {
            self.free_since.insert(name.to_owned(), Some(now));
        }
        self.locks.insert(name.to_owned(), record);
        seen
    }

    /// Replaces the new owner of a transferred grant by the owner that requested it.
    fn restore_original_owners(&mut self, name: &str, record: &mut LockRecord) {
        let mut handing_over = None;
        for change in &mut record.changes {
            let Some(token) = change.token else { continue };
            let key = (name.to_owned(), token);
            if let Some(first) = handing_over.take() {
                self.original_owners.insert(key.clone(), first);
            }
            if let Some(first) = self.original_owners.get(&key) {
                change.owner = Some(first.clone());
            }
            if change.action == Action::HandedOver {
                handing_over.clone_from(&change.owner);
            }
        }
        for holder in &mut record.holders {
            if let Some(first) = self.original_owners.get(&(name.to_owned(), holder.token)) {
                holder.owner = first.clone();
            }
        }
    }

    /// A new grant is idle until its client learns of it. A transferred one is not: it may be meant to wait for the next
    /// process.
    fn note_idle_grants(
        &mut self,
        name: &str,
        before: &LockRecord,
        after: &LockRecord,
        now: u64,
    ) -> Finding {
        for new in after.holders.iter().filter(|holder| !before.has_token(holder.token)) {
            if !self.original_owners.contains_key(&(name.to_owned(), new.token)) {
                self.liveness.idle_begins(name, new.token.get(), now);
            }
        }
        let mut gone = before.holders.iter().filter(|holder| !after.has_token(holder.token));
        gone.try_for_each(|holder| self.liveness.idle_ends(name, holder.token.get(), now))
    }

    /// Whether the first waiter gets several locks at once, or none.
    fn waits_for_all(&self, record: &LockRecord) -> bool {
        let first = record.queue.first();
        self.all_at_once && first.is_some_and(|w| self.requests.is_of_many(w.owner.as_str()))
    }

    /// Checks that no request waits for several locks although it could have all of them.
    fn no_locks_are_left_free(&self) -> Finding {
        for (name, record) in self.locks.iter().filter(|(_, record)| self.waits_for_all(record)) {
            let owner = &record.queue[0].owner;
            let waits = |record: &&LockRecord| record.queue.iter().any(|w| w.owner == *owner);
            let is_next = |record: &LockRecord| {
                record.queue[0].owner == *owner && fairness::could_be_granted(record)
            };
            if self.locks.values().filter(waits).all(is_next) {
                let who = owner.as_str();
                return violated(
                    "G5",
                    format!("{who} waits for `{name}` although it could have all its locks"),
                );
            }
        }
        Ok(())
    }

    /// Checks that no client still believes in the grants that have ended.
    fn ended(&mut self, name: &str, before: &LockRecord, after: &LockRecord, now: u64) -> Finding {
        // This includes grants that were made and broken in one write.
        for broken in after.changes.iter().filter(|change| change.action == Action::Broken) {
            if let Some(token) = broken.token {
                self.beliefs.excuse(name, token.get());
            }
        }
        for gone in before.holders.iter().filter(|holder| !after.has_token(holder.token)) {
            let token = gone.token.get();
            let change = after.changes.iter().rev().find(|change| {
                change.token == Some(gone.token)
                    && !matches!(change.action, Action::Granted | Action::Queued)
            });
            // A transfer or a break may end a grant while its old holder still believes in it.
            let forced = change.is_some_and(|change| {
                change.is_forced || matches!(change.action, Action::Broken | Action::HandedOver)
            });
            // An upgrade replaces the token, but its client holds the lock all the time.
            let is_upgraded = after.changes.iter().any(|change| {
                change.action == Action::Converted
                    && change.owner.as_ref() == Some(&gone.owner)
                    && change.token != Some(gone.token)
            });
            if forced || is_upgraded {
                self.beliefs.excuse(name, token);
                continue;
            }
            self.beliefs.has_no_believer(name, token, now)?;
            if change.is_some_and(|change| change.action == Action::Expired) {
                self.promises.grant_ran_out(name, token, now)?;
            }
        }
        Ok(())
    }

    fn session_ended(&mut self, id: SessionId, end: &SessionEnd, now: u64) -> Finding {
        if self.sessions.insert(id, end.clone()).is_some() {
            return Ok(());
        }
        self.tables.session_ended(id, now);
        self.resources.session_ended(id);
        match end {
            SessionEnd::Broken(_) => {
                self.beliefs.excuse_session(id);
                Ok(())
            }
            SessionEnd::Expired => {
                self.promises.session_ran_out(id, now)?;
                self.beliefs.session_has_no_believer(id, now)
            }
            SessionEnd::Closed | SessionEnd::Unknown => {
                self.beliefs.session_has_no_believer(id, now)
            }
        }
    }
}

fn counted(action: Action) -> &'static str {
    match action {
        Action::Granted => "grants",
        Action::Queued => "waits",
        Action::Left => "left the queue",
        Action::Released => "releases",
        Action::Expired => "grants expired",
        Action::SessionEnded => "grants ended with sessions",
        Action::Broken => "grants broken",
        Action::HandedOver => "hand-overs",
        Action::Recalled | Action::Converted | Action::Resized | Action::Opened => "other changes",
    }
}
