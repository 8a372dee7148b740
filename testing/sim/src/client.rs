//! A client. It takes locks or starts jobs with the Rust library; or it uses Redis keys, writes rows, works on resources, or
//! follows the changes of rows.
//!
//! The clients of rows and resources send commands themselves. They repeat requests that got no response, and count the
//! lifetime of a session by their own clock from when they sent the request, as `docs/reference/guarantees.md` says.

mod changes;
mod companions;
mod jobs;
mod lock_task;
mod locks;
mod nested_locks;
mod raw_lease;
mod redis_keys;
mod resources;
mod rows;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join;
use parking_lot::Mutex;
use tenure_core::{
    Answer, Command, EndSession, EndedBy, OpenSession, Refusal, RequestName, SessionHandle,
    SessionSecret, SubmitError, TableName,
};

pub use changes::Progress;
pub use lock_task::{Companion, Ending, GrantLifetime, LockTask, TaskLimits};
pub(crate) use lock_task::{LOCKS, POOL, lock};
pub use resources::ResourceJournal;
pub(crate) use resources::tables as tables_of_resources;
pub(crate) use rows::tables as tables_of_rows;
pub use tenure::simulation::InjectedBug as LibraryBug;

use crate::deployment::{Deployment, Url, caller, sure};
use crate::world::Node;

/// Every bug that can be injected into the library.
pub const LIBRARY_BUGS: [LibraryBug; 7] = [
    LibraryBug::KeepsItsConnection,
    LibraryBug::WaitsForEachServer,
    LibraryBug::KeepsOldValidityAfterUpgrade,
    LibraryBug::OmitsOuterLease,
    LibraryBug::ForgetsStoppedRuns,
    LibraryBug::HidesFailedRuns,
    LibraryBug::NeverCompares,
];

/// Attempts of one request before a client stops.
const TRIES_MAX: usize = 12;

/// A client between two crashes.
#[derive(Clone)]
pub struct Client {
    /// Its number.
    pub number: usize,
    /// The node that it runs on.
    pub node: Node,
    /// The servers that it uses.
    pub deployment: Deployment,
    /// How it reaches them. Only the library uses the load balancer.
    pub url: Url,
    /// The limits of its lock tasks.
    pub limits: TaskLimits,
    /// The bug that is injected into its library.
    pub bug: Option<LibraryBug>,
    /// Its journal, which survives a crash.
    pub journal: Arc<Mutex<ClientJournal>>,
}

/// What a client does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WorkloadKind {
    /// It takes locks.
    #[default]
    Locks,
    /// It takes locks under other locks.
    NestedLocks,
    /// It starts scheduled jobs.
    Jobs,
    /// It sets, changes and deletes Redis keys.
    RedisKeys,
    /// It writes rows.
    Rows,
    /// It works on resources.
    Resources,
    /// It follows the changes of rows.
    Changes,
}

/// What a client stores before it acts, so that it can continue after a crash.
#[derive(Debug, Default)]
pub struct ClientJournal {
    /// What it does.
    pub workload: WorkloadKind,
    /// The command about tables in progress.
    pub command: Option<Command>,
    /// Its work on resources.
    pub resources: ResourceJournal,
    /// The tables whose changes it follows.
    pub followed: Vec<TableName>,
    /// Its position in the feed.
    pub progress: Progress,
    /// The lock task in progress.
    pub task: Option<LockTask>,
    /// Its session for rows and resources.
    pub session: Option<SessionHandle>,
    /// The TTL of that session.
    pub session_ttl: Duration,
    /// Until when its session is certainly alive, by its own clock.
    pub session_sure_until: u64,
    /// When this many tasks are left, it does nothing until that true time.
    pub rest: Option<(u32, Duration)>,
    /// Tasks that are left.
    pub tasks_left: u32,
    /// Tasks so far.
    pub tasks: u32,
    /// Whether it has finished.
    pub is_done: bool,
}

impl Client {
    /// Starts it, or starts it again after a crash.
    pub fn start(self) {
        let node = self.node.clone();
        let known = {
            let mut journal = self.journal.lock();
            // A request can be repeated only if the client knows its id.
            journal.task = journal.task.take().filter(|task| task.life == GrantLifetime::Raw);
            journal.command = journal.command.take().filter(rows::is_repeatable);
            journal.session
        };
        if let Some(session) = known {
            self.clone().keep_alive(session);
        }
        node.spawn(Box::pin(async move { self.live().await }));
    }

    async fn live(&self) {
        let workload = self.journal.lock().workload;
        match workload {
            WorkloadKind::Locks => self.take_locks().await,
            WorkloadKind::NestedLocks => self.nest_locks().await,
            WorkloadKind::Jobs => self.start_jobs().await,
            WorkloadKind::RedisKeys => self.use_redis_keys().await,
            WorkloadKind::Rows => self.keep_rows().await,
            WorkloadKind::Resources => self.work_on_resources().await,
            WorkloadKind::Changes => self.follow_changes().await,
        }
    }

    /// The engine of its own program, if it has one.
    pub fn home(&self) -> Option<usize> {
        match self.url {
            Url::One(server) => Some(server),
            Url::All | Url::Balancer => None,
        }
    }

    /// The true time at which its long rest ends, if that rest is due.
    fn end_of_due_rest(&self) -> Option<Duration> {
        let journal = self.journal.lock();
        let is_free = journal.task.is_none() && journal.command.is_none();
        let (_, until) = journal.rest.filter(|(left, _)| journal.tasks_left <= *left && is_free)?;
        Some(until)
    }

    /// Does nothing for a long time, if that is due.
    async fn take_long_rest(&self) {
        let Some(until) = self.end_of_due_rest() else { return };
        self.deployment.world.count("long rests");
        self.close_session().await;
        let until = u64::try_from(until.as_micros()).expect("a span of a run");
        self.deployment.world.sleep_until(until).await;
        self.journal.lock().rest = None;
    }

    /// Returns the name of a new task, or `None` if all are done.
    fn begin_task(&self) -> Option<String> {
        let mut journal = self.journal.lock();
        journal.tasks_left = journal.tasks_left.checked_sub(1)?;
        journal.tasks += 1;
        Some(format!("request-{}-{}", self.number, journal.tasks))
    }

    /// Returns its session, or opens one.
    async fn session(&self) -> Option<SessionHandle> {
        let known = self.journal.lock().session;
        if known.is_some() {
            return known;
        }
        let ttl = self.with_rng(|rng| rng.span(Duration::from_secs(1), Duration::from_secs(6)));
        let command = Command::OpenSession(Box::new(OpenSession {
            caller: caller(),
            ttl,
            note: None,
            request: RequestName::Unnamed,
            secret: SessionSecret::from_random(self.random()),
        }));
        let sent = self.node.now();
        match self.ask(command).await {
            Ok(Answer::Opened(opened)) => {
                let mut journal = self.journal.lock();
                journal.session_sure_until = sent + sure(opened.expires_in);
                (journal.session, journal.session_ttl) = (Some(opened.session), opened.ttl);
                drop(journal);
                self.clone().keep_alive(opened.session);
                Some(opened.session)
            }
            _ => None,
        }
    }

    /// Keeps a session alive for as long as the client uses it. A late keep-alive is sent a second time.
    fn keep_alive(self, session: SessionHandle) {
        let node = self.node.clone();
        node.spawn(Box::pin(async move {
            let ttl = self.journal.lock().session_ttl;
            while self.journal.lock().session == Some(session) {
                let mut first = pin!(self.send_keep_alive(session));
                let sent = tokio::select! {
                    biased;
                    sent = &mut first => sent,
                    () = self.node.sleep(ttl / 9) => {
                        try_join(first, self.send_keep_alive(session)).await.map(drop)
                    }
                };
                if let Err(refusal) = sent {
                    return self.note_refusal(&refusal);
                }
                self.node.sleep(ttl / 3).await;
            }
        }));
    }

    async fn send_keep_alive(&self, session: SessionHandle) -> Result<(), Box<Refusal>> {
        let sent = self.node.now();
        match self.ask(Command::KeepAlive { session }).await {
            Ok(Answer::KeptAlive(kept)) => {
                let until = sent + sure(kept.expires_in);
                self.note_sure(session, until);
                let until = self.node.clock().true_time(until);
                self.deployment.checker.believe_session(session.id, until);
            }
            Ok(Answer::Refused(refusal)) => return Err(refusal),
            _ => {}
        }
        Ok(())
    }

    fn note_sure(&self, session: SessionHandle, until: u64) {
        let mut journal = self.journal.lock();
        if journal.session == Some(session) {
            journal.session_sure_until = until.max(journal.session_sure_until);
        }
    }

    /// Gives its session up if the refusal says that it has ended.
    fn note_refusal(&self, refusal: &Refusal) {
        self.deployment.world.count("refusals");
        if let Refusal::SessionEnded(_) = refusal {
            let session = self.journal.lock().session.take();
            if let Some(session) = session {
                self.deployment.checker.disbelieve_session(session.id);
            }
        }
    }

    async fn close_session(&self) {
        let Some(session) = self.journal.lock().session.take() else { return };
        self.deployment.checker.disbelieve_session(session.id);
        for _ in 0..TRIES_MAX {
            let by = EndedBy::Itself(session.secret);
            let end = EndSession { caller: caller(), id: session.id, by };
            let command = Command::EndSession(Box::new(end));
            if self.ask(command).await.is_ok() {
                return;
            }
            self.pause().await;
        }
    }

    async fn ask(&self, command: Command) -> Result<Answer, SubmitError> {
        let to = self.any_server();
        self.deployment.ask(&self.node, to, self.patience(), command).await
    }

    /// How long it waits for a response.
    fn patience(&self) -> Duration {
        Duration::from_secs(self.with_rng(|rng| *rng.pick(&[1, 3, 10])))
    }

    /// Its own engine, or any server.
    fn any_server(&self) -> usize {
        let servers = self.deployment.servers() as u64;
        self.home().unwrap_or_else(|| {
            usize::try_from(self.with_rng(|rng| rng.below(servers))).expect("below a length")
        })
    }

    async fn pause(&self) {
        let span = self.with_rng(|rng| rng.span(Duration::ZERO, Duration::from_millis(600)));
        self.node.sleep(span).await;
    }

    fn random(&self) -> [u8; 32] {
        self.with_rng(|rng| std::array::from_fn(|_| rng.next_u64().to_le_bytes()[0]))
    }

    fn with_rng<T>(&self, how: impl FnOnce(&mut crate::rng::Rng) -> T) -> T {
        self.deployment.world.with_rng(how)
    }
}
