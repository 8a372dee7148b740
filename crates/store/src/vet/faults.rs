//! Promises under faults. They affect only connections of this process, which are interrupted and delayed.

mod connections;
pub(super) mod contention;
mod streams;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use super::Proxy;
use crate::conformance::{Fixture, Violation, WAIT_MAX, ensure};
use crate::{Expected, Key, Revision, StoreError, Written};

/// Time limit of a request through the proxy, as set in the driver's URL.
pub(super) const FAULT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a request counts as hanging.
const REQUEST_MAX: Duration = Duration::from_secs(30);

/// Keys that are read to see whether any request bypasses the proxy.
const KEYS_ASKED: usize = 8;

/// A fault that is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Connections are closed, also during a request.
    Cut,
    /// Responses are delayed and lost.
    Answer,
    /// Requests are delayed, and arrive after the client has given up.
    Late,
    /// No data gets through in either direction for a while.
    Partition,
    /// A client is paused during a write.
    Pause,
    /// Many clients write one key at once.
    Race,
}

impl Fault {
    /// All faults.
    pub const ALL: [Fault; 6] =
        [Fault::Cut, Fault::Answer, Fault::Late, Fault::Partition, Fault::Pause, Fault::Race];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Cut => "cut",
            Fault::Answer => "answer",
            Fault::Late => "late",
            Fault::Partition => "partition",
            Fault::Pause => "pause",
            Fault::Race => "race",
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = || Fault::ALL.map(Fault::name).join(", ");
        let fault = Fault::ALL.into_iter().find(|fault| fault.name() == text);
        fault.ok_or_else(|| format!("there is no fault `{text}`; the faults are {}", names()))
    }
}

/// A promise and the fault under which it is checked.
pub(super) struct Trial {
    pub(super) name: &'static str,
    pub(super) fault: Fault,
    pub(super) run: TrialKind,
}

/// The connections that a trial needs.
pub(super) enum TrialKind {
    /// Two direct connections.
    Plain(for<'a> fn(&'a Fixture, Duration) -> BoxFuture<'a, Result<(), Violation>>),
    /// One connection through the proxy, and a direct one.
    Proxied(for<'a> fn(&'a Proxied, Duration) -> BoxFuture<'a, Result<(), Violation>>),
}

/// A fixture whose `store` leads through the proxy, and whose `other` does not.
pub(super) struct Proxied {
    pub(super) fixture: Fixture,
    pub(super) proxy: Arc<Proxy>,
}

macro_rules! trials {
    ($($fault:ident $kind:ident $module:ident :: $name:ident,)*) => {
        /// All trials, in their order.
        pub(super) const TRIALS: &[Trial] = &[
            $(Trial {
                name: stringify!($name),
                fault: Fault::$fault,
                run: TrialKind::$kind(|context, span| Box::pin($module::$name(context, span))),
            }),*
        ];
    };
}
trials! {
    Race Plain contention::exactly_one_racer_wins_each_round,
    Pause Plain contention::a_paused_write_reports_its_true_outcome,
    Cut Proxied connections::a_disconnected_client_gets_errors_and_recovers,
    Cut Proxied connections::an_interrupted_write_reports_its_true_outcome,
    Cut Proxied streams::a_watch_has_no_gap_after_disconnects,
    Cut Proxied streams::a_subscriber_is_notified_of_a_disconnect,
    Cut Proxied contention::a_counter_stays_correct_while_connections_break,
    Answer Proxied connections::a_write_with_a_lost_response_reports_its_true_outcome,
    Late Proxied connections::a_late_write_does_not_overwrite_a_newer_one,
    Partition Proxied streams::a_watch_has_no_gap_after_a_partition,
}

impl Proxied {
    /// Whether all requests go through the proxy, also after a disconnect. Some drivers ask a server for the
    /// addresses of the others, and connect to them directly.
    pub(super) async fn carries_all_requests(&self) -> Result<bool, Violation> {
        // Each key may be stored on another server.
        let keys: Vec<Key> =
            (0..KEYS_ASKED).map(|number| self.fixture.key(&format!("wire-{number}"))).collect();
        self.proxy.down();
        let asking = keys.iter().map(|key| within_limit(self.fixture.store.get(key)));
        let answers = futures::future::join_all(asking).await;
        self.proxy.up();
        for answer in answers {
            if answer?.is_ok() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Ends all faults, and waits until the driver works again.
    pub(super) async fn restore_connection(&self) -> Result<(), Violation> {
        self.proxy.up();
        self.proxy.let_go();
        let key = self.fixture.key("again");
        let begun = tokio::time::Instant::now();
        loop {
            match within_limit(self.fixture.store.get(&key)).await? {
                Ok(_) => return Ok(()),
                Err(error) => {
                    let is_patient = begun.elapsed() < WAIT_MAX;
                    ensure!(
                        is_patient,
                        "the connection works again, but the driver reports: {error}"
                    );
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// The result of a request, which must end within [`REQUEST_MAX`].
async fn within_limit<T>(asking: impl Future<Output = T>) -> Result<T, Violation> {
    let said = tokio::time::timeout(REQUEST_MAX, asking).await;
    said.map_err(|_| Violation(format!("a request did not end within {} s", REQUEST_MAX.as_secs())))
}

/// Checks the reported outcome of a creation of `key` that had no competitor. Only a write can confirm it, since
/// reads may be stale.
async fn check_outcome(
    fixture: &Fixture,
    key: &Key,
    outcome: &Result<Written, StoreError>,
) -> Result<(), Violation> {
    match outcome {
        Ok(Written::At(_)) => {
            let is_free = is_still_absent(fixture, key).await?;
            ensure!(!is_free, "an acknowledged write is missing");
        }
        Ok(Written::Conflict) => {
            return Err(Violation("a write conflicted with itself: it was sent twice".into()));
        }
        Err(error) if error.is_unknown() => {}
        Err(error) => {
            let is_free = is_still_absent(fixture, key).await?;
            ensure!(is_free, "`{error}` means that nothing happened, but the row exists");
        }
    }
    Ok(())
}

/// Whether another client can create the key. If so, no earlier creation has succeeded or ever will.
async fn is_still_absent(fixture: &Fixture, key: &Key) -> Result<bool, Violation> {
    let value = Some(crate::conformance::bytes("settled"));
    let written = fixture.other.write_if(key, value, Expected::Absent).await?;
    Ok(matches!(written, Written::At(_)))
}

/// Writes over the direct connection.
async fn write_directly(
    fixture: &Fixture,
    key: &Key,
    value: &str,
    expected: Expected,
) -> Result<Revision, Violation> {
    let value = Some(crate::conformance::bytes(value));
    crate::conformance::revision_of(fixture.other.write_if(key, value, expected).await?)
}
