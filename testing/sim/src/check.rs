//! Checks every commit and every response against the guarantees.
//!
//! The checker knows what no engine and no client knows: true time, the order of commits, and what each client believes
//! to hold. It gets each commit at the moment it happens. It keeps the first violation, which ends the run.

mod agreement;
mod belief;
mod deadlock;
mod fairness;
mod jobs;
mod liveness;
mod pages;
mod promise;
mod redis_keys;
mod request;
mod resources;
mod roster;
mod state;
mod tables;
mod token;
mod violation;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure::Loss;
use tenure_core::{
    Action, Answer, Command, LockName, RowChange, RowName, RowView, SessionEnd, SessionId,
    SubmitError, Token,
};

pub use belief::Belief;
pub use violation::Violation;

use crate::deployment::operation::{ResourceOperation, ResourceResult};
use crate::deployment::table_state::TableState;
use crate::engine::record::{Inspected, LockRecord, RecordDecoder, RowRecord};
use crate::store::Commit;
use crate::world::{Clock, World};
use agreement::AGREEMENT;
use deadlock::Deadlocks;
use jobs::Jobs;
use redis_keys::RedisKeys;
use state::CheckerState;
use violation::violated;

pub(crate) use deadlock::Detection;
pub(crate) use jobs::{JOB_PERIOD, JobRequest};
pub(crate) use redis_keys::{KeyContent, KeyHistory, KeyWrite};
pub(crate) use request::RequestKey;
pub(crate) use resources::OperationId;
pub(crate) use tables::SubmissionId;
pub(crate) use violation::Finding;

/// The checker of one run; clones share it.
#[derive(Clone)]
pub struct Checker {
    world: World,
    decoder: Arc<dyn RecordDecoder>,
    state: Arc<Mutex<CheckerState>>,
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

    /// From now on the database may lose writes, and with them every guarantee but G2 and G14.
    pub fn expect_lost_writes(&self) {
        self.state.lock().loses_writes = true;
    }

    /// From now on the database may lose writes, which the servers restore. The order of the commits then says little, so the
    /// checks follow what clients learn.
    pub fn expect_restores(&self) {
        let mut state = self.state.lock();
        (state.loses_writes, state.restores) = (true, true);
    }

    /// From now on a client and the storage may disagree only for this long, because there are no other faults.
    pub(crate) fn expect_agreement_within(&self, limit: Duration) {
        let micros = u64::try_from(limit.as_micros()).expect("a span of a run");
        self.state.lock().agreement.expect_within(micros);
    }

    /// The storage has lost writes, and now has these keys and revisions.
    pub(crate) fn writes_lost(&self, versions: &[(String, u64)]) {
        self.state.lock().agreement.writes_lost(versions);
    }

    /// Looks for disagreements between the clients and the storage.
    pub(crate) fn compare_with_storage(&self) {
        self.check(|state, now| state.agreement.compare(&state.beliefs, now));
    }

    /// A server has told its operator of a lost write.
    pub(crate) fn lost_write_reported(&self, what: &str) {
        self.check(|state, _| state.agreement.reported(what));
    }

    /// A comparison or a renewal has stopped the work under a grant.
    pub(crate) fn lost_for_unknown_reason(
        &self,
        tokens: &BTreeMap<LockName, Token>,
        is_compared: bool,
    ) {
        self.check(|state, _| state.agreement.stopped(tokens, is_compared));
    }

    /// A comparison has said that a grant was released. Its client still uses it, and no other program releases grants.
    pub(crate) fn said_to_be_released(&self, tokens: &BTreeMap<LockName, Token>) {
        self.report(AGREEMENT, format!("{tokens:?} is said to be released, but is in use"));
    }

    /// Runs the acquire of a task, whose requests have the task's name as their note.
    pub(crate) async fn acquiring<T>(&self, task: &str, acquire: impl Future<Output = T>) -> T {
        self.state.lock().agreement.acquire_begins(task);
        let result = acquire.await;
        self.state.lock().agreement.acquire_ends(task);
        result
    }

    /// A request with this note reached an engine.
    pub(crate) fn requested(&self, note: &str, owner: &str) {
        self.state.lock().agreement.requested(note, owner);
    }

    /// From now on clients must be served, because a majority serves and they can reach it.
    pub fn expect_liveness(&self) {
        self.state.lock().liveness.expect();
    }

    /// From now on requests for several locks must get all of them in one write, or none.
    pub(crate) fn expect_all_at_once(&self) {
        self.state.lock().all_at_once = true;
    }

    /// From now on clients start jobs, at servers with these clocks. Views may be this many microseconds old.
    pub(crate) fn expect_jobs(&self, clocks: Vec<Clock>, reads_behind: u64) {
        self.state.lock().jobs = Some(Jobs::new(clocks, reads_behind));
    }

    /// From now on clients nest locks.
    pub(crate) fn expect_deadlocks(&self, detection: Detection) {
        self.state.lock().deadlocks = Some(Deadlocks::new(detection));
    }

    /// From now on clients use Redis keys.
    pub(crate) fn expect_redis_keys(&self) {
        self.state.lock().redis_keys = Some(RedisKeys::new());
    }

    /// Reports something about a job, with the true time, if the clients of this run start jobs.
    pub(crate) fn check_jobs(&self, check: impl FnOnce(&mut Jobs, u64) -> Finding) {
        self.check(|state, now| state.jobs.as_mut().map_or(Ok(()), |it| check(it, now)));
    }

    /// Reports something about a request, if the clients of this run nest locks.
    pub(crate) fn check_deadlocks(&self, check: impl FnOnce(&mut Deadlocks, u64) -> Finding) {
        self.check(|state, now| state.deadlocks.as_mut().map_or(Ok(()), |it| check(it, now)));
    }

    /// Reports something about a Redis key.
    pub(crate) fn check_key(&self, key: &str, check: impl FnOnce(&mut KeyHistory, u64) -> Finding) {
        self.check(|state, now| {
            let keys = state.redis_keys.as_mut().expect("the run has Redis keys");
            check(keys.entry(key.to_owned()).or_default(), now)
        });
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
        let inspected = self.decoder.inspect(commit);
        let pages = if let Some(Inspected::Lock(_, pages)) = &inspected { &pages[..] } else { &[] };
        if !pages.is_empty() {
            self.world.count("records with pages");
        }
        self.check(
            |state, _| {
                if state.loses_writes { Ok(()) } else { state.pages.committed(commit, pages) }
            },
        );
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
        if let (Some(Inspected::Lock(record, _)), Some(name)) = (&inspected, &lock) {
            let version = (commit.key.as_str().to_owned(), commit.revision.order());
            self.check(|state, now| match state.loses_writes {
                true => state.agreement.committed(version, name, record, &state.beliefs, now),
                false => Ok(()),
            });
        }
        match (inspected, lock) {
            (Some(Inspected::Session { id, ended: Some(end) }), _) => {
                self.session_ended(id, &end);
            }
            (Some(Inspected::Lock(record, _)), Some(name)) => self.lock_written(&name, record),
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
            if *name.table() == tenure_core::TableName::of_redis_port() {
                record
                    .iter()
                    .flat_map(|it| &it.row)
                    .for_each(|row| state.roster.committed(&row.value, now));
                return Ok(());
            }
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

    /// A node of the Redis port was asked at this true time, and has confirmed its enrollment.
    pub(crate) fn enrollment_confirmed(&self, node: u64, number: u64, asked_at: u64) {
        self.check(|state, _| state.roster.confirmed((node, number), asked_at));
    }

    /// A client learned that it holds a lock, or for how much longer.
    pub fn believe(&self, belief: Belief) {
        self.world.log(|| format!("believes {belief:?}"));
        self.check(|state, now| {
            state.liveness.used(&belief.name, belief.token, now)?;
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

    /// A fault of a run with one fault at a time is over.
    pub(crate) fn fault_ended(&self) {
        self.state.lock().liveness.fault_ended(self.world.now());
    }

    /// An acquire without a wait, which began at this true time, has its result.
    pub(crate) fn attempt_answered(&self, client: usize, began: u64) {
        self.check(|state, now| state.liveness.attempt_answered(client, began, now));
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

    /// A client no longer relies on a grant, whatever it learns later.
    pub fn give_up(&self, name: &str, token: u64) {
        self.state.lock().beliefs.excuse(name, token);
    }

    /// A client no longer believes that it holds the locks of a session.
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

    /// A server has noticed that the clients of these waiters are disconnected.
    pub(crate) fn disconnected(&self, owners: impl Iterator<Item = String>) {
        self.state.lock().disconnected.extend(owners);
    }

    /// An engine returned an error for a request.
    pub fn unanswered(&self, owner: &str, error: SubmitError) {
        self.count_unanswered(error);
        if error != SubmitError::Unknown {
            self.check(|state, _| state.check_requests(|it| it.did_not_happen(owner)));
        }
    }

    fn count_unanswered(&self, error: SubmitError) {
        self.world.count(match error {
            SubmitError::Unknown => "answered unknown",
            SubmitError::Unavailable(_) => "answered unavailable",
        });
    }

    /// An engine confirmed that a request is cancelled.
    pub(crate) fn given_up(&self, key: RequestKey, names: &[LockName]) {
        self.state.lock().requests.given_up(key, names);
    }

    /// An engine returned a grant: it must not expire before `until`, in true time.
    pub fn promised(&self, owner: &str, name: &str, token: u64, until: u64) {
        self.check(|state, _| {
            state.tokens.returned(owner, name, token)?;
            state.check_requests(|it| it.returned(owner, name, token))?;
            state.promises.grant(name, token, until)
        });
    }

    /// An engine refused a request because the lock is held. The request arrived at that true time.
    pub fn refused(&self, owner: &str, name: &str, arrived: u64) {
        self.check(|state, _| match state.free_since.get(name).copied().unwrap_or(Some(0)) {
            Some(free) if free < arrived && !state.loses_writes => violated(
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
            && state.is_promised(violation.guarantee)
        {
            state.violation = Some(violation.clone());
            drop(state);
            self.world.log(|| format!("VIOLATION {violation}"));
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
