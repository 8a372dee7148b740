//! An operator restarts one server after the other with the latest format version.

use std::time::Duration;

use tenure_core::FormatVersion;

use super::{RunState, crash, start_server};
use crate::engine::Scope;

/// The longest time between two restarts.
const RESTART_INTERVAL_MAX: Duration = Duration::from_secs(3);

/// Begins the upgrade at this true time. The end of the faults interrupts it.
pub(super) fn begin_at(state: &RunState, at: Duration) {
    let (world, deployment, store) =
        (state.world.clone(), state.deployment.clone(), state.store.clone());
    let (factory, faults_enabled) = (state.factory.clone(), state.faults_enabled.clone());
    state.world.spawn(async move {
        world.sleep(at).await;
        factory.set_format(FormatVersion::LATEST);
        let mut server = 0;
        while server < deployment.shared_servers() && *faults_enabled.lock() {
            if crash(&deployment, server) {
                start_server(&deployment, &store, &factory, server, Scope::All);
                deployment.server(server).lock().is_restarting = false;
                server += 1;
            }
            world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, RESTART_INTERVAL_MAX))).await;
        }
        // A cluster counts that itself.
        let format = deployment.backend(0).map(|backend| backend.format_version());
        if factory.cluster().is_none() && format == Some(FormatVersion::LATEST) {
            world.count("format versions raised");
        }
    });
}
