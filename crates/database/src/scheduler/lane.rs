//! What a call of the database is for. The task that makes the call carries this, so the code in between need not.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_core::{Command, KeyName, Target, WorkClass};
use tenure_store::Request;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

tokio::task_local! {
    static WORK: Arc<Work>;
    static KEY: Option<KeyName>;
}

/// Runs a request of an API key. Its reads, lists and messages, which name no key, then take turns with those of other keys.
pub fn on_behalf_of<F: Future>(
    key: Option<KeyName>,
    request: F,
) -> impl Future<Output = F::Output> {
    KEY.scope(key, request)
}

/// Work that waits in one queue. Lanes take turns, so a backlog in one hardly delays the others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lane {
    pub(crate) class: WorkClass,
    pub(crate) activity: Activity,
    /// `None`: the work is the coordinator's own, or its request names no API key.
    pub(crate) key: Option<KeyName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    Health,
    /// Of a session whose client has proved its identity.
    KeepAlive,
    /// A keep-alive whose write waits for the others of its round.
    KeepAliveRound,
    /// Of a known lease.
    Renewal,
    /// A command with a lease or session that is not known here. Any client can send any number of these.
    Lookup,
    /// Any other command.
    Command,
    ApiKeys,
    Expiry,
    /// Serves clients that are in a lock's queue already.
    Waiters,
    Read,
    /// Of a lock that is known to be held.
    HolderRead,
    List,
    /// Lists many records, or catches up with them.
    Scan,
    Message,
    Maintenance,
}

impl Lane {
    pub(crate) const HEALTH: Lane = Lane::new(WorkClass::Essential, Activity::Health);
    pub(crate) const KEEP_ALIVE: Lane = Lane::new(WorkClass::Essential, Activity::KeepAlive);
    pub(crate) const API_KEYS: Lane = Lane::new(WorkClass::Essential, Activity::ApiKeys);
    pub(crate) const EXPIRY: Lane = Lane::new(WorkClass::Essential, Activity::Expiry);
    pub(crate) const CATCH_UP: Lane = Lane::new(WorkClass::Essential, Activity::Scan);
    pub(crate) const SCAN: Lane = Lane::new(WorkClass::New, Activity::Scan);
    pub(crate) const READ: Lane = Lane::new(WorkClass::New, Activity::Read);
    pub(crate) const HOLDER_READ: Lane = Lane::new(WorkClass::New, Activity::HolderRead);
    pub(crate) const RESYNC: Lane = Lane::new(WorkClass::Background, Activity::Scan);
    pub(crate) const MAINTENANCE: Lane = Lane::new(WorkClass::Background, Activity::Maintenance);

    const fn new(class: WorkClass, activity: Activity) -> Self {
        Lane { class, activity, key: None }
    }

    /// For the row and the sessions of the Redis port itself.
    pub(crate) fn of_redis_port() -> Self {
        Lane {
            key: Some(KeyName::of_redis_port()),
            ..Lane::new(WorkClass::Essential, Activity::Renewal)
        }
    }

    /// Redis clients read locks before they renew or release them. `holder` is an API key that holds one of them.
    pub(crate) fn of_redis_read(holder: Option<KeyName>) -> Self {
        match holder {
            None => Lane::new(WorkClass::Essential, Activity::Read).of_current_key(),
            key => Lane { class: WorkClass::Essential, activity: Activity::HolderRead, key },
        }
    }

    pub(crate) fn of_command(command: &Command, is_known: impl Fn(&Target) -> bool) -> Self {
        let if_known =
            |target, activity| if is_known(&target) { activity } else { Activity::Lookup };
        let activity = match command {
            _ if command.is_of_redis_port() => return Lane::of_redis_port(),
            Command::KeepAlive { session } => {
                if_known(Target::Session(*session), Activity::KeepAlive)
            }
            Command::Renew(renew) => if_known(renew.target, Activity::Renewal),
            Command::Amend(amend) => if_known(Target::Lease(amend.lease), Activity::Renewal),
            Command::Shorten(shorten) => if_known(Target::Lease(shorten.lease), Activity::Renewal),
            Command::RenewByToken(_) => Activity::Renewal,
            Command::Release(release) => if_known(release.target, Activity::Command),
            Command::PutKey(_) | Command::RemoveKey { .. } => Activity::ApiKeys,
            _ => Activity::Command,
        };
        Lane { class: command.class(), activity, key: command.key().cloned() }
    }

    /// For a call by a task that has no lane.
    pub(super) fn of_request(request: Request<'_>) -> Self {
        let lane = match request {
            Request::List(_) => Lane::new(WorkClass::New, Activity::List),
            Request::Publish(_) => Lane::new(WorkClass::New, Activity::Message),
            _ => Lane::READ,
        };
        lane.of_current_key()
    }

    /// This lane, for the key [on whose behalf](on_behalf_of) the task runs.
    pub(crate) fn of_current_key(self) -> Self {
        Lane { key: KEY.try_with(Clone::clone).ok().flatten(), ..self }
    }

    /// The lane of this task.
    pub(crate) fn current() -> Option<Lane> {
        Work::current()?.lane(0)
    }

    /// Runs a future whose calls wait in this lane. Tasks that it spawns do not inherit it.
    pub(crate) fn run<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        Work::new(vec![self]).run(future)
    }
}

/// Calls on behalf of one or more lanes. A lock's worker serves several, and gains that of each command which arrives: a
/// renewal does not wait while the acquire before it waits for its turn.
#[derive(Debug)]
pub(crate) struct Work {
    lanes: Mutex<Vec<Lane>>,
    lane_added: Notify,
    /// The number of the last call, if that was a read.
    last_read: Mutex<Option<u64>>,
}

impl Work {
    /// The lanes must differ.
    pub(crate) fn new(lanes: Vec<Lane>) -> Arc<Self> {
        Arc::new(Work {
            lanes: Mutex::new(lanes),
            lane_added: Notify::new(),
            last_read: Mutex::default(),
        })
    }

    pub(crate) fn run<F: Future>(self: Arc<Self>, future: F) -> impl Future<Output = F::Output> {
        WORK.scope(self, future)
    }

    pub(crate) fn add_lane(&self, lane: &Lane) {
        let mut lanes = self.lanes.lock();
        if !lanes.contains(lane) {
            lanes.push(lane.clone());
            self.lane_added.notify_waiters();
        }
    }

    pub(super) fn current() -> Option<Arc<Self>> {
        WORK.try_with(Arc::clone).ok()
    }

    pub(super) fn lane(&self, index: usize) -> Option<Lane> {
        self.lanes.lock().get(index).cloned()
    }

    pub(super) fn lane_with_min(&self, measure: impl Fn(&Lane) -> usize) -> Option<Lane> {
        self.lanes.lock().iter().min_by_key(|lane| measure(lane)).cloned()
    }

    pub(super) fn lane_added(&self) -> Notified<'_> {
        self.lane_added.notified()
    }

    /// Orders the calls of a lane. A write has the rank of the read before it: a second wait would use up the TTL that it grants.
    pub(super) fn rank(&self, request: Request<'_>, number: u64) -> u64 {
        let mut last_read = self.last_read.lock();
        match request {
            Request::Write { .. } => last_read.take().unwrap_or(number),
            _ => *last_read.insert(number),
        }
    }
}
