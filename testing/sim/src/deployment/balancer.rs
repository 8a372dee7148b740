//! A load balancer: one address for all servers. New connections go to the servers that it considers ready, in turn. It
//! leaves open connections alone.

use std::time::Duration;

use parking_lot::Mutex;

use super::Deployment;

/// The state of a load balancer.
#[derive(Default)]
pub(super) struct Balancer(Mutex<Targets>);

#[derive(Default)]
struct Targets {
    ready: Vec<usize>,
    /// Connections so far.
    opened: usize,
}

impl Balancer {
    /// The server of a new connection; `None` if it considers none ready.
    pub(super) fn next_server(&self) -> Option<usize> {
        let mut targets = self.0.lock();
        targets.opened += 1;
        let place = targets.opened.checked_rem(targets.ready.len())?;
        Some(targets.ready[place])
    }
}

impl Deployment {
    /// Starts the health checks of the load balancer. Each result takes effect with the next check, so it notices a
    /// change after one to two intervals.
    pub(crate) fn start_balancer(&self, interval: Duration) {
        let deployment = self.clone();
        self.world.spawn(async move {
            loop {
                let ready = (0..deployment.shared_servers).filter(|n| deployment.is_ready(*n));
                let ready = ready.collect();
                deployment.world.sleep(interval).await;
                deployment.balancer.0.lock().ready = ready;
            }
        });
    }
}
