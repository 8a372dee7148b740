//! Our locks on a database: through the engine, as a server uses it, and through the library, as a program does.

use std::sync::Arc;
use std::time::Duration;

use tenure::{Grant, Tenure};
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;
use tenure_core::{
    Acquire, Answer, Caller, Command, KeyName, Lease, LeaseRecord, LockName, Release, Settled,
    Target,
};
use tenure_database::{Database, Options, Outcome, Reply, Scope};
use tenure_runtime::SystemRuntime;
use tenure_store::Store;

use super::failed;

/// Longer than the measurement.
const TTL: Duration = Duration::from_secs(600);

/// The caller of all requests.
fn caller() -> Caller {
    Caller::new(KeyName::new("bench").expect("is a key's name"))
}

/// 32 random bytes.
fn random_bytes() -> Result<[u8; 32], BenchError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

/// An engine over a store.
pub(super) struct Engine(pub(super) Database);

impl Engine {
    /// Opens one in the runtime of the caller.
    pub(super) async fn open(store: Arc<dyn Store>) -> Result<Self, BenchError> {
        let runtime = Arc::new(SystemRuntime::current());
        let options =
            Options { store, scope: Scope::All, runtime, observer: None, format_version: None };
        Database::open(options).await.map(Engine).map_err(failed)
    }
}

/// One client of an engine.
pub(super) struct EngineClient {
    database: Database,
    name: LockName,
    /// The hash of the lease that it holds.
    lease: [u8; 32],
}

impl Contender for Engine {
    type Client = EngineClient;

    async fn client(&self, lock: &str) -> Result<EngineClient, BenchError> {
        let name = LockName::new(lock).map_err(|_| failed("no lock can have this name"))?;
        Ok(EngineClient { database: self.0.clone(), name, lease: [0; 32] })
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl EngineClient {
    async fn ask(&mut self, wait: Duration) -> Result<Reply, BenchError> {
        let lease = LeaseRecord::Plain(Lease::from_random(random_bytes()?));
        self.lease = lease.hash();
        let acquire = Acquire {
            caller: caller(),
            lease,
            wait,
            ..Acquire::exclusive(self.name.as_str(), TTL)
        };
        self.database.submit(Command::Acquire(Box::new(acquire))).await.map_err(failed)
    }
}

impl Client for EngineClient {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        match self.ask(Duration::ZERO).await?.answer {
            Answer::Granted(_) => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        let reply = self.ask(TTL).await?;
        match (reply.answer, reply.outcome) {
            (Answer::Granted(_), _) => Ok(()),
            (Answer::Queued(_), Some(outcome)) => granted(outcome).await,
            (other, _) => Err(unexpected(&other)),
        }
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        let release = Release {
            caller: caller(),
            name: Some(self.name.clone()),
            target: Target::Lease(self.lease),
            names: vec![],
            request: None,
            receipt: None,
        };
        let released = self.database.submit(Command::Release(Box::new(release))).await;
        match released.map_err(failed)?.answer {
            Answer::Released(released) if released.released => Ok(()),
            other => Err(unexpected(&other)),
        }
    }
}

async fn granted(outcome: Outcome) -> Result<(), BenchError> {
    match outcome.await {
        Ok(Settled::Granted(_)) => Ok(()),
        Ok(Settled::Refused(refusal)) => Err(failed(format!("{refusal:?}"))),
        Err(_) => Err(failed("another connection waits in our place")),
    }
}

/// An answer that the measurement does not expect.
fn unexpected(answer: &Answer) -> BenchError {
    failed(format!("{answer:?}"))
}

/// The library, with its own session and thread.
pub(super) struct Library(pub(super) Tenure);

pub(super) struct LibraryClient {
    tenure: Tenure,
    lock: String,
    grant: Option<Grant>,
}

impl Contender for Library {
    type Client = LibraryClient;

    async fn client(&self, lock: &str) -> Result<LibraryClient, BenchError> {
        Ok(LibraryClient { tenure: self.0.clone(), lock: lock.to_owned(), grant: None })
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Client for LibraryClient {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        self.grant = Some(self.tenure.lock(&self.lock).acquire().await.map_err(failed)?);
        Ok(())
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        self.grant = Some(self.tenure.lock(&self.lock).wait(TTL).acquire().await.map_err(failed)?);
        Ok(())
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        match self.grant.take() {
            Some(grant) => grant.release().await.map(drop).map_err(failed),
            None => Err(failed("nothing is held")),
        }
    }
}
