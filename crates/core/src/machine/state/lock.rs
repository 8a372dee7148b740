//! The stored state of a lock.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::answer::Ended;
use crate::claim::Claim;
use crate::id::{Permits, TicketId, Token};
use crate::limits;
use crate::marks;
use crate::text::{KeyName, Note, Owner, Reason};
use crate::time::{Time, WallTime};

/// Capacity of a plain lock. An exclusive claim takes all of it and a shared claim takes 1, so plain locks and
/// semaphores follow the same rule.
const PLAIN_CAPACITY: u64 = limits::PERMITS_MAX as u64;

impl Claim {
    /// How much of the lock's capacity the claim takes.
    pub(crate) fn weight(self) -> u64 {
        match self {
            Claim::Exclusive => PLAIN_CAPACITY,
            Claim::Shared => 1,
            Claim::Permits { weight, .. } => u64::from(weight.get()),
        }
    }

    /// The kind of lock that the claim needs.
    pub(crate) fn kind(self) -> Kind {
        match self {
            Claim::Exclusive | Claim::Shared => Kind::Plain,
            Claim::Permits { permits, .. } => Kind::Semaphore(permits),
        }
    }
}

/// The kind of a lock, with its size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// Held exclusively or shared.
    #[default]
    Plain,
    /// Number of permits.
    Semaphore(Permits),
}

impl Kind {
    fn capacity(self) -> u64 {
        match self {
            Kind::Plain => PLAIN_CAPACITY,
            Kind::Semaphore(permits) => u64::from(permits.get()),
        }
    }
}

/// The holders of a lock. Most locks have one, with the lock's latest token. That case needs no allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Holders {
    #[default]
    None,
    /// One holder, with the latest token.
    Latest(TicketId),
    /// Several holders in order of grant.
    #[expect(
        clippy::box_collection,
        reason = "most locks have one holder, and this keeps them small"
    )]
    Many(Box<BTreeMap<Token, TicketId>>),
}

/// A lock that is held, requested or was used recently.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lock {
    holders: Holders,
    /// The latest token of this lock.
    latest: Token,
    /// Sum of the holders' weights.
    used: u32,
    pub(crate) kind: Kind,
    /// Rarely used fields. On the heap, so that most locks take less memory.
    cold: Option<Box<ColdLock>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ColdLock {
    /// Waiters in order of arrival, which is also the order of their ids.
    queue: VecDeque<TicketId>,
    /// The shared holder that waits, ahead of the queue, for an exclusive grant.
    upgrade: Option<TicketId>,
    history: VecDeque<PastGrant>,
    opens_at: Time,
    /// The number of permits that an operator set. It applies until the lock is idle.
    resized: Option<Permits>,
    /// Since when the lock has had no holders and waiters.
    idle_since: Option<Time>,
    /// Whether the lock is in the list of idle locks.
    idle_listed: bool,
}

impl Lock {
    fn cold_mut(&mut self) -> &mut ColdLock {
        self.cold.get_or_insert_default()
    }

    pub(crate) fn capacity(&self) -> u64 {
        match self.resized() {
            Some(permits) => u64::from(permits.get()),
            None => self.kind.capacity(),
        }
    }

    pub(crate) fn resized(&self) -> Option<Permits> {
        self.cold.as_ref().and_then(|cold| cold.resized)
    }

    pub(crate) fn resize(&mut self, permits: Option<Permits>) {
        if permits.is_some() || self.cold.is_some() {
            self.cold_mut().resized = permits;
        }
    }

    /// Whether the claim fits beside the current holders.
    pub(crate) fn fits(&self, claim: Claim) -> bool {
        u64::from(self.used) + claim.weight() <= self.capacity()
    }

    /// Adds a holder. The token must be higher than all before.
    pub(crate) fn add_holder(&mut self, token: Token, ticket: TicketId, claim: Claim) {
        match &mut self.holders {
            Holders::None => self.holders = Holders::Latest(ticket),
            Holders::Latest(first) => {
                let both = BTreeMap::from([(self.latest, *first), (token, ticket)]);
                self.holders = Holders::Many(Box::new(both));
            }
            Holders::Many(all) => {
                all.insert(token, ticket);
            }
        }
        self.latest = token;
        self.replace_weight(0, claim.weight());
    }

    pub(crate) fn remove_holder(&mut self, token: Token, claim: Claim) {
        match &mut self.holders {
            Holders::Latest(_) => self.holders = Holders::None,
            Holders::Many(all) => {
                all.remove(&token);
                if all.is_empty() {
                    self.holders = Holders::None;
                }
            }
            Holders::None => {}
        }
        self.replace_weight(claim.weight(), 0);
    }

    /// Replaces the claim of a holder.
    pub(crate) fn change_claim(&mut self, before: Claim, after: Claim) {
        self.replace_weight(before.weight(), after.weight());
    }

    fn replace_weight(&mut self, before: u64, after: u64) {
        let used = u64::from(self.used) - before + after;
        self.used = u32::try_from(used).expect("the sum of weights is at most the capacity");
    }

    pub(crate) fn is_held(&self) -> bool {
        !matches!(self.holders, Holders::None)
    }

    pub(crate) fn holder_count(&self) -> usize {
        match &self.holders {
            Holders::None => 0,
            Holders::Latest(_) => 1,
            Holders::Many(all) => all.len(),
        }
    }

    /// The holders in order of grant.
    pub(crate) fn holders(&self) -> impl Iterator<Item = (Token, TicketId)> + '_ {
        let (one, many) = match &self.holders {
            Holders::None => (None, None),
            Holders::Latest(ticket) => (Some((self.latest, *ticket)), None),
            Holders::Many(all) => (None, Some(all.iter())),
        };
        let many = many.into_iter().flatten();
        one.into_iter().chain(many.map(|(token, ticket)| (*token, *ticket)))
    }

    pub(crate) fn holder_with(&self, token: Token) -> Option<TicketId> {
        match &self.holders {
            Holders::None => None,
            Holders::Latest(ticket) => (token == self.latest).then_some(*ticket),
            Holders::Many(all) => all.get(&token).copied(),
        }
    }

    /// The latest token; `None` if the lock was never granted.
    pub(crate) fn latest(&self) -> Option<Token> {
        Some(self.latest).filter(|token| *token != Token::default())
    }

    /// For a lock without holders.
    pub(crate) fn set_latest(&mut self, token: Token) {
        self.latest = token;
    }

    pub(crate) fn opens_at(&self) -> Time {
        self.cold.as_ref().map_or(Time::ZERO, |cold| cold.opens_at)
    }

    pub(crate) fn set_opens_at(&mut self, at: Time) {
        self.cold_mut().opens_at = at;
    }

    /// Whether the only holder can become exclusive: there is no other holder, and no delay is running.
    pub(crate) fn can_be_exclusive(&self, now: Time) -> bool {
        self.holder_count() == 1 && self.opens_at() <= now
    }

    pub(crate) fn upgrade(&self) -> Option<TicketId> {
        self.cold.as_ref().and_then(|cold| cold.upgrade)
    }

    pub(crate) fn set_upgrade(&mut self, upgrade: Option<TicketId>) {
        self.cold_mut().upgrade = upgrade;
    }

    pub(crate) fn queue(
        &self,
    ) -> impl ExactSizeIterator<Item = TicketId> + DoubleEndedIterator + '_ {
        static EMPTY: VecDeque<TicketId> = VecDeque::new();
        self.cold.as_ref().map_or(&EMPTY, |cold| &cold.queue).iter().copied()
    }

    pub(crate) fn queue_length(&self) -> usize {
        self.queue().len() + usize::from(self.upgrade().is_some())
    }

    pub(crate) fn head(&self) -> Option<TicketId> {
        self.queue().next()
    }

    pub(crate) fn enqueue(&mut self, ticket: TicketId) {
        self.cold_mut().queue.push_back(ticket);
    }

    /// Position in the queue, 0 = next. An upgrade is not counted.
    pub(crate) fn position(&self, ticket: TicketId) -> Option<usize> {
        self.cold.as_ref().and_then(|cold| cold.queue.binary_search(&ticket).ok())
    }

    pub(crate) fn dequeue(&mut self, ticket: TicketId) {
        if let Some(position) = self.position(ticket) {
            self.cold_mut().queue.remove(position);
        }
    }

    pub(crate) fn history(&self) -> impl DoubleEndedIterator<Item = &PastGrant> {
        self.cold.iter().flat_map(|cold| cold.history.iter())
    }

    pub(crate) fn history_mut(&mut self) -> impl Iterator<Item = &mut PastGrant> {
        self.cold.iter_mut().flat_map(|cold| cold.history.iter_mut())
    }

    /// Adds a history entry. Returns the token of the oldest one, if that was removed to make room.
    pub(crate) fn remember(&mut self, past: PastGrant) -> Option<Token> {
        let history = &mut self.cold_mut().history;
        let oldest = if history.len() == limits::HISTORY_MAX { history.pop_front() } else { None };
        if history.is_empty() {
            // Many names are used only once, and a push would reserve room for four entries.
            history.reserve_exact(1);
        }
        history.push_back(past);
        oldest.map(|oldest| oldest.token)
    }

    /// Removes all but the latest `max` history entries.
    pub(crate) fn trim_history(&mut self, max: usize) {
        if let Some(cold) = &mut self.cold {
            let surplus = cold.history.len().saturating_sub(max);
            cold.history.drain(..surplus);
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.is_held() && self.queue_length() == 0
    }

    /// Records since when the lock is idle. Returns whether it must be added to the list of idle locks.
    pub(crate) fn mark_idle(&mut self, now: Time) -> bool {
        let cold = self.cold_mut();
        cold.idle_since = Some(now);
        cold.resized = None;
        !std::mem::replace(&mut cold.idle_listed, true)
    }

    pub(crate) fn mark_busy(&mut self) {
        if let Some(cold) = &mut self.cold {
            cold.idle_since = None;
        }
    }

    pub(crate) fn idle_since(&self) -> Option<Time> {
        self.cold.as_ref().and_then(|cold| cold.idle_since)
    }

    pub(crate) fn set_idle_since(&mut self, since: Time) {
        self.cold_mut().idle_since = Some(since);
    }

    pub(crate) fn mark_unlisted(&mut self) {
        self.cold_mut().idle_listed = false;
    }

    /// A copy without what follows from its tickets: holders, queue and upgrade.
    pub(crate) fn without_tickets(&self) -> Self {
        let mut lock = self.without_lists();
        if let Some((copy, cold)) = lock.cold.as_mut().zip(self.cold.as_ref()) {
            copy.history = cold.history.clone();
        }
        lock
    }

    /// Like [`Self::without_tickets`], and without history.
    pub(crate) fn without_lists(&self) -> Self {
        let (queue, history) = Default::default();
        let cold = self
            .cold
            .as_deref()
            .map(|cold| Box::new(ColdLock { queue, history, upgrade: None, ..*cold }));
        Lock { holders: Holders::None, used: 0, cold, ..*self }
    }

    /// Sets the holders of a lock that has none.
    pub(crate) fn restore_holders(&mut self, holders: &[(Token, TicketId, Claim)]) {
        self.replace_weight(0, holders.iter().map(|(.., claim)| claim.weight()).sum());
        self.holders = match holders {
            [] => Holders::None,
            [(token, id, _)] if *token == self.latest => Holders::Latest(*id),
            _ => Holders::Many(Box::new(
                holders.iter().map(|(token, id, _)| (*token, *id)).collect(),
            )),
        };
    }

    /// The history without [interim](marks::is_interim) grants.
    pub(crate) fn shown_history(&self) -> impl DoubleEndedIterator<Item = &PastGrant> {
        self.history().filter(|it| it.ended != Ended::HandedOver || !marks::is_interim(&it.owner))
    }

    /// Average time for which past holders held the lock; `None` without history.
    pub(crate) fn average_hold(&self) -> Option<Duration> {
        let sum: Duration = self.shown_history().map(|past| past.held).sum();
        sum.checked_div(self.shown_history().count() as u32)
    }
}

/// A history entry: one ended grant of the lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PastGrant {
    pub(crate) token: Token,
    pub(crate) owner: Owner,
    pub(crate) note: Option<Note>,
    pub(crate) waited: Duration,
    pub(crate) held: Duration,
    pub(crate) ended: Ended,
    pub(crate) at: Time,
    pub(crate) wall: WallTime,
    pub(crate) by: Option<KeyName>,
    pub(crate) reason: Option<Reason>,
    /// The API key that acquired it. `stored/state.rs` stores it.
    #[serde(skip)]
    pub(crate) key: Option<KeyName>,
}
