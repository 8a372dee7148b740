//! The life of a lease, as a state machine without I/O.
//!
//! Here a lease is not a grant's secret, but the server's promise to keep grants for a TTL, which renewals extend. A
//! session is a lease with any number of grants; a grant with its own TTL is a lease with one. Each grant is in one
//! phase:
//!
//! ```text
//! held ──► releasing ──► released
//!   │          │
//!   └──────────┴───────► lost
//! ```
//!
//! The last two are final. In particular, a renewal that is answered after the validity has ended does not bring a grant
//! back: the program may have been told that it is lost. An upgrade changes the tokens of a grant and nothing else.
//!
//! The invariant is that a grant counts as lost here before the server lets the lease expire, even without a network.
//! So the [`Validity`] counts from when a renewal was sent, and grants are lost a *grace* before its end, which gives
//! their work time to stop. For example, a renewal is sent at 0 s, and its answer at 2 s promises 20 s. With a grace of
//! 5 s and no further answer, the grants are lost just before 15 s, although the server keeps them until 20 s or later.
//!
//! [`SharedLease`] puts the machine behind a lock and wakes those that wait for it; [`keeper`] sends the renewals.

pub(crate) mod comparison;
pub(crate) mod keeper;
#[cfg(feature = "embedded")]
mod session_events;
mod session_wait;
mod shared;
mod validity;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tenure_api::{Comparison, LostEvent, OpenRequest, RecalledEvent, Renewed, Seconds};
use tenure_core::budget::OVERDUE_DELAY_MAX;
use tenure_core::{LockName, Token};
use tenure_runtime::Moment;

pub(crate) use shared::{HeldGrant, LeaseEntry, SessionState, SharedLease};
pub(crate) use validity::Validity;

use crate::error::{Loss, LossReason, SessionEnd};
use crate::internal::retry::Backoff;
use crate::recall::Recall;
use crate::stop::Stop;

/// Losses, and as many recalls (requests to release), that are remembered for grants whose answers are still on their
/// way.
const RECENT_LOSSES_MAX: usize = 256;
/// Each renewal repeats a recall with the time that is left. Its deadline seems to vary by up to this.
const RECALL_JITTER_MAX: Duration = Duration::from_secs(1);

/// A grant in its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GrantId(u64);

/// What a lease belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseKind {
    /// A session, which is renewed until it has ended.
    Session,
    /// One grant, which is renewed while it is held.
    Grant,
}

/// The phase of a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Held,
    /// The program has asked the server to release it or to hand it over.
    Releasing,
    /// The program is done with it.
    Released,
    Lost(LossReason),
}

/// A lease and its grants.
#[derive(Debug)]
pub(crate) struct LeaseMachine {
    kind: LeaseKind,
    ttl: Duration,
    /// What the server has promised.
    promised: Validity,
    /// The grants are lost this long before `promised` ends.
    grace: Duration,
    /// Why the last renewal has failed, if it has.
    renewal_failure: Option<String>,
    renewal_due: Moment,
    backoff: Backoff,
    end: Option<SessionEnd>,
    grants: BTreeMap<GrantId, GrantRecord>,
    last_id: u64,
    recent_losses: VecDeque<LostEvent>,
    /// With the times of their arrival.
    recent_recalls: VecDeque<(RecalledEvent, Moment)>,
    /// The grants that were lost, recalled or told to stop since [`LeaseMachine::take_changed`].
    changed: Vec<GrantId>,
}

#[derive(Debug)]
struct GrantRecord {
    /// The first is the lock that the grant is named after.
    tokens: Vec<(LockName, Token)>,
    phase: Phase,
    /// The latest recall, with its deadline.
    recall: Option<(Recall, Moment)>,
    /// The first reason to stop the work.
    stop: Option<Stop>,
    /// The end that the option `at_most` sets, which no renewal moves.
    ends_at: Option<Moment>,
    /// The number of its request. `None`: comparisons do not state that it is held.
    number: Option<u64>,
    /// Whether the server may have upgraded it without this program's knowledge.
    is_upgrading: bool,
}

impl GrantRecord {
    fn has(&self, name: &LockName, token: Token) -> bool {
        self.tokens.iter().any(|(own_name, own_token)| *own_token == token && own_name == name)
    }

    fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Held | Phase::Releasing)
    }
}

/// Inputs. [`LeaseMachine::advance`] comes before each of the others.
impl LeaseMachine {
    pub(crate) fn new(
        kind: LeaseKind,
        ttl: Duration,
        grace: Duration,
        promised: Validity,
        now: Moment,
    ) -> Self {
        LeaseMachine {
            kind,
            ttl,
            promised,
            grace,
            renewal_failure: None,
            // Normally after a third of the TTL, but sooner if a slow first answer has used up much of the validity.
            renewal_due: now + (ttl / 3).min(promised.shortened(grace).left(now) / 2),
            backoff: Backoff::default(),
            end: None,
            grants: BTreeMap::new(),
            last_id: 0,
            recent_losses: VecDeque::new(),
            recent_recalls: VecDeque::new(),
            changed: Vec::new(),
        }
    }

    /// Time has passed. If the validity is over, all grants are lost.
    pub(crate) fn advance(&mut self, now: Moment) {
        if self.validity().is_over(now) {
            self.lose_where(|_| true, &LossReason::Unreachable);
        }
    }

    /// Records the loss of a grant whose validity or `at_most` is over.
    pub(crate) fn advance_grant(&mut self, id: GrantId, now: Moment) {
        if let Phase::Lost(reason) = self.phase(id, now) {
            self.lose(id, reason);
        }
    }

    /// The program wants a grant until `end` at most.
    pub(crate) fn limit(&mut self, id: GrantId, end: Moment) {
        self.grant_mut(id).ends_at = Some(end);
    }

    /// Work under a grant has to stop. The first reason stays.
    pub(crate) fn stop(&mut self, id: GrantId, stop: Stop) {
        let grant = self.grant_mut(id);
        if grant.is_active() {
            grant.stop.get_or_insert(stop);
            self.changed.push(id);
        }
    }

    /// The server has granted locks. `validity` comes from its answer.
    pub(crate) fn add_grant(
        &mut self,
        tokens: Vec<(LockName, Token)>,
        validity: Validity,
        now: Moment,
    ) -> GrantId {
        self.last_id += 1;
        let id = GrantId(self.last_id);
        self.extend(validity);
        self.grants.insert(
            id,
            GrantRecord {
                tokens,
                phase: Phase::Held,
                recall: None,
                stop: None,
                ends_at: None,
                number: None,
                is_upgrading: false,
            },
        );
        self.apply_earlier_losses(id, now);
        self.apply_earlier_recall(id, now);
        id
    }

    /// Comparisons state that the request with this number holds the grant.
    pub(crate) fn set_number(&mut self, id: GrantId, number: u64) {
        self.grant_mut(id).number = Some(number);
    }

    #[cfg(feature = "simulation")]
    pub(crate) fn has_number(&self, id: GrantId) -> bool {
        self.grants[&id].number.is_some()
    }

    /// The program asks for an upgrade. A late copy of that request can be executed even after a refusal.
    pub(crate) fn begin_upgrade(&mut self, id: GrantId) {
        self.grant_mut(id).is_upgrading = true;
    }

    /// The server has upgraded a grant, which has these tokens now.
    pub(crate) fn upgrade(
        &mut self,
        id: GrantId,
        tokens: Vec<(LockName, Token)>,
        validity: Validity,
        now: Moment,
    ) {
        self.extend(validity);
        let grant = self.grant_mut(id);
        grant.tokens = tokens;
        grant.is_upgrading = false;
        self.apply_earlier_losses(id, now);
    }

    /// The server has answered a renewal that was sent at `sent`.
    pub(crate) fn renewed(&mut self, sent: Moment, valid_for: Duration) {
        self.extend(Validity::of(sent, Duration::ZERO, valid_for));
        self.backoff.reset();
        self.renewal_failure = None;
        self.renewal_due = self.renewal_due.max(sent + self.ttl / 3);
    }

    /// A keep-alive has shared an earlier write, and has extended the session by so much less than the TTL.
    pub(crate) fn renew_earlier(&mut self, shortfall: Duration) {
        let start = Moment::default();
        self.renewal_due = start + self.renewal_due.since(start).saturating_sub(shortfall);
    }

    /// A renewal has failed. It is repeated well before the validity ends, whatever delay the server requests: work may
    /// have to stop at any moment in the second half of the TTL.
    pub(crate) fn renewal_failed(
        &mut self,
        cause: String,
        retry_after: Duration,
        random: u64,
        now: Moment,
    ) {
        self.renewal_failure = Some(cause);
        let until_overdue = self.promised.overdue_at.since(now);
        let delay_max = (until_overdue / 3).max(OVERDUE_DELAY_MAX).min(self.ttl / 6);
        self.renewal_due = now + self.backoff.next(retry_after, random).min(delay_max);
    }

    /// Another request has met an outage. The grants can be lost before a renewal has failed.
    pub(crate) fn note_outage(&mut self, cause: String) {
        self.renewal_failure.get_or_insert(cause);
    }

    /// The server has refused the renewal of a grant. During a release, that may be the release's own effect.
    pub(crate) fn renewal_refused(&mut self, reason: &LossReason) {
        self.lose_where(|grant| grant.phase == Phase::Held, reason);
    }

    /// The server has renewed a grant that had `sent_with` when the renewal was sent. Another token without an upgrade,
    /// by any program that has the lease, means that the storage has lost the grant, and now has an earlier or a second one.
    pub(crate) fn check_renewed_tokens(
        &mut self,
        sent_with: &[(LockName, Token)],
        renewed: &Renewed,
    ) {
        let several = renewed.locks.iter().flatten().map(|lock| (&lock.name, lock.token));
        let stored = BTreeMap::from_iter(several.chain(renewed.name.as_ref().zip(renewed.token)));
        let is_lost = |(name, token): &(LockName, Token)| match stored.get(name) {
            Some(stored) if stored > token => {
                renewed.first_token.is_none_or(|first| first > *token)
            }
            Some(stored) => stored < token,
            None => false,
        };
        if sent_with.iter().any(is_lost) {
            let is_unchanged = |grant: &GrantRecord| {
                grant.phase == Phase::Held && !grant.is_upgrading && grant.tokens == sent_with
            };
            self.lose_where(is_unchanged, &LossReason::Unknown);
        }
    }

    /// The server reports a loss, perhaps before the answer that granted the lock.
    pub(crate) fn report_loss(&mut self, lost: LostEvent) {
        if self.recent_losses.contains(&lost) {
            return;
        }
        let reason = LossReason::from(&lost);
        let is_own_hand_over =
            |grant: &GrantRecord| reason == LossReason::HandedOver && grant.phase != Phase::Held;
        self.lose_where(|one| one.has(&lost.name, lost.token) && !is_own_hand_over(one), &reason);
        if self.recent_losses.len() == RECENT_LOSSES_MAX {
            self.recent_losses.pop_front();
        }
        self.recent_losses.push_back(lost);
    }

    /// The server has answered a comparison.
    pub(crate) fn compared(&mut self, result: &Comparison) {
        let is_in =
            |grant: &GrantRecord, list: &[u64]| grant.number.is_some_and(|it| list.contains(&it));
        self.lose_where(|grant| is_in(grant, &result.lost), &LossReason::Unknown);
        for id in self.find(|grant| is_in(grant, &result.released)) {
            self.grant_mut(id).number = None;
        }
    }

    /// The server reports the recall of a lock, perhaps before the answer that granted it.
    pub(crate) fn report_recall(&mut self, recalled: &RecalledEvent, now: Moment) {
        if self.recent_recalls.len() == RECENT_LOSSES_MAX {
            self.recent_recalls.pop_front();
        }
        self.recent_recalls.push_back((recalled.clone(), now));
        for id in self.find(|grant| grant.has(&recalled.name, recalled.token)) {
            let recall = Recall::new(recalled.within, &recalled.reason, recalled.by.as_ref());
            self.recall(id, recall, now);
        }
    }

    /// The server reports the recall of a grant. It counts unless it repeats the latest one.
    pub(crate) fn recall(&mut self, id: GrantId, recall: Recall, now: Moment) {
        let deadline = now + recall.within;
        let latest = &mut self.grant_mut(id).recall;
        let is_repeated = latest.as_ref().is_some_and(|(known, known_deadline)| {
            (&known.reason, &known.by) == (&recall.reason, &recall.by)
                && deadline + RECALL_JITTER_MAX > *known_deadline
        });
        if !is_repeated {
            *latest = Some((recall.clone(), deadline));
            self.stop(id, Stop::Recalled(recall));
        }
    }

    /// A grant is lost, unless its phase is final.
    pub(crate) fn lose(&mut self, id: GrantId, reason: LossReason) {
        let cause = (reason == LossReason::Unreachable).then(|| self.renewal_failure().to_owned());
        let grant = self.grant_mut(id);
        if grant.is_active() {
            if let Some((name, token)) = grant.tokens.first().cloned() {
                let loss = Loss { name, token, reason: reason.clone() };
                grant.stop.get_or_insert(Stop::Lost { loss, cause });
            }
            grant.phase = Phase::Lost(reason);
            self.changed.push(id);
        }
    }

    /// The session has ended. The first reason stays.
    pub(crate) fn end(&mut self, end: SessionEnd) {
        let reason = LossReason::from(&*self.end.get_or_insert(end));
        self.lose_where(|_| true, &reason);
    }

    /// The program begins to release a grant or to hand it over.
    pub(crate) fn begin_release(&mut self, id: GrantId) {
        self.change_phase(id, Phase::Releasing);
    }

    /// The program is done with a grant.
    pub(crate) fn finish(&mut self, id: GrantId) {
        self.change_phase(id, Phase::Released);
    }

    /// Removes the record of a grant. Its ID must not be used afterwards.
    pub(crate) fn forget(&mut self, id: GrantId) {
        self.grants.remove(&id);
    }

    fn change_phase(&mut self, id: GrantId, phase: Phase) {
        let grant = self.grant_mut(id);
        if grant.is_active() {
            grant.phase = phase;
        }
    }

    fn extend(&mut self, validity: Validity) {
        self.promised = self.promised.or_longer(validity);
    }

    /// A loss, the end of the session and the end of the validity can all come before the answer that grants a lock.
    fn apply_earlier_losses(&mut self, id: GrantId, now: Moment) {
        let grant = &self.grants[&id];
        let lost = self.recent_losses.iter().find(|lost| grant.has(&lost.name, lost.token));
        if let Some(reason) = lost.map(LossReason::from).or(self.end.as_ref().map(LossReason::from))
        {
            self.lose(id, reason);
        }
        self.advance(now);
    }

    fn apply_earlier_recall(&mut self, id: GrantId, now: Moment) {
        let grant = &self.grants[&id];
        let latest = self.recent_recalls.iter().rfind(|(it, _)| grant.has(&it.name, it.token));
        if let Some((recalled, at)) = latest {
            let within = Seconds(recalled.within.get().saturating_sub(now.since(*at)));
            self.recall(id, Recall::new(within, &recalled.reason, recalled.by.as_ref()), now);
        }
    }

    fn lose_where(&mut self, is_lost: impl Fn(&GrantRecord) -> bool, reason: &LossReason) {
        for id in self.find(is_lost) {
            self.lose(id, reason.clone());
        }
    }

    fn find(&self, is_wanted: impl Fn(&GrantRecord) -> bool) -> Vec<GrantId> {
        let wanted = self.grants.iter().filter(|(_, grant)| grant.is_active() && is_wanted(grant));
        wanted.map(|(id, _)| *id).collect()
    }

    fn grant_mut(&mut self, id: GrantId) -> &mut GrantRecord {
        self.grants.get_mut(&id).expect("a grant is known until it is forgotten")
    }
}

/// Outputs.
impl LeaseMachine {
    /// The phase of a grant, also if [`LeaseMachine::advance`] is late.
    pub(crate) fn phase(&self, id: GrantId, now: Moment) -> Phase {
        match &self.grants[&id] {
            grant if grant.is_active() && self.validity().is_over(now) => {
                Phase::Lost(LossReason::Unreachable)
            }
            grant if grant.phase == Phase::Held && grant.ends_at.is_some_and(|end| now >= end) => {
                Phase::Lost(LossReason::AtMost)
            }
            grant => grant.phase.clone(),
        }
    }

    pub(crate) fn tokens(&self, id: GrantId) -> &[(LockName, Token)] {
        &self.grants[&id].tokens
    }

    /// The grants that a comparison states as held.
    pub(crate) fn compared_grants(&self, now: Moment) -> Vec<OpenRequest> {
        let held = self.grants.iter().filter(|(id, _)| self.phase(**id, now) == Phase::Held);
        let request = |(_, grant): (_, &GrantRecord)| {
            let mut request = OpenRequest::new(grant.number?);
            let locks = grant.tokens.iter().cloned();
            request.holds =
                locks.map(|(name, token)| tenure_api::HeldGrant::new(name, token)).collect();
            Some(request)
        };
        held.filter_map(request).collect()
    }

    pub(crate) fn latest_recall(&self, id: GrantId) -> Option<&Recall> {
        self.grants[&id].recall.as_ref().map(|(recall, _)| recall)
    }

    pub(crate) fn stop_notice(&self, id: GrantId) -> Option<&Stop> {
        self.grants[&id].stop.as_ref()
    }

    /// Why the lease is not renewed.
    pub(crate) fn renewal_failure(&self) -> &str {
        self.renewal_failure.as_deref().unwrap_or("no response, or this program was paused")
    }

    /// How long a grant is valid without another renewal.
    pub(crate) fn time_left(&self, id: GrantId, now: Moment) -> Duration {
        let until = self.validity().until;
        self.grants[&id].ends_at.map_or(until, |end| end.min(until)).since(now)
    }

    /// The validity of its grants, which ends a grace before the server's promise.
    pub(crate) fn validity(&self) -> Validity {
        self.promised.shortened(self.grace)
    }

    pub(crate) fn ended(&self) -> Option<&SessionEnd> {
        self.end.as_ref()
    }

    /// Whether the program still has any of its grants, also a lost one.
    pub(crate) fn has_grants(&self) -> bool {
        self.grants.values().any(|grant| grant.phase != Phase::Released)
    }

    /// When to send the next renewal; `None`: never.
    pub(crate) fn renewal_due(&self) -> Option<Moment> {
        let is_needed = match self.kind {
            LeaseKind::Session => self.end.is_none(),
            LeaseKind::Grant => self.grants.values().any(|grant| grant.phase == Phase::Held),
        };
        is_needed.then_some(self.renewal_due)
    }

    /// Whether nothing can change any more.
    pub(crate) fn is_over(&self) -> bool {
        match self.kind {
            LeaseKind::Session => self.end.is_some(),
            LeaseKind::Grant => !self.grants.values().any(GrantRecord::is_active),
        }
    }

    /// The grants that were lost, recalled or told to stop since the last call.
    pub(crate) fn take_changed(&mut self) -> Vec<GrantId> {
        std::mem::take(&mut self.changed)
    }
}

#[cfg(test)]
mod tests;
