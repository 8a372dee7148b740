//! What a call of the database is for. Each function that makes calls for its caller takes this as an argument.

use parking_lot::Mutex;
use tenure_core::{Command, KeyName, Target, WorkClass};
use tokio::sync::Notify;

/// See [`Flow::priority`].
pub(super) const PRIORITIES: usize = 4;
pub(super) const RENEWAL_PRIORITY: usize = 0;
/// The first priorities are those of essential work.
pub(super) const ESSENTIAL_PRIORITIES: usize = 2;

/// Work that waits in one queue. Flows take turns, so a backlog in one hardly delays the others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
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

impl Flow {
    pub(crate) const HEALTH: Flow = Flow::new(WorkClass::Essential, Activity::Health);
    pub(crate) const KEEP_ALIVE: Flow = Flow::new(WorkClass::Essential, Activity::KeepAlive);
    pub(crate) const API_KEYS: Flow = Flow::new(WorkClass::Essential, Activity::ApiKeys);
    pub(crate) const EXPIRY: Flow = Flow::new(WorkClass::Essential, Activity::Expiry);
    pub(crate) const CATCH_UP: Flow = Flow::new(WorkClass::Essential, Activity::Scan);
    pub(crate) const SCAN: Flow = Flow::new(WorkClass::New, Activity::Scan);
    pub(crate) const READ: Flow = Flow::new(WorkClass::New, Activity::Read);
    pub(crate) const LIST: Flow = Flow::new(WorkClass::New, Activity::List);
    pub(crate) const MESSAGE: Flow = Flow::new(WorkClass::New, Activity::Message);
    pub(crate) const HOLDER_READ: Flow = Flow::new(WorkClass::New, Activity::HolderRead);
    pub(crate) const RESYNC: Flow = Flow::new(WorkClass::Background, Activity::Scan);
    pub(crate) const MAINTENANCE: Flow = Flow::new(WorkClass::Background, Activity::Maintenance);

    const fn new(class: WorkClass, activity: Activity) -> Self {
        Flow { class, activity, key: None }
    }

    /// For the row and the sessions of the Redis port itself.
    pub(crate) fn of_redis_port() -> Self {
        Flow {
            key: Some(KeyName::of_redis_port()),
            ..Flow::new(WorkClass::Essential, Activity::Renewal)
        }
    }

    /// Redis clients read locks before they renew or release them. `holder` is an API key that holds one of them.
    pub(crate) fn of_redis_read(holder: Option<KeyName>) -> Self {
        match holder {
            None => Flow::new(WorkClass::Essential, Activity::Read),
            key => Flow { class: WorkClass::Essential, activity: Activity::HolderRead, key },
        }
    }

    pub(crate) fn of_command(command: &Command, is_known: impl Fn(&Target) -> bool) -> Self {
        let if_known =
            |target, activity| if is_known(&target) { activity } else { Activity::Lookup };
        let activity = match command {
            _ if command.is_of_redis_port() => return Flow::of_redis_port(),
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
        Flow { class: command.class(), activity, key: command.key().cloned() }
    }

    /// 0 is the highest. Essential work has two: a late release costs time, but a late renewal costs the lock.
    pub(super) fn priority(&self) -> usize {
        use Activity::{Health, KeepAlive, KeepAliveRound, Renewal};
        match (self.class, self.activity) {
            (WorkClass::Essential, Health | KeepAlive | KeepAliveRound | Renewal) => {
                RENEWAL_PRIORITY
            }
            (WorkClass::Essential, _) => 1,
            (WorkClass::New, _) => 2,
            (WorkClass::Background, _) => 3,
        }
    }
}

/// Calls on behalf of one or more flows. A lock's worker serves several, and gains that of each command which arrives: a
/// renewal does not wait while the acquire before it waits for its turn.
#[derive(Debug)]
pub(crate) struct Flows {
    flows: Mutex<Vec<Flow>>,
    flow_added: Notify,
    /// The number of the last call, if that was a read.
    last_read: Mutex<Option<u64>>,
}

impl From<Flow> for Flows {
    fn from(flow: Flow) -> Self {
        Flows::new(vec![flow])
    }
}

impl Flows {
    /// The flows must differ.
    pub(crate) fn new(flows: Vec<Flow>) -> Self {
        Flows { flows: Mutex::new(flows), flow_added: Notify::new(), last_read: Mutex::default() }
    }

    pub(crate) fn add(&self, flow: &Flow) {
        let mut flows = self.flows.lock();
        if !flows.contains(flow) {
            flows.push(flow.clone());
            self.flow_added.notify_waiters();
        }
    }

    pub(super) fn all(&self) -> Vec<Flow> {
        self.flows.lock().clone()
    }

    pub(crate) fn most_urgent(&self) -> Flow {
        self.flows.lock().iter().min_by_key(|flow| flow.priority()).cloned().unwrap_or(Flow::READ)
    }

    /// The flow with this index, once it is added.
    pub(super) async fn wait_for(&self, index: usize) -> Flow {
        loop {
            let added = self.flow_added.notified();
            if let Some(flow) = self.flows.lock().get(index) {
                return flow.clone();
            }
            added.await;
        }
    }

    /// Orders the calls of a flow. A write has the rank of the read before it: a second wait would use up the TTL that it grants.
    pub(super) fn rank(&self, is_write: bool, number: u64) -> u64 {
        let mut last_read = self.last_read.lock();
        if is_write { last_read.take().unwrap_or(number) } else { *last_read.insert(number) }
    }
}
