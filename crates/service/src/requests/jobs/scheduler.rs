//! The long poll of a scheduler. It has no session, and the server keeps nothing between two polls.

use futures::future::BoxFuture;
use tenure_api::{JobDue, WaitForJobRequest};
use tenure_core::LockName;

use super::check_name;
use crate::jobs::scheduler::{self, Outlook};
use crate::requests::fields::{HOLD_MAX, at_most};
use crate::requests::queue::key_revoked;
use crate::{Error, Identity, Service};

impl Service {
    /// Creates the job if there is none, and waits until the client should start it, or for `hold`.
    pub fn wait_for_job<'a>(
        &'a self,
        identity: &'a Identity,
        name: LockName,
        request: WaitForJobRequest,
    ) -> BoxFuture<'a, Result<JobDue, Error>> {
        Box::pin(async move {
            check_name(identity, &name)?;
            let hold = at_most("hold", request.hold, HOLD_MAX)?.unwrap_or_else(|| self.host.hold());
            self.refuse_stream()?;
            let until = self.runtime.now() + hold;
            loop {
                // Before the job is read, so that no change is missed.
                let mut signal = self.job_signals.subscribe(&name, &*self.backend, &*self.runtime);
                let Outlook { response, due_at, .. } =
                    self.outlook(identity, &name, &request).await?;
                if response.due || request.after.is_none() {
                    return Ok(response);
                }
                // The cursor of the response is that of the read, so the next poll finds what has come since.
                tokio::select! {
                    biased;
                    () = self.host.key_revoked(identity) => return Err(key_revoked()),
                    () = self.host.drain_begun() => return Err(Error::draining(None)),
                    () = self.waiter_must_move() => return Ok(response),
                    () = self.runtime.sleep_until(until) => return Ok(response),
                    () = self.runtime.sleep(due_at.since(self.date())) => {}
                    () = signal.changed() => {}
                }
            }
        })
    }

    /// Reads the job, and declares it if necessary.
    async fn outlook(
        &self,
        identity: &Identity,
        name: &LockName,
        request: &WaitForJobRequest,
    ) -> Result<Outlook, Error> {
        let job = self.backend.job(name).await?;
        let mut outlook = scheduler::outlook(name, request, job.as_deref(), self.date())?;
        if let Some(declaration) = outlook.declaration.take() {
            let _reserved = self.admit_job(name).await?;
            self.change_job(identity, name.clone(), declaration).await?;
        }
        Ok(outlook)
    }
}
