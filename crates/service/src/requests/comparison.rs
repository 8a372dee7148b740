//! Compares the open requests of a session's client with those that are stored, because a lost write causes no event.
//!
//! The client's list is old when it arrives. If it says that a lock is held and the storage has no such grant, the
//! client may just have released it. So a difference is first returned to the client, and has an effect only if the next
//! comparison still says the same. That one was made after the storage was read, so the client held the lock all the
//! time. Likewise, a stored request that the next list lacks was closed, and will never be wanted again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use futures::{FutureExt, StreamExt, stream};
use tenure_api::{BadReason, CompareRequest, Comparison, Difference, HeldGrant, OpenRequest};
use tenure_core::{
    Agreement, Cancel, Command, LockName, Refusal, RequestId, SessionEnd, SessionHandle, SessionId,
    StatedState, Statement, Token,
};

use crate::host::{CountedEvent, LostWrite, LostWriteKind};
use crate::{Error, Identity, Service};

/// The locks of one comparison.
const LOCKS_MAX: usize = 1_024;
/// The locks of the differences in a response. The next comparison must have room for them beside its own.
const DIFFERENCES_MAX: usize = LOCKS_MAX / 2;
/// The stored requests that one comparison finds missing from the client's list.
const UNLISTED_MAX: usize = 256;
/// The state in the difference of such a request.
const CLOSED: &str = "closed";
/// Requests that are compared at once.
const CONCURRENT_MAX: usize = 64;
/// Whatever takes longer is left to a later comparison, so that a slow record does not look like an outage.
const DURATION_MAX: Duration = Duration::from_secs(3);

/// One request, with what its client says about each of its locks.
struct Candidate {
    difference: Difference,
    statements: Vec<Statement>,
    /// Whether the last comparison has found the same difference.
    has_differed: bool,
}

/// The open requests that hold one lock with one token.
#[derive(Default)]
struct Levels {
    count: u32,
    /// The sum of their numbers.
    numbers: u128,
}

impl Service {
    /// Reports the grants and waits that the storage lacks, and cancels stored requests that the client has closed.
    pub fn compare<'a>(
        &'a self,
        identity: &'a Identity,
        request: CompareRequest,
    ) -> BoxFuture<'a, Result<Comparison, Error>> {
        Box::pin(async move {
            let session = self.check_comparison(identity, &request).await?;
            let mut candidates = listed(session.id, &request);
            let stored = self.backend.numbered_requests(session.id)?;
            candidates.extend(unlisted(session.id, &request, stored));
            candidates
                .retain(|it| it.statements.iter().all(|it| identity.covers(it.name.as_str())));
            let results = stream::iter(candidates).map(|it| self.agreement_of(it).boxed());
            let time_is_over = self.runtime.sleep(DURATION_MAX);
            let mut results = results.buffer_unordered(CONCURRENT_MAX).take_until(time_is_over);
            let mut comparison = Comparison::default();
            let mut differing_locks = 0;
            while let Some(result) = results.next().await {
                let Some((candidate, agreement)) = result else { continue };
                match agreement {
                    Agreement::Same => {}
                    Agreement::Released => comparison.released.push(candidate.difference.number),
                    _ if candidate.has_differed => {
                        self.resolve(identity, session, &candidate, agreement, &mut comparison);
                    }
                    _ => {
                        differing_locks += candidate.statements.len();
                        let has_room = differing_locks <= DIFFERENCES_MAX;
                        comparison.differences.extend(has_room.then_some(candidate.difference));
                    }
                }
            }
            Ok(comparison)
        })
    }

    /// A client compares only while its session is valid, so the storage must know that session.
    async fn check_comparison(
        &self,
        identity: &Identity,
        request: &CompareRequest,
    ) -> Result<SessionHandle, Error> {
        let session = request.session.ok_or_else(|| Error::missing("session"))?;
        let locks = request.requests.iter().map(OpenRequest::size).sum();
        for (field, count) in [("requests", locks), ("differences", request.differences.len())] {
            if count > LOCKS_MAX {
                let detail = format!("`{field}` must have at most {LOCKS_MAX} locks");
                return Err(Error::field(field, BadReason::Range, detail));
            }
        }
        let Err(end) = self.backend.verify_session(&session).await? else { return Ok(session) };
        if end == SessionEnd::Unknown {
            self.count_lost_write(identity, LostWriteKind::Session, session.id, None);
        }
        Err(Error::refusal(Refusal::SessionEnded(end), identity))
    }

    /// `None`: one of its locks could not be read.
    async fn agreement_of(&self, candidate: Candidate) -> Option<(Candidate, Agreement)> {
        let of_locks = candidate.statements.iter().map(|stated| self.backend.compare(stated));
        let of_locks = try_join_all(of_locks).await.ok()?.into_iter();
        // Over a database, a request for several locks is in only one of their queues.
        let is_waiting = candidate.statements.first()?.state == StatedState::Waits;
        let agreement = if is_waiting { of_locks.min() } else { of_locks.max() };
        Some((candidate, agreement?))
    }

    /// Acts on a difference that two comparisons have found.
    fn resolve(
        &self,
        identity: &Identity,
        session: SessionHandle,
        candidate: &Candidate,
        agreement: Agreement,
        comparison: &mut Comparison,
    ) {
        let first = &candidate.statements[0];
        let kind = match first.state {
            StatedState::Holds { .. } => {
                comparison.lost.push(first.number);
                LostWriteKind::Grant
            }
            StatedState::Waits => {
                comparison.repeat.push(first.number);
                LostWriteKind::Waiter
            }
            StatedState::Closed => {
                self.backend.submit_later(Command::Cancel(Box::new(Cancel {
                    caller: identity.caller(),
                    names: candidate.statements.iter().map(|stated| stated.name.clone()).collect(),
                    session: Some(session),
                    request: RequestId::numbered(first.number),
                    attributes: Default::default(),
                })));
                LostWriteKind::Release
            }
        };
        if agreement == Agreement::Unexplained {
            self.count_lost_write(identity, kind, session.id, Some(&first.name));
        }
    }

    fn count_lost_write(
        &self,
        identity: &Identity,
        kind: LostWriteKind,
        session: SessionId,
        lock: Option<&LockName>,
    ) {
        self.host.count(CountedEvent::WriteLost(LostWrite {
            kind,
            key: &identity.name,
            session,
            lock,
        }));
    }
}

/// The requests of which the client says that they hold or wait.
fn listed(session: SessionId, comparison: &CompareRequest) -> Vec<Candidate> {
    let earlier = BTreeMap::from_iter(comparison.differences.iter().map(|it| (it.number, it)));
    let mut levels: BTreeMap<(&LockName, Token), Levels> = BTreeMap::new();
    for request in &comparison.requests {
        for lock in &request.holds {
            let levels = levels.entry((&lock.name, lock.token)).or_default();
            levels.count += 1;
            levels.numbers += u128::from(request.number);
        }
    }
    let candidate = |request: &OpenRequest| {
        let number = request.number;
        let held = request.holds.iter().map(|HeldGrant { name, token, .. }| {
            (name, StatedState::Holds { token: *token, levels: levels[&(name, *token)].count })
        });
        let awaited = request.waits.iter().map(|name| (name, StatedState::Waits));
        let names = Arc::from_iter(request.holds.iter().map(|lock| lock.name.clone()));
        let statement = |(name, state): (&LockName, _)| Statement {
            session,
            number,
            name: name.clone(),
            held: Arc::clone(&names),
            state,
        };
        let difference = Difference::new(number, state_of(request, &levels));
        Candidate {
            statements: held.chain(awaited).map(statement).collect(),
            has_differed: earlier.get(&number) == Some(&&difference),
            difference,
        }
    };
    comparison.requests.iter().map(candidate).collect()
}

/// A text that changes with the state of a request. Its locks stay the same, and their tokens only rise. The other levels
/// of its grants count, too, because a difference may only mean that one of them was released meanwhile.
fn state_of(request: &OpenRequest, levels: &BTreeMap<(&LockName, Token), Levels>) -> String {
    if request.holds.is_empty() {
        return "waits".to_owned();
    }
    let tokens: u128 = request.holds.iter().map(|lock| u128::from(lock.token.get())).sum();
    let of_others =
        |lock: &HeldGrant| levels[&(&lock.name, lock.token)].numbers - u128::from(request.number);
    match request.holds.iter().map(of_others).sum::<u128>() {
        0 => format!("holds-{tokens}"),
        others => format!("holds-{tokens}-{others}"),
    }
}

/// The stored requests that the client would have listed if they were open.
fn unlisted(
    session: SessionId,
    comparison: &CompareRequest,
    stored: Vec<(u64, LockName)>,
) -> Vec<Candidate> {
    let open = BTreeSet::from_iter(comparison.requests.iter().map(|it| it.number));
    let earlier = comparison.differences.iter().filter(|it| it.state == CLOSED);
    let earlier = BTreeSet::from_iter(earlier.map(|it| it.number));
    let range = comparison.from..comparison.below;
    // Those that have differed come first, so that the limit does not leave them out.
    let mut found: BTreeMap<(bool, u64), Vec<Statement>> = BTreeMap::new();
    for (number, name) in stored.into_iter().filter(|(number, _)| !open.contains(number)) {
        let is_new = !earlier.contains(&number);
        if !is_new || range.contains(&number) {
            let statement = Statement {
                session,
                number,
                name,
                held: Arc::default(),
                state: StatedState::Closed,
            };
            found.entry((is_new, number)).or_default().push(statement);
        }
    }
    let candidate = |((is_new, number), statements): ((bool, u64), _)| Candidate {
        difference: Difference::new(number, CLOSED.to_owned()),
        statements,
        has_differed: !is_new,
    };
    found.into_iter().take(UNLISTED_MAX).map(candidate).collect()
}
