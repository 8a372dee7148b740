//! The background work for incidents: samples wait chains, stores incidents, and deletes old ones.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, join5};
use parking_lot::Mutex;
use tenure_api::{Incident, today};
use tenure_core::{
    Answer, Change, Command, Condition, KeyName, Page, Put, Refusal, Revision, RowKey, RowName,
    RowValue, RowView, SubmitError, TableName, Topic, WriteRow, long_timer,
};
use tokio::sync::Notify;
use tokio::sync::broadcast::error::RecvError;

use super::intake::{Intake, PER_MINUTE_MAX, kind_of};
use super::retention::surplus;
use super::roots::{RootHistory, SAMPLE_INTERVAL};
use super::{incident_in, keys, runs};
use crate::{CountedEvent, Error, Host, Identity, Service};

/// Locks with waiters in one round of samples. The next round continues after them.
const ROUND_LOCKS_MAX: usize = 64;
const ROUND_TIME_MAX: Duration = Duration::from_millis(50);
/// The pause after a round as a multiple of its time.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Over a database a sample takes reads, which shorter waits are not worth.
const SAMPLED_WAIT_MIN: Duration = Duration::from_millis(250);
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(2);
const WRITE_ATTEMPTS_MAX: usize = 300;
/// The time between two writes of a count that rises.
const REPEATS_INTERVAL: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);
/// Minutes between two deletions of old incidents while there are no new ones.
const IDLE_MINUTES_MAX: usize = 10;

/// Records the incidents that one server sees.
pub struct IncidentRecorder {
    kept: Duration,
    long_wait: Duration,
    identity: Identity,
    intake: Mutex<Intake>,
    arrival: Notify,
    roots: Mutex<RootHistory>,
    has_stored: AtomicBool,
    /// The first changes arrive while the backend opens, before there is a host.
    host: OnceLock<Arc<dyn Host>>,
}

impl fmt::Debug for IncidentRecorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IncidentRecorder").field("kept", &self.kept).finish_non_exhaustive()
    }
}

impl IncidentRecorder {
    /// Keeps incidents for `kept`; zero records none. A granted wait is an incident if it was longer than `long_wait`.
    pub fn new(kept: Duration, long_wait: Duration) -> Self {
        let identity = Identity {
            name: KeyName::new("server").expect("`server` is a key name"),
            roles: Vec::new(),
            prefixes: tenure_core::Prefixes::default(),
            ttl_max: None,
            quota: None,
            sha256: None,
            operators_elsewhere: false,
        };
        let (intake, arrival, roots, has_stored, host) = Default::default();
        IncidentRecorder { kept, long_wait, identity, intake, arrival, roots, has_stored, host }
    }

    /// Takes the incidents among changes that were just committed. Waits for no I/O.
    pub fn observe(&self, changes: &[Change]) {
        for change in super::without_takeovers(changes) {
            if let Change::Lock(change) = change
                && let Some(kind) = kind_of(change, self.long_wait)
                && !self.kept.is_zero()
                && let Some(incident) = Incident::of(kind, change)
            {
                self.add(incident);
            }
        }
    }

    /// Works until it is dropped.
    pub fn run<'a>(&'a self, service: &'a Service) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.host.get_or_init(|| service.host.clone());
            let repeats = self.flush_repeats(service);
            let (missed, stores) = (self.take_missed_runs(service), self.store_all(service));
            join5(missed, self.sample(service), stores, repeats, self.clean_up(service)).await;
        })
    }

    fn add(&self, incident: Incident) {
        let keys = self.host.get().map(|host| host.key_prefixes()).unwrap_or_default();
        let is_accepted = self.intake.lock().add(incident, &keys, today());
        if !is_accepted && let Some(host) = self.host.get() {
            host.count(CountedEvent::LimitReached("incidents", PER_MINUTE_MAX as u64));
        }
        self.arrival.notify_one();
    }

    async fn take_missed_runs(&self, service: &Service) {
        let mut missed_runs = service.missed_runs.subscribe();
        while !self.kept.is_zero() {
            match missed_runs.recv().await {
                Ok(incident) => self.add(incident),
                Err(RecvError::Lagged(count)) => self.intake.lock().dropped += count,
                Err(RecvError::Closed) => return,
            }
        }
    }

    async fn flush_repeats(&self, service: &Service) {
        while !self.kept.is_zero() {
            service.runtime.sleep(REPEATS_INTERVAL).await;
            self.intake.lock().flush_repeats();
            self.arrival.notify_one();
        }
    }

    async fn sample(&self, service: &Service) {
        let (mut after, mut pause) = (String::new(), SAMPLE_INTERVAL);
        while !self.kept.is_zero() {
            service.runtime.sleep(pause).await;
            let began = today();
            // During an outage, which the backend reports, roots stay unknown.
            after = self.sample_round(service, &after).await.unwrap_or_default();
            pause = (today().since(began) * PAUSE_FACTOR).clamp(SAMPLE_INTERVAL, PAUSE_MAX);
        }
    }

    /// Returns the name after which the next round begins.
    async fn sample_round(&self, service: &Service, after: &str) -> Result<String, Error> {
        let deadline = service.runtime.now() + ROUND_TIME_MAX;
        let status = service.backend.status();
        let wait_min = status.store.map_or(Duration::ZERO, |_| SAMPLED_WAIT_MIN);
        let page = Page { waited: true, ..Page::by_name("", after, ROUND_LOCKS_MAX) };
        let locks = service.backend.local_locks(&page).await?;
        for (count, lock) in (1..).zip(&locks) {
            if status.ready
                && lock.longest_wait >= Some(wait_min)
                && let Ok(current) = service.backend.lock(&lock.name).await
                && let Ok(chain) = service.observed_wait_chain(&self.identity, current).await
            {
                let waiters = lock.queue_length.saturating_sub(lock.standby);
                self.roots.lock().add(&lock.name, &chain, waiters, today());
            }
            if count == ROUND_LOCKS_MAX || count < locks.len() && service.runtime.now() > deadline {
                return Ok(lock.name.to_string());
            }
        }
        Ok(String::new())
    }

    async fn store_all(&self, service: &Service) {
        loop {
            let Some((mut incident, seen_at)) = self.intake.lock().take() else {
                self.arrival.notified().await;
                continue;
            };
            self.roots.lock().explain(&mut incident, seen_at);
            if incident.run.is_some()
                && let Ok(Some(job)) = service.backend.job(&incident.name).await
            {
                runs::complete(&mut incident, &job);
            }
            if self.store_with_retries(service, &incident).await {
                self.has_stored.store(true, Ordering::Relaxed);
            } else {
                self.intake.lock().dropped += 1;
            }
        }
    }

    async fn store_with_retries(&self, service: &Service, incident: &Incident) -> bool {
        for _ in 0..WRITE_ATTEMPTS_MAX {
            match self.store(service, keys::key_of(incident), incident).await {
                Ok(None | Some(Refusal::Limit(_))) => return true,
                // Another server was faster: the next attempt merges the two.
                Ok(Some(Refusal::RowExists { .. } | Refusal::RowConflict { .. })) => {}
                Ok(Some(_)) => return false,
                Err(_) => service.runtime.sleep(WRITE_RETRY_DELAY).await,
            }
        }
        false
    }

    /// Adds what the stored row lacks. If the tables are full, the incident is kept in memory.
    pub(super) async fn store(
        &self,
        service: &Service,
        key: RowKey,
        incident: &Incident,
    ) -> Result<Option<Refusal>, SubmitError> {
        let name = row_named(key.clone());
        let row = service.backend.row(&name).await?;
        let stored = row.as_ref().and_then(incident_in);
        let unstored = service.unstored_incidents.lock().get(&key).and_then(incident_in);
        let incident = stored.iter().chain(&unstored).cloned().fold(incident.clone(), merged);
        if row.is_some() && stored.is_none_or(|stored| stored == incident) {
            service.unstored_incidents.lock().remove(&key);
            return Ok(None);
        }
        let json = serde_json::to_string(&incident).expect("an incident is JSON");
        let value = RowValue::new(json).expect("its texts and its chain are bounded");
        // Readers select by the topic, without parsing the value.
        let topic = Topic::new(incident.name.as_str()).ok();
        let put = Put::Value { value: value.clone(), topic: topic.clone(), session: None };
        let condition = row.map_or(Condition::Absent, |row| Condition::At(row.revision));
        let reply = service.backend.submit(self.write(name, condition, put)).await?;
        let Answer::Refused(refusal) = reply.answer else {
            service.unstored_incidents.lock().remove(&key);
            return Ok(None);
        };
        if let Refusal::Limit(denied) = &*refusal {
            service.host.count(CountedEvent::LimitReached(denied.limit, denied.max));
            let row =
                RowView { key: key.clone(), value, revision: Revision(0), topic, session: None };
            service.unstored_incidents.lock().insert(key, row);
        }
        Ok(Some(*refusal))
    }

    /// Moves incidents from memory to the table, until one fails.
    pub(crate) async fn store_unstored(&self, service: &Service) {
        let rows = Vec::from_iter(service.unstored_incidents.lock().values().cloned());
        for row in rows {
            if let Some(incident) = incident_in(&row)
                && self.store(service, row.key, &incident).await != Ok(None)
            {
                return;
            }
        }
    }

    async fn clean_up(&self, service: &Service) {
        for minute in (0..IDLE_MINUTES_MAX).cycle() {
            service.runtime.sleep(long_timer(MINUTE)).await;
            let count = std::mem::take(&mut self.intake.lock().dropped);
            if count > 0 {
                tracing::warn!(
                    event = "incidents_dropped",
                    count,
                    "these incidents could not be stored, and are missing from `tenure incidents`"
                );
            }
            if self.has_stored.swap(false, Ordering::Relaxed) || minute == 0 {
                // The backend reports its outage, and a later minute deletes the rest.
                let _ = self.delete_surplus(service).await;
            }
            self.store_unstored(service).await;
        }
    }

    pub(super) async fn delete_surplus(&self, service: &Service) -> Result<(), Error> {
        let oldest = today().before(self.kept);
        let (mut expired, mut names, mut stored) = (Vec::new(), Vec::new(), Vec::new());
        let add = |row: RowView| {
            if keys::parse(&row.key).is_some_and(|(at, _)| at < oldest) {
                expired.push(row.key);
            } else if let Some(incident) = incident_in(&row) {
                names.push(row.key);
                stored.push(incident);
            }
            true
        };
        service.visit_incident_rows(String::new(), add).await?;
        let surplus = surplus(&stored, &service.host.key_prefixes());
        for index in surplus.marked {
            stored[index].limit_reached = true;
            self.store(service, names[index].clone(), &stored[index]).await?;
        }
        expired.extend(surplus.deleted.into_iter().map(|index| names[index].clone()));
        for key in expired {
            service.unstored_incidents.lock().remove(&key);
            let deletion = self.write(row_named(key), Condition::Present, Put::Nothing);
            service.backend.submit(deletion).await?;
        }
        Ok(())
    }

    fn write(&self, name: RowName, condition: Condition, put: Put) -> Command {
        let caller = self.identity.caller();
        Command::WriteRow(Box::new(WriteRow { caller, name, condition, put, request: None }))
    }
}

/// The longest chain and the highest count win: a server that has just started knows less, and over a database only the
/// server of a nested request knows its link.
fn merged(new: Incident, mut stored: Incident) -> Incident {
    let known = |it: &Incident| (it.root.as_ref().map(|root| root.through.len()), it.blocked);
    if known(&stored) < known(&new) {
        (stored.root, stored.blocked) = (new.root.clone(), new.blocked);
    }
    let known =
        |it: &Incident| it.run.as_ref().map(|run| (run.host.is_some(), run.detail.is_some()));
    if known(&stored) < known(&new) {
        stored.run = new.run;
    }
    stored.count = stored.count.max(new.count);
    stored.limit_reached |= new.limit_reached;
    stored
}

fn row_named(key: RowKey) -> RowName {
    RowName::new(TableName::of_incidents(), key).expect("the name of the table is short")
}
