//! Executes a job: reads its locks, runs it on a copy, and commits its change, again after a conflict.

use std::time::Duration;

use tenure_api::Code;
use tenure_core::{Refusal, Time};
use tenure_service::{Freshness, Service};
use tokio::time::sleep;

use super::{Job, Pacing};
use crate::error::{Error, Reason};
use crate::keys::Entry;
use crate::reply::Reply;
use crate::transaction::{Change, Transaction};

const CONFLICTS_MAX: usize = 8;
/// How long a job that was not executed is repeated, and the delay before each attempt.
const RETRY_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Right after an election, a node may not know yet that the new leader can shorten.
const UNSUPPORTED_RETRIES_MAX: usize = 3;

type ServiceResult<T> = Result<T, tenure_service::Error>;

pub(super) struct Attempts<'a> {
    job: &'a Job,
    service: &'a Service,
    pacing: &'a Pacing,
    /// The deadline that the first attempt to shorten has read.
    first_deadline: Option<Time>,
}

/// A run on a copy.
struct Decision {
    result: Result<(Reply, Option<Change>), Error>,
    /// How recent the copy must have been.
    needed: Freshness,
}

/// Why a change has failed.
enum Conflict {
    Refused(Box<Refusal>),
    Changed,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(job: &'a Job, service: &'a Service, pacing: &'a Pacing) -> Self {
        Attempts { job, service, pacing, first_deadline: None }
    }

    /// Repeats what was not executed, unless the client is better served by another node.
    pub(super) async fn run(mut self) -> Result<Reply, Error> {
        let mut retries = 0;
        loop {
            let error = match self.run_until_committed().await {
                Ok(result) => return result,
                Err(error) => error,
            };
            let is_temporary = match error.code {
                Code::NotSupported => retries < UNSUPPORTED_RETRIES_MAX,
                code => code == Code::Unavailable,
            };
            let must_move =
                self.service.outage().is_some() || self.service.refuse_while_draining().is_err();
            if !is_temporary || must_move || self.job.received_at.elapsed() >= RETRY_MAX {
                return Err(error.into());
            }
            retries += 1;
            sleep(RETRY_DELAY).await;
        }
    }

    /// The first run uses what this node knows. That is enough to acquire or release, because these commands check it. Any
    /// other result needs a read, which asks the leader or the database.
    async fn run_until_committed(&mut self) -> ServiceResult<Result<Reply, Error>> {
        let Job { names, identity, .. } = self.job;
        let (mut wanted, mut conflicts) = (Freshness::Local, 0);
        while conflicts < CONFLICTS_MAX {
            let (locks, freshness) = match wanted {
                Freshness::Local => self.service.local_occupancies(names)?,
                _ => self.service.occupancies(names, wanted).await?,
            };
            let stored = locks.into_iter().map(|lock| Entry::of(lock, &identity.name));
            let Decision { result, needed } = self.decide(stored.collect()).await;
            if freshness < needed {
                wanted = needed;
                continue;
            }
            let (reply, change) = match result {
                Ok((reply, Some(change))) => (reply, change),
                without_change => return Ok(without_change.map(|(reply, _)| reply)),
            };
            if let Err(error) = self.job.check_change(&change) {
                return Ok(Err(error));
            }
            let acquires_all =
                matches!(&change, Change::Acquire { names: some, .. } if some == names);
            match self.commit(change).await? {
                None => return Ok(Ok(reply)),
                // Reads could find a busy lock available again and again. After an old read, the holder may be this client.
                Some(Conflict::Refused(refusal))
                    if acquires_all && freshness >= Freshness::Current =>
                {
                    let decision = self.decide(self.keys_in_refusal(&refusal)).await;
                    if let Decision { result: Ok((reply, None)), needed: Freshness::Current } =
                        decision
                    {
                        return Ok(Ok(reply));
                    }
                }
                Some(_) => {}
            }
            (wanted, conflicts) = (wanted.max(Freshness::Current), conflicts + 1);
        }
        let text = format!(
            "TRYAGAIN Tenure has not executed this command: its keys changed {CONFLICTS_MAX} times meanwhile"
        );
        Ok(Err(Error::Rejected(Reason::Conflict, text)))
    }

    async fn decide(&self, stored: Vec<Option<Entry>>) -> Decision {
        let mut transaction = Transaction::new(self.job.database, &self.job.names, stored);
        let reply = self.pacing.run(|| self.job.execute(&mut transaction)).await;
        let has_read_ttl = transaction.has_read_ttl();
        let result = reply.and_then(|reply| Ok((reply, transaction.into_change()?)));
        let needed = match result {
            _ if has_read_ttl => Freshness::CurrentTimes,
            Ok((_, Some(Change::Acquire { .. } | Change::Release(_)))) => Freshness::Local,
            _ => Freshness::Current,
        };
        Decision { result, needed }
    }

    async fn commit(&mut self, change: Change) -> ServiceResult<Option<Conflict>> {
        let (service, identity) = (self.service, &*self.job.identity);
        let is_done = match change {
            Change::Acquire { names, value, ttl } => {
                let acquired = service.acquire_by_name(identity, names, value.into_bytes(), ttl);
                return Ok(acquired.await?.err().map(Conflict::Refused));
            }
            Change::Release(grant) => service.release_by_name(identity, grant).await?,
            Change::Shorten { grant, ttl, if_expires_at }
                if *self.first_deadline.get_or_insert(if_expires_at) == if_expires_at =>
            {
                service.shorten_by_name(identity, grant, ttl, if_expires_at).await?
            }
            // The client may have given up this command, and extended the lock at another node. That must stay.
            Change::Shorten { grant, ttl, .. } | Change::Renew { grant, ttl } => {
                service.renew_by_name(identity, grant, ttl).await?
            }
            Change::RenewIf { grant, ttl, if_expires_at } => {
                match service.shorten_by_name(identity, grant.clone(), ttl, if_expires_at).await {
                    // A holder must be able to extend, even where the condition is not available.
                    Err(error) if matches!(error.code, Code::NotSupported | Code::BadRequest) => {
                        service.renew_by_name(identity, grant, ttl).await?
                    }
                    is_done => is_done?,
                }
            }
        };
        Ok((!is_done).then_some(Conflict::Changed))
    }

    /// A refusal names the locks that are in the way, and the holders of the first one.
    fn keys_in_refusal(&self, refusal: &Refusal) -> Vec<Option<Entry>> {
        let (blocked, holders) = match refusal {
            Refusal::Held(held) => (&held.blocked_by[..], &held.holders[..]),
            Refusal::CapacityMismatch { name, .. } => (std::slice::from_ref(name), &[][..]),
            _ => (&self.job.names[..], &[][..]),
        };
        let entry = |name| {
            let position = blocked.iter().position(|blocked| blocked == name)?;
            Some(Entry::of_refusal(holders.first().filter(|_| position == 0)))
        };
        self.job.names.iter().map(entry).collect()
    }
}
