//! Failures on demand, for the tests of programs that use this library: lost locks, delays, outages and lost answers,
//! on a log in memory. The client has a thread of its own and uses real time, so do not pause Tokio's clock: a timeout
//! around one of its calls would end at once.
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
//! script.strict().lose("report").await?;
//! let loss = grant.protect(work).await.unwrap_err();
//! assert_eq!(loss.name.as_str(), "report");
//! # Ok(())
//! # }
//! ```

use std::io::{self, Write};
use std::time::Duration;

use tenure_api::Code;

use crate::admin::Whose;
use crate::connect::Connect;
use crate::error::{ConnectError, Error, Refusal};
use crate::internal::faults::Faults;
use crate::tenure::Tenure;

/// Opens a new log in memory, with the script for its failures.
pub async fn connect() -> Result<(Tenure, Script), ConnectError> {
    with(Tenure::at("memory:")).await
}

/// Makes any connection, with the script for its failures.
pub async fn with(connect: Connect) -> Result<(Tenure, Script), ConnectError> {
    let tenure = connect.connect().await?;
    let script = Script { tenure: tenure.clone(), is_strict: false };
    Ok((tenure, script))
}

/// Orders failures of one connection while the program under test runs. Those with a number concern the next calls
/// that are not keep-alives or renewals.
#[derive(Debug, Clone)]
pub struct Script {
    tenure: Tenure,
    is_strict: bool,
}

impl Script {
    /// The script for a connection that [`simulation`](crate::simulation) has made.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    pub fn of(tenure: Tenure) -> Self {
        Script { tenure, is_strict: false }
    }

    /// A script whose [`lose`](Script::lose) and [`recall`](Script::recall) fail if the lock has no holder, as with a
    /// misspelled name. Otherwise they only print a warning.
    #[must_use]
    pub fn strict(&self) -> Self {
        Script { is_strict: true, ..self.clone() }
    }

    /// Breaks all grants of a lock, as an operator can.
    pub async fn lose(&self, name: &str) -> Result<(), Error> {
        let answer = self.tenure.admin().break_grant(name, Whose::Anyone, "a test took it").await?;
        self.check_held(name, answer.broken)
    }

    /// Requests that the holders of a lock release it, as an operator can.
    pub async fn recall(&self, name: &str, within: Duration, why: &str) -> Result<(), Error> {
        self.check_held(name, self.tenure.admin().recall(name, within, why, None).await?)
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

    fn check_held(&self, name: &str, holders: usize) -> Result<(), Error> {
        if holders > 0 {
            return Ok(());
        }
        let detail = format!("the test script has found no holder of lock `{name}`");
        if self.is_strict {
            return Err(Refusal::new(Code::NotFound, detail).into());
        }
        // Tests rarely have a logger, and Cargo hides what a passing test prints with `eprintln!`.
        let _unwritten = writeln!(io::stderr(), "warning: {detail}");
        Ok(())
    }

    fn faults(&self) -> &Faults {
        &self.tenure.client.faults
    }
}
