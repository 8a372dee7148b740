//! The background work for incidents: samples wait chains, stores incidents, and deletes old ones.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join3};
use parking_lot::Mutex;
use tenure_api::{Incident, today};
use tenure_core::{
    Answer, Change, Command, Condition, KeyName, Page, Put, Refusal, RowKey, RowName, RowValue,
    RowView, SubmitError, TableName, Topic, WriteRow,
};
use tokio::sync::Notify;

use super::intake::{Intake, kind_of};
use super::roots::{RootHistory, SAMPLE_INTERVAL};
use super::{incident_in, keys};
use crate::{Error, Identity, Service};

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
const MINUTE: Duration = Duration::from_secs(60);
/// Minutes between two deletions of old incidents while there are no new ones.
const IDLE_MINUTES_MAX: usize = 10;

/// Records the incidents that one server sees.
#[derive(Debug)]
pub struct IncidentRecorder {
    kept: Duration,
    long_wait: Duration,
    identity: Identity,
    intake: Mutex<Intake>,
    arrival: Notify,
    roots: Mutex<RootHistory>,
    has_stored: AtomicBool,
}

impl IncidentRecorder {
    /// Keeps incidents for `kept`; zero records none. A granted wait is an incident if it was longer than `long_wait`.
    pub fn new(kept: Duration, long_wait: Duration) -> Self {
        let identity = Identity {
            name: KeyName::new("server").expect("`server` is a key name"),
            roles: Vec::new(),
            prefixes: Vec::new(),
            ttl_max: None,
            quota: None,
            sha256: None,
            operators_elsewhere: false,
        };
        let (intake, arrival, roots, has_stored) = Default::default();
        IncidentRecorder { kept, long_wait, identity, intake, arrival, roots, has_stored }
    }

    /// Takes the incidents among changes that were just committed. Waits for no I/O.
    pub fn observe(&self, changes: &[Change]) {
        for change in changes {
            if let Change::Lock(change) = change
                && let Some(kind) = kind_of(change, self.long_wait)
                && !self.kept.is_zero()
            {
                self.intake.lock().add(kind, change, today());
                self.arrival.notify_one();
            }
        }
    }

    /// Works until it is dropped.
    pub fn run<'a>(&'a self, service: &'a Service) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            join3(self.sample(service), self.store_all(service), self.clean_up(service)).await;
        })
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
                && let Ok(chain) = service.wait_chain(&self.identity, &lock.name).await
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
            if self.store_with_retries(service, &incident).await {
                self.has_stored.store(true, Ordering::Relaxed);
            } else {
                self.intake.lock().dropped += 1;
            }
        }
    }

    async fn store_with_retries(&self, service: &Service, incident: &Incident) -> bool {
        for _ in 0..WRITE_ATTEMPTS_MAX {
            match self.store(service, incident).await {
                Ok(None) => return true,
                // Another server was faster: the next attempt compares the two chains.
                Ok(Some(Refusal::RowExists { .. } | Refusal::RowConflict { .. })) => {}
                Ok(Some(_)) => return false,
                Err(_) => service.runtime.sleep(WRITE_RETRY_DELAY).await,
            }
        }
        false
    }

    /// The longest chain wins: a server that has just started knows none, and over a database only the server of a
    /// nested request knows its link.
    pub(super) async fn store(
        &self,
        service: &Service,
        incident: &Incident,
    ) -> Result<Option<Refusal>, SubmitError> {
        let known = |it: &Incident| (it.root.as_ref().map(|root| root.through.len()), it.blocked);
        let name = row_named(keys::key_of(incident));
        let condition = match service.backend.row(&name).await? {
            None => Condition::Absent,
            Some(row) if incident_in(&row).is_some_and(|it| known(&it) < known(incident)) => {
                Condition::At(row.revision)
            }
            Some(_) => return Ok(None),
        };
        let json = serde_json::to_string(incident).expect("an incident is JSON");
        let value = RowValue::new(json).expect("its texts and its chain are bounded");
        // Readers select by the topic, without parsing the value.
        let topic = Topic::new(incident.name.as_str()).ok();
        let write = self.write(name, condition, Put::Value { value, topic, session: None });
        Ok(match service.backend.submit(write).await?.answer {
            Answer::Refused(refusal) => Some(*refusal),
            _ => None,
        })
    }

    async fn clean_up(&self, service: &Service) {
        for minute in (0..IDLE_MINUTES_MAX).cycle() {
            service.runtime.sleep(MINUTE).await;
            let count = self.intake.lock().begin_minute();
            if count > 0 {
                tracing::warn!(event = "incidents_dropped", count);
            }
            if self.has_stored.swap(false, Ordering::Relaxed) || minute == 0 {
                // The backend reports its outage, and a later minute deletes the rest.
                let _ = self.delete_surplus(service).await;
            }
        }
    }

    pub(super) async fn delete_surplus(&self, service: &Service) -> Result<(), Error> {
        let mut stored = Vec::new();
        let add = |row: RowView| {
            stored.push(row.key);
            true
        };
        service.visit_incident_rows(String::new(), add).await?;
        for key in keys::surplus(stored, today().before(self.kept)) {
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

fn row_named(key: RowKey) -> RowName {
    RowName::new(TableName::of_incidents(), key).expect("the name of the table is short")
}
