//! The final checks, when the faults are over and all clients have finished.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure::{AcquireError, Error, LossReason, Permits, ReleaseError, Tenure, Weight};

use super::RunState;
use crate::client::{Client, LOCKS, POOL};
use crate::deployment::Url;
use crate::world::{Clock, World};

/// How long it may take then until an unused lock is granted, in true time.
const PROBE_MAX: Duration = Duration::from_secs(30);
/// The TTL of the grants that show it.
const PROBE_TTL: Duration = Duration::from_secs(5);
/// How long it may take until every reader has all changes, and all rows of ended sessions are gone, in true time.
const SETTLED_MAX: Duration = Duration::from_secs(60);
/// How long it may take to add a node again, in true time: one attempt can take a minute.
const HEALED_MAX: Duration = Duration::from_secs(180);

impl RunState {
    /// Checks that the last node that is new or lost its disk gets its vote, and that all nodes are ready then.
    pub(super) fn cluster_is_healed(&self) {
        if self.is_healed.lock().is_none() {
            return;
        }
        let has_vote = || *self.is_healed.lock() == Some(true);
        let unready = || (0..self.scopes.len()).find(|server| !self.deployment.is_ready(*server));
        let failed = || self.checker.violation().is_some();
        self.run_for(HEALED_MAX, || failed() || has_vote() && unready().is_none());
        if !has_vote() {
            self.checker.report("G5", "a node with an empty disk was never added".to_owned());
        } else if let Some(server) = unready() {
            self.checker.report("G5", format!("server {server} never became ready"));
        }
    }

    /// Checks that each job runs again.
    pub(super) fn jobs_run(&self) {
        let node = self.world.add_node("the last client", Clock::TRUE);
        let any = self.clients[0].lock().clone();
        let client =
            Client { number: self.clients.len(), node: node.clone(), url: Url::All, ..any };
        let found = Arc::new(Mutex::new(None));
        let result = found.clone();
        node.spawn(Box::pin(async move {
            let stuck = client.find_stuck_job().await;
            *result.lock() = Some(stuck);
        }));
        self.run_for(20 * PROBE_MAX, || {
            self.checker.violation().is_some() || found.lock().is_some()
        });
        match found.lock().take() {
            Some(None) => {}
            Some(Some(job)) => self.checker.report("jobs", format!("`{job}` never runs again")),
            None => self.checker.report("jobs", "a start after the faults never ends".to_owned()),
        }
    }

    /// Checks that each lock can be acquired, and that nothing is left in any record.
    pub(super) fn locks_are_free(&self) {
        let failed = || self.checker.violation().is_some();
        let found = Arc::new(Mutex::new(None));
        self.start_probe(found.clone());
        self.run_for(10 * PROBE_MAX, || failed() || found.lock().is_some());
        match found.lock().take() {
            _ if failed() => {}
            Some(Ok(())) => {
                // A cluster may execute the last commands with an unknown outcome only now.
                if self.factory.cluster().is_some() {
                    self.last_lives_end();
                }
                self.nothing_is_left();
            }
            Some(Err(stuck)) => self.checker.report("G5", stuck),
            None => self.checker.report("G5", "a probe got no response".to_owned()),
        }
    }

    /// Checks that every reader got every change, and that no row of an ended session is left.
    pub(super) fn tables_are_settled(&self) {
        let failed = || self.checker.violation().is_some();
        self.run_for(SETTLED_MAX, || failed() || self.checker.still_to_come().is_none());
        if let Some((guarantee, what)) = self.checker.still_to_come() {
            self.checker.report(guarantee, what);
        }
    }

    /// Acquires each lock once, when no client needs it any more. It takes each from another server, and gives the library
    /// only that one: otherwise the library would hide a server that never recovers.
    fn start_probe(&self, found: Arc<Mutex<Option<Result<(), String>>>>) {
        let deployment = self.deployment.clone();
        let node = self.world.add_node("the probe", Clock::TRUE);
        // Nodes may still be paused, or have just been replaced. With a database, everything is at rest.
        let grace = self.factory.cluster().map_or(Duration::ZERO, |_| PROBE_MAX);
        node.clone().spawn(Box::pin(async move {
            let mut stuck = Ok(());
            let servers = (0..deployment.shared_servers()).cycle();
            for (name, server) in LOCKS.iter().chain([&POOL.0]).zip(servers) {
                if stuck.is_ok() {
                    let tenure =
                        deployment.connect(&node, Url::One(server), PROBE_TTL, false, None).await;
                    stuck = probe_one(&deployment.world, &tenure, name, grace).await;
                }
            }
            *found.lock() = Some(stuck);
        }));
    }

    /// Checks that no record has a holder or a waiter.
    fn nothing_is_left(&self) {
        for (name, record) in self.checker.locks() {
            if !record.holders.is_empty() || !record.queue.is_empty() {
                self.checker.report("G5", format!("something is left of `{name}`: {record:?}"));
            }
        }
    }
}

/// Acquires all of a lock and releases it, or returns why that failed. Calls without an answer are repeated for `grace`.
async fn probe_one(
    world: &World,
    tenure: &Tenure,
    name: &str,
    grace: Duration,
) -> Result<(), String> {
    let began = world.now();
    let elapsed = || Duration::from_micros(world.now() - began);
    let mut request = tenure.lock(name);
    if name == POOL.0 {
        let (permits, weight) = Permits::new(POOL.1).zip(Weight::new(POOL.1)).expect("a few");
        request = tenure.semaphore(name, permits).weight(weight);
    }
    let request = request.ttl(PROBE_TTL).wait(PROBE_MAX);
    let grant = loop {
        match request.clone().acquire().await {
            Ok(grant) => break grant,
            Err(AcquireError::Other(Error::Unavailable { .. } | Error::Unknown { .. }))
                if elapsed() < grace => {}
            Err(error) => {
                let elapsed = elapsed();
                return Err(format!(
                    "`{name}` is not used, but after {elapsed:?} an acquire got: {error}"
                ));
            }
        }
    };
    match grant.release().await {
        Ok(()) => Ok(()),
        // A late command of an operator broke the grant.
        Err(ReleaseError::Lost(loss)) if matches!(loss.reason, LossReason::Broken(_)) => Ok(()),
        // The grant expires. Whether it does is checked afterwards.
        Err(_) if !grace.is_zero() => Ok(()),
        Err(error) => Err(format!("a release of `{name}` got: {error}")),
    }
}
