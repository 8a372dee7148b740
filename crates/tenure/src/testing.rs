//! Failures on demand, for the tests of programs that use this library: lost locks, delays, outages and lost answers,
//! on a log in memory.
//!
//! ```
//! use std::time::Duration;
//! use tenure::testing;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let (tenure, script) = testing::connect().await?;
//! let grant = tenure.lock("report").acquire().await?;
//! let work = std::future::pending::<()>();
//! script.lose("report").await?;
//! let loss = grant.protect(work).await.unwrap_err();
//! assert_eq!(loss.name.as_str(), "report");
//! # Ok(())
//! # }
//! ```

use std::time::Duration;

use crate::admin::Whose;
use crate::connect::Connect;
use crate::error::{ConnectError, Error};
use crate::internal::faults::Faults;
use crate::tenure::Tenure;

/// Opens a new log in memory, with the script for its failures.
pub async fn connect() -> Result<(Tenure, Script), ConnectError> {
    with(Tenure::at("memory:")).await
}

/// Makes any connection, with the script for its failures.
pub async fn with(connect: Connect) -> Result<(Tenure, Script), ConnectError> {
    let tenure = connect.connect().await?;
    let script = Script { tenure: tenure.clone() };
    Ok((tenure, script))
}

/// Orders failures of one connection while the program under test runs. Those with a number concern the next calls
/// that are not keep-alives or renewals.
#[derive(Debug, Clone)]
pub struct Script {
    tenure: Tenure,
}

impl Script {
    /// The script for a connection that [`simulation`](crate::simulation) has made.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    pub fn of(tenure: Tenure) -> Self {
        Script { tenure }
    }

    /// Breaks all grants of a lock, as an operator can.
    pub async fn lose(&self, name: &str) -> Result<(), Error> {
        self.tenure.admin().break_grant(name, Whose::Anyone, "a test took it").await.map(|_| ())
    }

    /// Requests that the holders of a lock release it, as an operator can.
    pub async fn recall(&self, name: &str, within: Duration, why: &str) -> Result<(), Error> {
        self.tenure.admin().recall(name, within, why, None).await.map(|_| ())
    }

    /// Delays the next calls.
    pub fn delay_next(&self, calls: usize, by: Duration) {
        self.faults().delay_next(calls, by);
    }

    /// Lets the next calls fail without being executed.
    pub fn fail_next(&self, calls: usize) {
        self.faults().fail_next(calls);
    }

    /// Executes the next calls, but loses their answers.
    pub fn lose_next_answers(&self, calls: usize) {
        self.faults().lose_next_answers(calls);
    }

    /// Cuts the network until [`Script::reach`] is called: nothing is answered or renewed.
    pub fn cut(&self) {
        self.faults().cut(true);
    }

    /// Ends [`Script::cut`] and [`Script::stop_keep_alives`].
    pub fn reach(&self) {
        self.faults().cut(false);
        self.faults().stop_keep_alives(false);
    }

    /// Leaves keep-alives and renewals without an answer until [`Script::reach`] is called. Other calls are answered.
    pub fn stop_keep_alives(&self) {
        self.faults().stop_keep_alives(true);
    }

    fn faults(&self) -> &Faults {
        &self.tenure.client.faults
    }
}
