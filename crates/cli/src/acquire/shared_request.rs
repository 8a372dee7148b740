//! `tenure acquire --request-id`: another command with the same ID may have the grant already, or get it first.

use std::time::Duration;

use tenure::{Error, Tenure};
use tenure_api::{Grant, Mode as ModeName, brief};
use tenure_core::{LockName, Permits, RequestId, Weight};

use crate::arguments::Mode;
use crate::failure::Failure;
use crate::output::{self, Output, messages};
use crate::shared_id;

/// How often a waiting command looks for the grant of another one with its ID.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before the first search is repeated during an outage.
const OUTAGE_DELAY: Duration = Duration::from_secs(1);

/// A request with an ID.
pub(super) struct SharedRequest<'a> {
    pub(super) tenure: &'a Tenure,
    pub(super) names: &'a [LockName],
    pub(super) id: &'a RequestId,
    pub(super) mode: Mode,
    pub(super) ttl: Duration,
    pub(super) out: &'a Output,
}

/// The part of a lock that a grant takes: all of it if it is exclusive, and nothing if it is shared.
#[derive(Clone, Copy)]
struct Share {
    weight: u32,
    permits: u32,
}

impl SharedRequest<'_> {
    /// The result of `waiting`, unless another command with this ID gets a lock or ends the ID. So a job does not wait for
    /// itself.
    pub(super) async fn acquire(
        &self,
        wait_left: impl Fn() -> Option<Duration>,
        waiting: impl Future<Output = Result<Grant, Failure>>,
    ) -> Result<Grant, Failure> {
        if let Some(grant) = self.find_after_outage(wait_left).await? {
            return self.adopt(grant).await;
        }
        let poll = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                if let Some(found) = self.result_of_id().await {
                    return found;
                }
            }
        };
        let found = tokio::select! {
            own = waiting => match own {
                Ok(grant) => return Ok(grant),
                Err(failure) => self.result_of_id().await.ok_or(failure)?,
            },
            found = poll => found,
        };
        self.adopt(found?).await
    }

    /// The request must not begin before this is known, or a repeated job could take a second member of a pool.
    async fn find_after_outage(
        &self,
        wait_left: impl Fn() -> Option<Duration>,
    ) -> Result<Option<Grant>, Failure> {
        loop {
            match shared_id::find(self.tenure, self.names, self.id).await {
                Err(Error::Unavailable { .. })
                    if wait_left().is_none_or(|it| it > OUTAGE_DELAY) =>
                {
                    tokio::time::sleep(OUTAGE_DELAY).await;
                }
                found => return found.map_err(shared_id::failure),
            }
        }
    }

    /// `None`: the ID has neither a grant nor an end, as far as is known.
    async fn result_of_id(&self) -> Option<Result<Grant, Failure>> {
        match shared_id::find(self.tenure, self.names, self.id).await {
            Err(error) if shared_id::has_ended(&error) => Some(Err(shared_id::failure(error))),
            // The waiting request reports an outage.
            found => found.ok()?.map(Ok),
        }
    }

    /// Renews the grant of another command, unless it is weaker than this request.
    async fn adopt(&self, mut grant: Grant) -> Result<Grant, Failure> {
        let name = grant.name.clone().unwrap_or_else(|| self.names[0].clone());
        if Share::of_grant(&grant).is_less_than(Share::of_request(self.mode)) {
            let mode =
                messages::describe_mode(grant.mode, grant.permits.map(Permits::get), grant.weight);
            return Err(Failure::usage(format!(
                "{name} is held with this request ID already, but only as {mode} (release it first, and use a new ID)"
            )));
        }
        shared_id::renew(self.tenure, &mut grant, Some(self.ttl)).await?;
        if !self.out.quiet {
            let holder = self.describe_holder(&name, &grant).await.unwrap_or_default();
            output::print_message(&format!(
                "{} was acquired with this request ID before{holder}; renewed that grant",
                output::clean(name.as_str())
            ));
        }
        Ok(grant)
    }

    /// `None` if the key may not see the lock.
    async fn describe_holder(&self, name: &LockName, grant: &Grant) -> Option<String> {
        let view = self.tenure.why(name.clone()).await.ok()?;
        let mut holders = view.holders.into_iter().map(|it| it.holder);
        let holder = holders.find(|holder| Some(holder.token) == grant.token)?;
        let by = messages::holder_name(holder.note.as_ref(), &holder.owner);
        Some(format!(", {} ago by {by}", brief(holder.held_for.get())))
    }
}

impl Share {
    fn new(is_shared: bool, permits: Option<Permits>, weight: Option<u32>) -> Self {
        let weight = if is_shared { 0 } else { weight.unwrap_or(1) };
        Share { weight, permits: permits.map_or(1, Permits::get) }
    }

    fn of_grant(grant: &Grant) -> Self {
        Share::new(grant.mode == Some(ModeName::Shared), grant.permits, grant.weight)
    }

    fn of_request(mode: Mode) -> Self {
        Share::new(mode.shared, mode.permits, mode.weight.map(Weight::get))
    }

    fn is_less_than(self, other: Share) -> bool {
        u64::from(self.weight) * u64::from(other.permits)
            < u64::from(other.weight) * u64::from(self.permits)
    }
}
