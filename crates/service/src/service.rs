//! The service: one way from a request of the wire to its response, for every program that serves requests.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tenure_api::Incident;
use tenure_core::{
    Answer, Command, FormatVersion, KeyName, Lease, Refusal, RowKey, RowView, WallTime,
};
use tenure_runtime::Runtime;
use tokio::sync::broadcast;

use crate::backend::Backend;
use crate::error::Error;
use crate::host::{CountedEvent, Host, InProcess};
use crate::identity::Identity;
use crate::jobs::signals::JobSignals;
use crate::reply::Reply;
use crate::runtime::ServiceRuntime;
use crate::shares::Shares;

/// Incidents of missed runs that wait for the recorder.
const MISSED_RUNS_MAX: usize = 64;

/// Carries out requests on a backend; a cheap handle. Each method takes a request as it is on the wire and the caller's
/// identity. Whether the key has the role for the request is checked by the caller, before it reads the request.
#[derive(Clone)]
pub struct Service {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) shares: Arc<Shares>,
    pub(crate) job_signals: Arc<JobSignals>,
    /// Incidents for which the tables had no room. They are listed and deleted like the stored ones.
    pub(crate) unstored_incidents: Arc<Mutex<BTreeMap<RowKey, RowView>>>,
    /// Incidents that no change shows, on their way from a start to the recorder.
    pub(crate) missed_runs: broadcast::Sender<Incident>,
    /// The random bytes that all Redis leases of this service have in common.
    pub(crate) lease_tag: Arc<OnceLock<[u8; 4]>>,
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service").field("backend", &self.backend).finish_non_exhaustive()
    }
}

impl Service {
    /// The service of a server. Must be called within a tokio runtime.
    pub fn new(backend: Arc<dyn Backend>, host: Arc<dyn Host>) -> Self {
        Service::with_runtime(backend, host, Arc::new(ServiceRuntime::current()))
    }

    /// The service of a server whose timers and secrets come from `runtime`, as in the simulation.
    pub fn with_runtime(
        backend: Arc<dyn Backend>,
        host: Arc<dyn Host>,
        runtime: Arc<dyn Runtime>,
    ) -> Self {
        Service {
            backend,
            host,
            runtime,
            shares: Arc::default(),
            job_signals: Arc::default(),
            unstored_incidents: Arc::default(),
            missed_runs: broadcast::Sender::new(MISSED_RUNS_MAX),
            lease_tag: Arc::default(),
        }
    }

    /// The service of a program that serves only itself. Must be called within a tokio runtime.
    pub fn in_process(backend: Arc<dyn Backend>) -> Self {
        Service::new(backend, Arc::new(InProcess))
    }

    /// The backend.
    pub fn backend(&self) -> &Arc<dyn Backend> {
        &self.backend
    }

    /// The format version of the data, as far as this process knows it. It only rises.
    pub fn format_version(&self) -> FormatVersion {
        self.backend.format_version()
    }

    /// Submits a command to the backend, and shows it and its answer to the host.
    pub(crate) async fn execute(&self, command: Command) -> Result<Reply, Error> {
        if self.is_short_of_ids(&command) {
            Box::pin(self.admit_request_id(&command)).await?;
        }
        let number = self.host.submitting(&command);
        let reply = self.backend.submit_unboxed(command).await;
        self.host.answered(number, reply.as_ref().map(|reply| &reply.answer));
        Ok(reply?)
    }

    /// This service with a [backend for an API key](Backend::for_key), if that makes a difference.
    pub fn for_key(&self, key: &KeyName) -> Option<Service> {
        Some(Service { backend: self.backend.for_key(key)?, ..self.clone() })
    }

    /// Carries out a command that never waits.
    pub(crate) async fn submit(
        &self,
        identity: &Identity,
        command: Command,
    ) -> Result<Answer, Error> {
        match self.execute(command).await?.answer {
            Answer::Refused(refusal) => Err(self.refused(*refusal, identity)),
            answer => Ok(answer),
        }
    }

    /// The error of a refusal. Counts a limit that was reached.
    pub fn refused(&self, refusal: Refusal, identity: &Identity) -> Error {
        if let Refusal::Limit(denied) = &refusal {
            self.host.count(CountedEvent::LimitReached(denied.limit, denied.max));
        }
        Error::refusal(refusal, identity)
    }

    /// The date and time of this machine.
    pub(crate) fn date(&self) -> WallTime {
        WallTime::of(self.runtime.date())
    }

    /// A new random lease.
    pub(crate) fn new_lease(&self) -> Lease {
        Lease::from_random(self.random_bytes())
    }

    /// Random bytes that are fit for secrets.
    pub(crate) fn random_bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        for part in bytes.chunks_mut(size_of::<u64>()) {
            part.copy_from_slice(&self.runtime.random().to_le_bytes()[..part.len()]);
        }
        bytes
    }

    /// An error while the server is shutting down: clients are served by another one.
    pub fn refuse_while_draining(&self) -> Result<(), Error> {
        if self.host.is_draining() { Err(Error::draining(None)) } else { Ok(()) }
    }
}

/// The answer belongs to another command.
pub(crate) fn unexpected(answer: &Answer) -> Error {
    Error::bug(&format!("unexpected answer of the rules: {answer:?}"))
}
