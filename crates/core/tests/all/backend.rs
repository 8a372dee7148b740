//! Uses a machine as the two backends do: the log's with snapshots, and a database's with one record.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::*;

/// The machine of the log is restored from its snapshot after this many batches.
const BATCHES_PER_RESTART: u64 = 16;
/// Number of open sessions beside a record.
const RECORD_SESSIONS: u64 = 3;
const RECORD_SESSION_TTL: Duration = Duration::from_secs(10);

/// Pins store it, so new variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Storage {
    Log,
    Record,
}

impl Storage {
    /// The formats at which it executes commands, in rising order. Only the log replays old ones.
    pub(crate) fn formats(self) -> Vec<FormatVersion> {
        let first = match self {
            Storage::Log => FormatVersion::FIRST,
            Storage::Record => FormatVersion::OLDEST_WRITTEN,
        };
        (first.get()..=FormatVersion::LATEST.get()).map(FormatVersion::new).collect()
    }
}

/// What a backend does beside a batch. All but the first are for records. Pins store it, so new variants go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Operation {
    RaiseFormat(FormatVersion),
    /// Ends the oldest session, and opens another one.
    ReplaceSession(SessionEnd),
    /// The position in [`RecordState::deadlines`].
    ForceDeadline(usize),
    ExtendGrace(TicketId),
    MarkPresent(TicketId),
    Undo(TicketId),
    Collect(TicketId),
}

pub(crate) struct Backend {
    /// The state after the last batch.
    pub(crate) machine: Machine,
    /// The same as a snapshot or record.
    pub(crate) stored: Vec<u8>,
    storage: Storage,
    format: FormatVersion,
    batches: u64,
    sessions: Range<u64>,
    sequences: BTreeMap<SessionId, Sequences>,
    /// Of a record: the machines of two coordinators, which load the state instead of opening its bytes.
    coordinators: [Machine; 2],
    saved: Arc<RecordState>,
    /// False after a command that no coordinator applies to the record of a lock.
    has_only_lock: bool,
}

impl Backend {
    pub(crate) fn new(storage: Storage, format: FormatVersion) -> Self {
        let mut machine = match storage {
            Storage::Log => Machine::new(),
            Storage::Record => Machine::new_single_record(0, 0),
        };
        machine.raise_format(format);
        let stored = if storage == Storage::Log { machine.snapshot() } else { machine.close() };
        let (sessions, sequences) = (1..1 + RECORD_SESSIONS, BTreeMap::new());
        let (coordinators, saved) = Default::default();
        Backend {
            machine,
            stored,
            storage,
            format,
            batches: 0,
            sessions,
            sequences,
            coordinators,
            saved,
            has_only_lock: true,
        }
    }

    /// Applies the commands that the format has.
    pub(crate) fn apply(&mut self, batch: &Batch, operations: &[Operation]) -> Applied {
        let mut commands = Vec::new();
        for operation in operations {
            if let Operation::RaiseFormat(to) = *operation {
                self.format = to;
                commands.extend((self.storage == Storage::Log).then(|| raise_in_log(to)));
            }
        }
        commands.extend(batch.commands.iter().map(|it| within(self.format, it)));
        let batch = Batch { commands, ..*batch };
        match self.storage {
            Storage::Log => self.apply_to_log(&batch),
            Storage::Record => self.apply_to_record(&batch, operations),
        }
    }

    fn apply_to_log(&mut self, batch: &Batch) -> Applied {
        let applied = self.machine.apply(batch);
        self.stored = self.machine.snapshot();
        self.batches += 1;
        if self.batches.is_multiple_of(BATCHES_PER_RESTART) {
            self.machine = Machine::restore(&self.stored).expect("it was just written");
        }
        applied
    }

    fn apply_to_record(&mut self, batch: &Batch, operations: &[Operation]) -> Applied {
        let mut machine = self.open(self.machine.now());
        let applied = self.execute(&mut machine, batch, operations);
        self.has_only_lock &= !batch.commands.iter().any(is_of_other_record);
        if self.has_only_lock {
            self.check_loading(batch, operations, &applied, machine.clone());
        }
        let replaced = replaced_sessions(operations);
        self.sessions = self.sessions.start + replaced..self.sessions.end + replaced;
        self.sequences = machine.sequences().map(|(id, used)| (id, used.clone())).collect();
        self.stored = machine.close();
        let (mut reopened, now) = (self.open(machine.now()), machine.now());
        self.attach(&mut reopened, now, self.sessions.clone());
        self.machine = reopened;
        applied
    }

    /// A machine that follows the record by its differences decides like one that has decoded all of it.
    fn check_loading(
        &mut self,
        batch: &Batch,
        operations: &[Operation],
        applied: &Applied,
        mut whole: Machine,
    ) {
        self.batches += 1;
        let writer = usize::from(self.batches % 8 < 3);
        let mut machine = std::mem::take(&mut self.coordinators[writer]);
        let (before, expected) = (self.saved.clone(), whole.save());
        // Some writes conflict, and are decided again.
        for _ in 0..=u64::from(self.batches.is_multiple_of(3)) {
            machine.load(&before, self.machine.now(), self.format);
            let Applied { answers, settled, changes } =
                self.execute(&mut machine, batch, operations);
            assert_eq!(
                (&answers, &settled, &changes),
                (&applied.answers, &applied.settled, &applied.changes)
            );
            self.saved = machine.save();
            assert_eq!(self.saved, expected);
        }
        self.coordinators[writer] = machine;
        let bytes =
            postcard::to_stdvec(&(expected.head(), expected.tickets())).expect("plain data");
        let (head, tickets) = postcard::from_bytes(&bytes).expect("it was just written");
        assert_eq!(RecordState::new(head, tickets), *expected);
    }

    /// In the order of the database backend. A collected grant is reported as settled.
    fn execute(&self, machine: &mut Machine, batch: &Batch, operations: &[Operation]) -> Applied {
        let live = self.sessions.start + replaced_sessions(operations)..self.sessions.end;
        self.attach(machine, batch.now, live);
        for operation in operations {
            self.prepare(machine, operation, batch.now);
        }
        let mut applied = machine.apply(&Batch { commands: vec![], ..*batch });
        for operation in operations {
            match operation {
                Operation::ReplaceSession(end) => {
                    machine.end_attached_session(SessionId(self.sessions.start), end);
                }
                Operation::MarkPresent(ticket) => machine.mark_present(*ticket),
                Operation::Undo(ticket) => machine.undo(*ticket),
                _ => {}
            }
        }
        let Applied { answers, settled, changes } = machine.apply(batch);
        applied.answers = answers;
        applied.settled.extend(settled);
        applied.changes.extend(changes);
        for operation in operations {
            if let Operation::Collect(ticket) = *operation {
                let collected = machine.collect(ticket).map(Box::new).map(Settled::Granted);
                applied.settled.extend(collected.map(|outcome| (ticket, outcome)));
            }
        }
        applied
    }

    fn prepare(&self, machine: &mut Machine, operation: &Operation, now: Time) {
        match *operation {
            Operation::ReplaceSession(_) => {
                machine.attach_ended_session(&attached(self.sessions.start), now);
            }
            Operation::ForceDeadline(position) => {
                if let Some((deadline, _)) =
                    RecordState::of(machine).deadlines(machine.now()).get(position)
                {
                    machine.force_deadline(*deadline);
                }
            }
            Operation::ExtendGrace(ticket) => {
                machine.extend_grace(ticket, now + limits::WAITER_GRACE);
            }
            _ => {}
        }
    }

    fn open(&self, written_at: Time) -> Machine {
        let mut machine = Machine::open(written_at, &self.stored).expect("it was just written");
        machine.raise_format(self.format);
        machine
    }

    fn attach(&self, machine: &mut Machine, now: Time, sessions: Range<u64>) {
        for id in sessions {
            machine.attach_session(&attached(id), now);
        }
        for (id, numbers) in &self.sequences {
            machine.restore_sequences(*id, numbers.clone());
        }
    }
}

/// The command, or a tick if the format lacks it.
pub(crate) fn within(format: FormatVersion, command: &Command) -> Command {
    if command.version() <= format { command.clone() } else { Command::Tick }
}

/// The entry that has raised a log. Versions without [`Command::RaiseFormat`] wrote their newest command, with arguments
/// that match nothing.
fn raise_in_log(to: FormatVersion) -> Command {
    const WORD: &str = "format";
    let name = LockName::new(WORD).expect("a word is a name");
    match to {
        FormatVersion::NESTING => {
            Command::Absent { tickets: Vec::new(), within: Duration::ZERO, gives_back: false }
        }
        FormatVersion::SHORTEN => Command::Shorten(Box::new(Shorten {
            name,
            lease: [0; 32],
            ttl: Duration::ZERO,
            if_expires_at: Time::ZERO,
            attributes: Attributes::default(),
        })),
        FormatVersion::END_DELAY => Command::EndDelay(Box::new(EndDelay {
            caller: Caller::new(KeyName::new(WORD).expect("a word is a name")),
            scope: NameScope::Under(Vec::new()),
            name,
            reason: Reason::new(WORD).expect("a word is a reason"),
        })),
        to => Command::RaiseFormat { to },
    }
}

/// The handle of a session beside a record.
pub(crate) fn record_session(id: SessionId) -> SessionHandle {
    SessionHandle { id, secret: SessionSecret::from_random([5; 32]) }
}

fn attached(id: u64) -> AttachedSession {
    let SessionHandle { id, secret } = record_session(SessionId(id));
    let key = KeyName::new("local").expect("valid key name");
    AttachedSession { id, secret, key, ttl: RECORD_SESSION_TTL, expires_in: RECORD_SESSION_TTL }
}

fn replaced_sessions(operations: &[Operation]) -> u64 {
    operations.iter().any(|it| matches!(it, Operation::ReplaceSession(_))).into()
}

fn is_of_other_record(command: &Command) -> bool {
    use Command::*;
    matches!(
        command,
        RaiseEpoch { .. }
            | PutKey(_)
            | OpenSession(_)
            | KeepAlive { .. }
            | EndSession(_)
            | WriteRow(_)
            | MakeTable { .. }
            | TakeIds(_)
    )
}
