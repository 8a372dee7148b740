//! Marks all waiters of a session as present or absent, in each record that this coordinator has observed.

use std::sync::Arc;

use futures::future::join_all;
use tenure_core::{Command, LockName, RecordTicket, SessionId, SubmitError, TicketId, limits};

use crate::locks::Locks;

impl Locks {
    pub(crate) async fn mark_present(
        self: &Arc<Self>,
        session: SessionId,
    ) -> Result<(), SubmitError> {
        let names = self.index.lock().locks_with_absent_waiters(session);
        let present = |tickets| Command::AnnounceListeners { tickets, open: true };
        self.mark(&names, |it| it.session() == Some(session) && it.is_absent(), present).await
    }

    pub(crate) async fn mark_absent(
        self: &Arc<Self>,
        session: SessionId,
    ) -> Result<(), SubmitError> {
        let names = self.index.lock().locks_of_session(session);
        let absent =
            |tickets| Command::Absent { tickets, within: limits::RETURN_GRACE, gives_back: false };
        self.mark(&names, |it| it.session() == Some(session) && !it.is_granted(), absent).await
    }

    async fn mark(
        self: &Arc<Self>,
        names: &[LockName],
        select: impl Fn(&RecordTicket) -> bool,
        command: impl Fn(Vec<TicketId>) -> Command,
    ) -> Result<(), SubmitError> {
        let mut writes = Vec::new();
        for name in names {
            let state = self.observed_state(name);
            let tickets =
                Vec::from_iter(state.tickets().iter().filter(|it| select(it)).map(|it| it.id));
            if !tickets.is_empty() {
                writes.push(self.submit_to_lock(name, command(tickets)));
            }
        }
        join_all(writes).await.into_iter().try_for_each(|reply| reply.map(drop))
    }
}
