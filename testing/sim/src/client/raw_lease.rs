//! A task with a lease that the library does not renew, as a shell script has it between two commands. The client chooses
//! the request id, so it can repeat the request after a crash.

use std::sync::Arc;

use tenure::api::{AcquireRequest, Mode, Seconds, Wanted};
use tenure::{GrantError, Tenure};
use tenure_core::{Answer, Claim, Command, Lease, Occupancy, Owner, RequestId, Shorten, Want};
use tenure_service::{Backend, Freshness, Host, Service};

use super::locks::{Tokens, is_finished, micros};
use super::{Client, Ending, LockTask};
use crate::deployment::{Url, sure};
use crate::world::Node;

impl Client {
    pub(super) async fn use_raw_lease(&self, tenure: &Tenure, task: &LockTask) {
        let (raw, began) = (tenure.raw(), self.node.now());
        let acquiring = raw.acquire(request(task), Some(task.wait));
        let Some(grant) = self.await_grant(task, acquiring).await else { return };
        let tokens: Tokens = grant.tokens().into_iter().collect();
        // The attempt that was answered was not sent before the call began.
        let mut until = began + sure(grant.since_request.get()) + micros(grant.valid_for.get());
        self.believe(&task.wants, &tokens, None, until);
        self.node.sleep(task.holds_for).await;
        // From here on the client must not repeat the request after a crash: its release may still be on the way.
        self.journal.lock().task = None;
        let lease = grant.lease.expect("a grant contains its lease");
        if task.ending == Ending::HandOver {
            let halved = until.min(self.node.now() + sure(task.ttl / 2));
            // Beside an old primary, each renewal of the halved TTL would be late.
            if self.trusts_renewal(halved) {
                until = halved;
                self.shorten(task, &tokens, lease, until).await;
            }
            self.renew_after_shortening(tenure, task, &tokens, lease, until).await;
        }
        if task.ending == Ending::Forget {
            self.deployment.world.count("grants forgotten");
            return self.stop_believing(&tokens);
        }
        self.give_back(&tokens);
        let released = match task.ending {
            Ending::GiveUp => raw.release_request(tokens.into_keys().collect(), id(task)).await,
            _ => raw.release(lease).await,
        };
        // It has ended if the client has held it for longer than its TTL.
        if let Err(GrantError::Other(error)) = released
            && !is_finished(&error)
        {
            self.note_failure(&error);
        }
    }

    fn trusts_renewal(&self, valid_until: u64) -> bool {
        self.limits.renewal_margin.is_none_or(|it| self.node.now() + micros(it) < valid_until)
    }

    /// Halves the TTL as the Redis port would: the library has no call for that.
    async fn shorten(&self, task: &LockTask, tokens: &Tokens, lease: Lease, valid_until: u64) {
        let server = match self.url {
            Url::One(server) => server,
            Url::All | Url::Balancer => self.number % self.deployment.shared_servers(),
        };
        let (name, ttl, began) = (task.wants[0].name.clone(), task.ttl / 2, self.node.now());
        self.stop_believing(tokens);
        self.deployment.checker.shortened(tokens, self.deployment.world.now() + sure(ttl));
        // It may be shorter than a request takes, so that the renewal overtakes the shortening.
        let (patience, names) = (task.holds_for / 8, [name.clone()]);
        let read = move |node: Node, backend: Arc<dyn Backend>| async move {
            let service = Service::with_runtime(backend, Arc::new(NoHost), Arc::new(node));
            service.occupancies(&names, Freshness::Current).await.ok()?.0.pop()
        };
        let read = self.deployment.visit(&self.node, server, patience, read).await;
        let Ok(Some(Occupancy::Held(holder))) = read else { return };
        let shorten = Shorten {
            name,
            lease: lease.hash(),
            ttl,
            if_expires_at: holder.expires_at,
            attributes: Default::default(),
        };
        let command = Command::Shorten(Box::new(shorten));
        // A database skips the locks that have ended.
        if let Ok(Answer::Renewed(renewed)) =
            self.deployment.ask(&self.node, server, patience, command).await
            && renewed.locks.len() == tokens.len()
            && self.trusts_renewal(valid_until)
        {
            self.deployment.world.count("grants shortened");
            self.believe(&task.wants, tokens, None, began + sure(renewed.expires_in));
            self.node.sleep(task.holds_for / 4).await;
        }
    }

    async fn renew_after_shortening(
        &self,
        tenure: &Tenure,
        task: &LockTask,
        tokens: &Tokens,
        lease: Lease,
        valid_until: u64,
    ) {
        let began = self.node.now();
        if let Ok(renewed) = tenure.raw().renew(lease, Some(task.ttl), None).await
            && self.trusts_renewal(valid_until)
        {
            self.believe(&task.wants, tokens, None, began + micros(renewed.valid_for.get()));
            self.node.sleep(task.holds_for).await;
        }
    }
}

pub(super) struct NoHost;

impl Host for NoHost {}

fn request(task: &LockTask) -> AcquireRequest {
    let mut request = AcquireRequest::default();
    request.locks = Some(task.wants.iter().map(wanted).collect());
    request.ttl = Some(Seconds(task.ttl));
    request.owner = Some(Owner::new(&task.name).expect("a short text"));
    request.lock_delay = Some(Seconds(task.lock_delay));
    request.request_id = Some(id(task));
    request
}

fn id(task: &LockTask) -> RequestId {
    RequestId::new(&task.name).expect("a short text")
}

fn wanted(want: &Want) -> Wanted {
    let mut wanted = Wanted::new(want.name.clone());
    (wanted.mode, wanted.permits, wanted.weight) = match want.claim {
        Claim::Exclusive => (None, None, None),
        Claim::Shared => (Some(Mode::Shared), None, None),
        Claim::Permits { permits, weight } => (None, Some(permits.get()), Some(weight.get())),
    };
    wanted
}
