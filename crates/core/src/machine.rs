//! The state machine: it executes all commands on locks, sessions, tables and API keys.
//!
//! `state` holds what is stored and the indexes over it. Each other module adds one rule or one group of
//! commands to [`Machine`]. For each batch the machine first ends everything that is due (`expiry`), then
//! executes the commands in order. Both record answers, outcomes and changes in [`Applied`].

mod acquire;
mod api_keys;
mod attributes;
pub(crate) mod capacity;
mod checks;
pub(crate) mod comparison;
mod convert;
mod dated_delay;
mod deadlock;
mod end;
mod expiry;
mod hand_over;
mod inspection;
mod jobs;
mod listeners;
mod lists;
mod nested;
mod operator;
mod pause;
mod queue;
pub(crate) mod record;
mod release;
mod renew;
mod request;
mod session;
pub(crate) mod single_record;
mod snapshot;
pub(crate) mod state;
mod tables;
mod tokens;
mod transaction;
mod view;
mod wait_graph;

use crate::answer::{Answer, OperatorAction};
use crate::change::{Action, Applied, Change, LockChange, Settled};
use crate::command::{Batch, Command};
use crate::id::{Revision, TicketId, Token, lease_key};

use crate::stored::format::FormatVersion;
use crate::text::{KeyName, LockName, Reason};
use crate::time::{Time, WallTime};
use checks::RuleResult;
use state::extensions::Extensions;
use state::lock::Lock;
use state::tables::Tables;
use state::ticket::Ticket;
use state::{Index, State};

/// The deterministic state of a Tenure server: locks, queues, sessions, request ids, API keys and tables.
///
/// The same batches give the same answers and the same state, on every node and after every restart.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    state: State,
    /// Not part of `State`, because that is also the format of a single lock's record in a database.
    tables: Tables,
    extensions: Extensions,
    format: FormatVersion,
    index: Index,
    /// The result of the current batch so far.
    applied: Applied,
    mode: Mode,
    /// Of a single record.
    loaded: record::LoadedRecord,
}

/// What the state of a machine covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    /// All locks, sessions, tables and keys.
    #[default]
    Complete,
    /// One lock, whose record is stored in a database. Its sessions have records of their own.
    SingleRecord,
}

impl Machine {
    /// An empty machine at time zero.
    pub fn new() -> Self {
        Self::default()
    }

    /// Ends everything that is due, then executes the commands in order.
    ///
    /// Machine time never goes back: a batch with an earlier time takes effect at the current machine time.
    pub fn apply(&mut self, batch: &Batch) -> Applied {
        self.date_keys_before(batch);
        self.state.now = self.state.now.max(batch.now);
        self.state.wall = batch.wall;
        self.process_deadlines();
        self.purge_old_records();
        let mut answers = Vec::with_capacity(batch.commands.len());
        for command in &batch.commands {
            self.raise_format(command.version());
            answers.push(self.execute(command).unwrap_or_else(Answer::Refused));
        }
        let applied = std::mem::take(&mut self.applied);
        Applied { answers, ..applied }
    }

    fn execute(&mut self, command: &Command) -> RuleResult<Answer> {
        match command {
            Command::Tick | Command::RaiseFormat { .. } => Ok(Answer::Done),
            Command::NewTerm => Ok(self.begin_term()),
            Command::RaiseEpoch { epoch } => self.raise_epoch(*epoch),
            Command::Acquire(acquire) => self.acquire(acquire),
            Command::Renew(renew) => self.renew(renew),
            Command::Release(release) => self.release(release),
            Command::Cancel(cancel) => self.cancel(cancel),
            Command::Detach(detach) => Ok(self.detach(*detach)),
            Command::Convert(convert) => self.convert(convert),
            Command::HandOver(hand_over) => self.hand_over(hand_over),
            Command::Recall(recall) => self.recall(recall),
            Command::Break(breaking) => self.break_grants(breaking),
            Command::Resize(resize) => self.resize(resize),
            Command::OpenSession(open) => self.open_session(open),
            Command::KeepAlive { session } => self.keep_alive(session),
            Command::EndSession(end) => self.end_session(end),
            Command::PutKey(record) => self.put_key(record),
            Command::RemoveKey { name, .. } => self.remove_key(name),
            Command::WriteRow(write) => self.write_row(write),
            Command::MakeTable { table } => self.make_table(table),
            Command::DropTable { table } => Ok(self.drop_table(table)),
            Command::TakeIds(take) => self.take_ids(take),
            Command::AnnounceListeners { tickets, open } => {
                Ok(self.announce_listeners(tickets, *open))
            }
            Command::Absent { tickets, within, gives_back } => {
                Ok(self.mark_absent(tickets, *within, *gives_back))
            }
            Command::Shorten(shorten) => self.shorten(shorten),
            Command::Amend(amend) => self.amend(amend),
            Command::RenewByToken(renew) => self.renew_by_token(renew),
            Command::Transaction(transaction) => self.transact(transaction),
            Command::EndDelay(end) => self.end_only_delay(end),
            Command::Job(command) => self.change_job(command),
        }
    }

    /// Machine time.
    pub fn now(&self) -> Time {
        self.state.now
    }

    /// The date of the last batch.
    pub fn wall(&self) -> WallTime {
        self.state.wall
    }

    /// The revision of the last change.
    pub fn revision(&self) -> Revision {
        Revision(self.state.revision)
    }

    /// Whether no client has got a token or stored anything. The Redis port's own row and sessions do not count.
    pub fn is_unused(&self) -> bool {
        (self.state.epoch, self.state.grants) == (0, 0)
            && self.stats().rows == 0
            && self.state.keys.is_empty()
            && self.extensions.jobs.is_empty()
    }

    /// The version that a program must know to use this state.
    pub fn format(&self) -> FormatVersion {
        self.format
    }

    /// Raises the format version, unless it is as high already.
    pub fn raise_format(&mut self, to: FormatVersion) {
        self.format = self.format.max(to);
    }

    /// The time of the next deadline.
    pub fn next_deadline(&self) -> Option<Time> {
        let periods_end = Some(self.extensions.periods_end).filter(|end| *end > self.state.now);
        self.index.deadlines.next().into_iter().chain(periods_end).min()
    }

    fn next_ticket(&mut self) -> TicketId {
        self.state.tickets_made += 1;
        TicketId(self.state.tickets_made)
    }

    fn ticket(&self, id: TicketId) -> &Ticket {
        self.state.tickets.get(&id).expect("an indexed ticket exists")
    }

    fn ticket_mut(&mut self, id: TicketId) -> &mut Ticket {
        self.mark_changed(id);
        self.state.tickets.get_mut(&id).expect("an indexed ticket exists")
    }

    fn known_lock(&self, name: &LockName) -> &Lock {
        self.state.locks.get(name).expect("a ticket's lock exists")
    }

    fn lock_mut(&mut self, name: &LockName) -> &mut Lock {
        self.state.locks.get_mut(name).expect("a ticket's lock exists")
    }

    /// The ticket of a live lease.
    pub fn ticket_of_lease(&self, hash: &[u8; 32]) -> Option<TicketId> {
        self.index.leases.get(&lease_key(hash)).copied()
    }

    /// Adds a change of one lock of a ticket to the feed.
    fn record_change(
        &mut self,
        id: TicketId,
        name: &LockName,
        action: Action,
        attribution: Attribution<'_>,
    ) {
        self.state.revision += 1;
        let ticket = self.state.tickets.get(&id).expect("an indexed ticket exists");
        let part = ticket.part(name);
        let token = part.map(|part| part.token).filter(|token| *token != Token::default());
        let span = if ticket.is_granted() && action != Action::Granted {
            ticket.held_for(self.state.now)
        } else {
            ticket.waited(self.state.now)
        };
        let under = self.outer_lock(id);
        let attributes = self.shown_attributes(id, ticket).map(Box::new);
        self.applied.changes.push(Change::Lock(LockChange {
            at: Some(self.state.wall),
            under,
            attributes,
            revision: Revision(self.state.revision),
            name: name.clone(),
            action,
            claim: part.map(|part| part.claim),
            token,
            owner: Some(ticket.display_owner(id)),
            session: ticket.session(),
            note: ticket.note.clone(),
            by: attribution.by.cloned(),
            reason: attribution.reason.cloned(),
            micros: u64::try_from(span.as_micros()).unwrap_or(u64::MAX),
        }));
    }

    /// Adds a change of a lock itself to the feed, when it has no ticket to report.
    fn record_lock_change(
        &mut self,
        name: &LockName,
        action: Action,
        attribution: Attribution<'_>,
    ) {
        self.state.revision += 1;
        self.applied.changes.push(Change::Lock(LockChange {
            by: attribution.by.cloned(),
            reason: attribution.reason.cloned(),
            at: Some(self.state.wall),
            ..LockChange::new(Revision(self.state.revision), name.clone(), action)
        }));
    }

    fn settle(&mut self, ticket: TicketId, outcome: Settled) {
        self.applied.settled.push((ticket, outcome));
    }
}

/// The operator or client that caused a change, if it is not the holder's own doing.
#[derive(Clone, Copy, Default)]
struct Attribution<'a> {
    by: Option<&'a KeyName>,
    reason: Option<&'a Reason>,
}

impl<'a> Attribution<'a> {
    fn of(force: &'a OperatorAction) -> Self {
        Attribution { by: Some(&force.by), reason: Some(&force.reason) }
    }

    /// The operator's action, if it is one: a hand-over has no reason.
    fn operator_action(&self) -> Option<OperatorAction> {
        let (by, reason) = self.by.zip(self.reason)?;
        Some(OperatorAction { by: by.clone(), reason: reason.clone() })
    }
}
