//! What runs beside a lock task: another caller in its session, or another program that has its lease.

use std::sync::Arc;
use std::time::Duration;

use tenure::api::{ConvertRequest, Mode, Seconds};
use tenure::{Grant, Tenure};
use tenure_core::{Claim, Want};
use tenure_service::{Backend, Service};

use super::raw_lease::NoHost;
use super::{Client, LockTask};
use crate::deployment::identity;
use crate::world::Node;

/// The requests of another caller. They can leave more gaps in the session's numbers than a record keeps.
const CALLER_REQUESTS: u32 = 24;
/// How long a script waits for an upgrade.
const UPGRADE_WAIT: Duration = Duration::from_secs(1);

impl Client {
    /// Makes many short requests beside a task. Most of them are refused.
    pub(super) async fn call_beside(&self, tenure: &Tenure, task: &LockTask) {
        for round in 0..CALLER_REQUESTS {
            self.pause().await;
            let short = self.with_rng(|rng| task.draw_for_caller(rng, round, &self.limits));
            self.deployment.world.count("requests of a second caller");
            self.use_grant(tenure, short).await;
        }
    }

    /// Holds a grant while a script upgrades and downgrades its first lock. The library does not learn of that.
    pub(super) async fn hold_for_script(&self, task: &LockTask, grant: &Grant) -> Option<()> {
        let mut wants = task.wants.clone();
        wants[0].claim = Claim::Shared;
        let script = async {
            for mode in [Mode::Shared, Mode::Exclusive, Mode::Shared, Mode::Exclusive] {
                self.pause().await;
                self.convert_by_lease(&wants[0], grant, mode).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            held = self.hold(&wants, grant, task.holds_for) => held,
            never = script => never,
        }
    }

    async fn convert_by_lease(&self, want: &Want, grant: &Grant, mode: Mode) {
        let name = want.name.clone();
        let mut request = ConvertRequest::new(grant.lease(), mode);
        request.wait = Some(Seconds(UPGRADE_WAIT));
        let convert = move |node: Node, backend: Arc<dyn Backend>| async move {
            let service = Service::with_runtime(backend, Arc::new(NoHost), Arc::new(node));
            service.convert(&identity(), name, request, None).await.is_ok()
        };
        let converted =
            self.deployment.visit(&self.node, self.any_server(), self.patience(), convert);
        if matches!(converted.await, Ok(true)) && mode == Mode::Exclusive {
            self.deployment.world.count("upgrades by another program");
        }
    }
}
