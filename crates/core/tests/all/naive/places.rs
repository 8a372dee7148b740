//! The places of starts in the queue.

use tenure_core::job::Start;

use super::acquire::scope_of;
use super::*;

impl Naive {
    /// The place in the session of a start; a granted one first.
    pub(super) fn place_of(&self, request: &Acquire) -> Option<TicketId> {
        self.start_of(request)?.terms?.group?;
        let Life::Session(handle) = request.life else { return None };
        let own = self.places(&request.wants[0].name).filter(|it| it.session() == Some(handle.id));
        own.min_by_key(|it| (it.granted.is_none(), it.id)).map(|it| it.id)
    }

    /// Whether a connected start of the same group has come earlier, and still waits.
    pub(super) fn is_represented(&self, request: &Acquire, start: &Start) -> bool {
        let (own, group) = (self.place_of(request), start.terms.and_then(|terms| terms.group));
        self.places(&request.wants[0].name).any(|it| {
            it.granted.is_none()
                && !self.is_absent(it.id)
                && own.is_none_or(|own| it.id < own)
                && it.attributes.place.map(|place| place.group) == group
        })
    }

    /// From now on, the grant answers to the request id of the start alone.
    pub(super) fn take_over(&mut self, id: TicketId, request: &Acquire, body: String) -> TicketId {
        for scope in self.ticket(id).ids.clone() {
            self.end_request(&scope, Ended::Over, None);
        }
        let (scope, ticket) = (scope_of(request), self.ticket_mut(id));
        ticket.ids = Vec::from_iter(scope.clone());
        ticket.text = match &request.request {
            RequestName::Client(text) => Some(text.clone()),
            RequestName::Unnamed => None,
        };
        (ticket.grace_until, ticket.attributes.has_not_begun) = (None, false);
        if let Some(scope) = scope {
            self.use_number(&scope);
            self.remember(scope, Some(body), State::Lifetime(id));
        }
        id
    }

    fn places(&self, name: &LockName) -> impl Iterator<Item = &Ticket> {
        self.tickets.iter().filter(move |it| {
            let is_plain =
                matches!(&it.parts[..], [it] if it.name == *name && it.claim == Claim::Exclusive);
            is_plain
                && it.depth <= 1
                && it.attributes.place.is_some()
                && it.attributes.has_not_begun
        })
    }
}
