//! Our server, used by one program with the Rust library: its tasks share one connection.

use tenure::{Grant, Tenure};
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;
use tenure_bench::{BenchError, Options};

/// A program that is connected to the server.
pub(crate) struct Library {
    tenure: Tenure,
    process: Option<Process>,
}

impl Library {
    pub(crate) async fn connect(options: &Options) -> Result<Self, BenchError> {
        let connect = Tenure::at(&options.url).api_key(options.api_key.as_deref().unwrap_or(""));
        let tenure = connect.connect().await.map_err(|error| failed("connecting", &error))?;
        Ok(Library { tenure, process: options.server_pid.map(Process) })
    }
}

impl Contender for Library {
    type Client = Task;

    async fn client(&self, lock: &str) -> Result<Task, BenchError> {
        Ok(Task { tenure: self.tenure.clone(), lock: lock.to_owned(), grant: None })
    }

    fn process(&self) -> Option<Process> {
        self.process
    }
}

/// A task of the program, with its own lock.
pub(crate) struct Task {
    tenure: Tenure,
    lock: String,
    grant: Option<Grant>,
}

impl Client for Task {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        let acquired = self.tenure.lock(&*self.lock).try_acquire().await;
        let acquired = acquired.map_err(|error| failed("acquire", &error))?;
        self.grant = acquired.granted();
        if self.grant.is_some() { Ok(()) } else { Err(BenchError::answer("acquire", "it is held")) }
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        let acquired = self.tenure.lock(&*self.lock).acquire().await;
        self.grant = Some(acquired.map_err(|error| failed("acquire", &error))?);
        Ok(())
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        let Some(grant) = self.grant.take() else { return Ok(()) };
        grant.release().await.map_err(|error| failed("release", &error))?;
        Ok(())
    }
}

pub(crate) fn failed(doing: &str, error: &dyn std::error::Error) -> BenchError {
    BenchError::answer(doing, error.to_string())
}
