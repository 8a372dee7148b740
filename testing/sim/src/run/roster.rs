//! Enrolls each server as a node of the Redis port.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_roster::Enrollments;
use tenure_runtime::Runtime;
use tenure_service::{Host, Service};

use super::state::RunState;
use crate::deployment::Deployment;
use crate::world::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// For each server, its ID and the IDs in its roster, if its last confirmation has succeeded.
type Views = Vec<Option<(u64, Vec<u64>)>>;

#[derive(Clone)]
pub(super) struct Rosters(Arc<Mutex<Views>>);

struct PlainHost;

impl Host for PlainHost {}

impl Rosters {
    pub(super) fn start(state: &RunState) -> Self {
        let servers = if state.drawn.has_roster { state.deployment.shared_servers() } else { 0 };
        let rosters = Rosters(Arc::new(Mutex::new(vec![None; servers])));
        for server in 0..servers {
            state
                .world
                .spawn(rosters.clone().enroll_after_each_start(state.deployment.clone(), server));
        }
        rosters
    }

    /// Whether each server can execute commands, and lists exactly the running ones, in the same order.
    pub(super) fn are_settled(&self) -> bool {
        let views = self.0.lock();
        let first = views.iter().flatten().map(|(_, listed)| listed).next();
        let is_right = |(id, listed): &(u64, Vec<u64>)| {
            Some(listed) == first && listed.contains(id) && listed.len() == views.len()
        };
        views.iter().all(|view| view.as_ref().is_some_and(is_right))
    }

    async fn enroll_after_each_start(self, deployment: Deployment, server: usize) {
        let mut enrolled = None;
        loop {
            deployment.world.sleep(POLL_INTERVAL).await;
            if enrolled.as_ref().is_none_or(Node::is_dead)
                && let Some(backend) = deployment.backend(server)
            {
                let node = enrolled.insert(deployment.server(server).lock().node.clone());
                let service =
                    Service::with_runtime(backend, Arc::new(PlainHost), Arc::new(node.clone()));
                let enrollments = Arc::new(Enrollments::new(service, Arc::new(node.clone()), None));
                node.spawn(Box::pin(self.clone().confirm(
                    deployment.clone(),
                    server,
                    enrollments.clone(),
                )));
                node.spawn(Box::pin(async move { enrollments.run(Box::pin(pending())).await }));
            }
        }
    }

    /// As each command of a client does between its read and its write.
    async fn confirm(self, deployment: Deployment, server: usize, enrollments: Arc<Enrollments>) {
        let (node, world) = (deployment.server(server).lock().node.clone(), &deployment.world);
        loop {
            let enrollment = enrollments.current();
            node.sleep(POLL_INTERVAL).await;
            self.0.lock()[server] = None;
            let asked_at = world.now();
            if enrollment.confirm(Runtime::now(&node)).await.is_ok() {
                world.count(if enrollment.number > 0 {
                    "later enrollments"
                } else {
                    "first enrollments"
                });
                deployment.checker.enrollment_confirmed(
                    enrollments.id,
                    enrollment.number,
                    asked_at,
                );
                let listed = enrollments.nodes().borrow().iter().map(|it| it.id).collect();
                self.0.lock()[server] = Some((enrollments.id, listed));
            }
        }
    }
}
