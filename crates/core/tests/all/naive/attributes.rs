//! Attributes, and the marks in owners, notes and leases that stand for them.

use super::*;

impl Naive {
    /// A candidate keeps whether it held another lock when it sent its request.
    pub(super) fn note_other_lock(&mut self, id: TicketId) {
        let has_other_lock = self.has_other_lock(id);
        let attributes = &mut self.ticket_mut(id).attributes;
        attributes.has_other_lock |=
            attributes.purpose == Some(Purpose::Election) && has_other_lock;
    }

    /// As in changes.
    pub(super) fn shown_attributes(&self, id: TicketId) -> Attributes {
        let ticket = self.ticket(id);
        let stored = for_history(&ticket.attributes);
        let mut shown = with_marks(&stored, &ticket.shown_owner(), ticket.note.as_ref());
        if stored.purpose.is_none() && shown.purpose == Some(Purpose::Election) {
            shown.has_other_lock |= self.has_other_lock(id);
        }
        shown
    }

    pub(super) fn is_standby(&self, id: TicketId) -> bool {
        let shown = self.shown_attributes(id);
        shown.purpose == Some(Purpose::Election) && !shown.has_other_lock
            || shown.place.is_some_and(|it| it.is_standby)
    }

    pub(super) fn redis_key(&self, id: TicketId) -> Option<RedisKey> {
        let Ticket { attributes, lease, life, note, .. } = self.ticket(id);
        let details = attributes.redis_details.clone();
        if let Some(value) = attributes.redis_value.clone() {
            return Some(RedisKey { value, has_no_ttl: attributes.has_no_ttl, details });
        }
        let (LeaseRecord::Hashed(lease), Lifetime::Own { ttl, .. }) = (lease, life) else {
            return None;
        };
        let value = percent_decode(note.as_ref()?.as_str().strip_prefix("redis:")?.as_bytes());
        let key = RedisKey { value: value.into(), has_no_ttl: *ttl == limits::TTL_MAX, details };
        lease.ends_with(b"no lease: named.").then_some(key)
    }

    /// The grants of a ticket's owner.
    pub(super) fn grants_of_owner(&self, id: TicketId) -> Vec<TicketId> {
        let owner = self.owner_of(self.ticket(id));
        let is_own = |it: &&Ticket| it.granted.is_some() && self.owner_of(it) == owner;
        self.tickets.iter().filter(is_own).map(|ticket| ticket.id).collect()
    }

    fn has_other_lock(&self, id: TicketId) -> bool {
        self.grants_of_owner(id).iter().any(|other| *other != id)
    }
}

/// Adds what a command brings. The random commands of a holder bring no other attributes.
pub(super) fn add(stored: &mut Attributes, given: &Attributes) {
    stored.outcome = given.outcome.or(stored.outcome);
    stored.opens_at = given.opens_at.or(stored.opens_at);
    stored.has_no_ttl |= given.has_no_ttl;
    stored.redis_value = given.redis_value.clone().or(stored.redis_value.take());
    stored.redis_details = given.redis_details.clone().or(stored.redis_details.take());
}

pub(super) fn for_history(stored: &Attributes) -> Attributes {
    Attributes { counts_if_cancelled: false, is_of_once: false, ..without_redis(stored) }
}

pub(super) fn without_redis(stored: &Attributes) -> Attributes {
    Attributes { redis_value: None, redis_details: None, has_no_ttl: false, ..stored.clone() }
}

/// Marks count only without a stored purpose, and only with one in the owner.
pub(super) fn with_marks(stored: &Attributes, owner: &Owner, note: Option<&Note>) -> Attributes {
    let (None, Some(purpose)) = (stored.purpose, purpose_of(owner)) else { return stored.clone() };
    let outcome = note.and_then(outcome_of).or(stored.outcome);
    Attributes { purpose: Some(purpose), outcome, ..stored.clone() }
}

pub(super) fn purpose_of(owner: &Owner) -> Option<Purpose> {
    match owner.as_str().split('-').next()? {
        "candidate" => Some(Purpose::Election),
        "once" => Some(Purpose::Job),
        _ => None,
    }
}

fn outcome_of(note: &Note) -> Option<RunEnd> {
    match Vec::from_iter(note.as_str().split(':').next()?.split(' '))[..] {
        ["failed"] => Some(RunEnd::Failed(None)),
        ["failed,", "exit", "status", status] => Some(RunEnd::Failed(status.parse().ok())),
        ["stopped,", _, ..] => Some(RunEnd::Stopped),
        _ => None,
    }
}

fn percent_decode(text: &[u8]) -> Vec<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    if let [b'%', high, low, rest @ ..] = text
        && let Some((high, low)) = digit(high).zip(digit(low))
    {
        return [vec![(high * 16 + low) as u8], percent_decode(rest)].concat();
    }
    text.split_first().map_or(vec![], |(byte, rest)| [vec![*byte], percent_decode(rest)].concat())
}
