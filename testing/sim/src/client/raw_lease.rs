//! A task with a lease that the library does not renew, as a shell script has it between two commands. The client chooses
//! the request id, so it can repeat the request after a crash.

use tenure::api::{AcquireRequest, Mode, Seconds, Wanted};
use tenure::{GrantError, Tenure};
use tenure_core::{Claim, Owner, RequestId, Want};

use super::locks::{Tokens, is_finished, micros};
use super::{Client, Ending, LockTask};
use crate::deployment::sure;

impl Client {
    pub(super) async fn use_raw_lease(&self, tenure: &Tenure, task: &LockTask) {
        let (raw, began) = (tenure.raw(), self.node.now());
        let acquiring = raw.acquire(request(task), Some(task.wait));
        let Some(grant) = self.await_grant(task, acquiring).await else { return };
        let tokens: Tokens = grant.tokens().into_iter().collect();
        // The attempt that was answered was not sent before the call began.
        let until = began + sure(grant.since_request.get()) + micros(grant.valid_for.get());
        self.believe(task, &tokens, None, until);
        self.node.sleep(task.holds_for).await;
        // From here on the client must not repeat the request after a crash: its release may still be on the way.
        self.journal.lock().task = None;
        if task.ending == Ending::Forget {
            self.deployment.world.count("grants forgotten");
            return self.stop_believing(&tokens);
        }
        self.give_back(&tokens);
        let released = match task.ending {
            Ending::GiveUp => raw.release_request(tokens.into_keys().collect(), id(task)).await,
            _ => raw.release(grant.lease.expect("a grant contains its lease")).await,
        };
        // It has ended if the client has held it for longer than its TTL.
        if let Err(GrantError::Other(error)) = released
            && !is_finished(&error)
        {
            self.note_failure(&error);
        }
    }
}

fn request(task: &LockTask) -> AcquireRequest {
    AcquireRequest {
        locks: Some(task.wants.iter().map(wanted).collect()),
        ttl: Some(Seconds(task.ttl)),
        owner: Some(Owner::new(&task.name).expect("a short text")),
        lock_delay: Some(Seconds(task.lock_delay)),
        request_id: Some(id(task)),
        ..AcquireRequest::default()
    }
}

fn id(task: &LockTask) -> RequestId {
    RequestId::new(&task.name).expect("a short text")
}

fn wanted(want: &Want) -> Wanted {
    let (mode, permits, weight) = match want.claim {
        Claim::Exclusive => (None, None, None),
        Claim::Shared => (Some(Mode::Shared), None, None),
        Claim::Permits { permits, weight } => (None, Some(permits.get()), Some(weight.get())),
    };
    Wanted { name: want.name.clone(), mode, permits, weight }
}
