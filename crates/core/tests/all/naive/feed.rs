//! The changes of locks.

use super::*;

impl Naive {
    pub(super) fn next_revision(&mut self) -> Revision {
        self.revision += 1;
        Revision(self.revision)
    }

    pub(super) fn report_each(&mut self, id: TicketId, action: Action) {
        for name in self.names_of(id) {
            self.report(id, &name, action);
        }
    }

    pub(super) fn report(&mut self, id: TicketId, name: &LockName, action: Action) {
        self.report_by(id, name, action, None, None);
    }

    pub(super) fn report_by(
        &mut self,
        id: TicketId,
        name: &LockName,
        action: Action,
        by: Option<KeyName>,
        reason: Option<Reason>,
    ) {
        let (revision, ticket) = (self.next_revision(), self.ticket(id));
        let span = match ticket.granted {
            Some(granted) if action == Action::Granted => granted.since(ticket.arrived),
            Some(granted) => self.now.since(granted),
            None => self.now.since(ticket.arrived),
        };
        let attributes = Some(self.shown_attributes(id)).filter(|it| *it != Attributes::default());
        self.changes.push(Change::Lock(LockChange {
            revision,
            name: name.clone(),
            action,
            claim: Some(ticket.part(name).claim),
            token: ticket.granted.map(|_| ticket.part(name).token),
            owner: Some(ticket.shown_owner()),
            session: ticket.session(),
            note: ticket.note.clone(),
            by,
            reason,
            micros: span.as_micros() as u64,
            at: Some(self.date),
            under: self.outer_lock(id),
            attributes: attributes.map(Box::new),
        }));
    }

    pub(super) fn report_opened(&mut self, name: &LockName, operator: &OperatorAction) {
        self.report_lock(name, Action::Opened, operator.by.clone(), Some(operator.reason.clone()));
    }

    /// A change without a ticket.
    pub(super) fn report_lock(
        &mut self,
        name: &LockName,
        action: Action,
        by: KeyName,
        reason: Option<Reason>,
    ) {
        let change = LockChange::new(self.next_revision(), name.clone(), action);
        let (by, at) = (Some(by), Some(self.date));
        self.changes.push(Change::Lock(LockChange { by, reason, at, ..change }));
    }

    /// The first lock of the grant under which a ticket was requested.
    pub(super) fn outer_lock(&self, id: TicketId) -> Option<LockName> {
        let parent = self.tickets.iter().find(|it| Some(it.id) == self.ticket(id).parent)?;
        Some(parent.parts[0].name.clone())
    }
}
