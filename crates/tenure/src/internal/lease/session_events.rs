//! The losses, the recalls and the end of a session whose backend is in this process.

use std::time::Duration;

use futures::StreamExt;
use tenure_service::SessionEvent;

use super::{SessionState, keeper};
use crate::internal::Client;
use crate::internal::embedded::Embedded;
use crate::internal::retry::Backoff;

/// Reads one stream after the other. Never returns.
pub(super) async fn run(client: &Client, backend: &Embedded, session: &SessionState) {
    let mut backoff = Backoff::default();
    let mut events = backend.session_events(session.handle.id);
    loop {
        while let Some(event) = events.next().await {
            record(client, session, event);
            backoff.reset();
        }
        client.back_off(&mut backoff, Duration::ZERO).await;
        events = backend.session_events(session.handle.id);
        // Its answer has the events between the two streams. If it fails, the next regular one has them.
        let _ = keeper::keep_alive(client, session).await;
    }
}

fn record(client: &Client, session: &SessionState, event: SessionEvent) {
    session.lease.update(|lease, now| match event {
        SessionEvent::Lost(mut lost) => {
            lost.name = client.namespace.short(lost.name);
            lease.report_loss(lost);
        }
        SessionEvent::Recalled(mut recalled) => {
            recalled.name = client.namespace.short(recalled.name);
            lease.report_recall(&recalled, now);
        }
        SessionEvent::Ended(ended) => lease.end(ended.into()),
    });
}
