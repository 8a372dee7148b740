//! The kinds of connections. Each carries out calls once and opens streams; the layers above decide about repeating them.

#[cfg(feature = "remote")]
use std::time::Duration;

use tenure_api::ChangeFilter;
use tenure_core::{ListenerEvent, Topic};

use super::arrival::Arrival;
use super::call::Call;
use super::{Events, Failure, FeedEvent};

/// The way to one backend.
pub(crate) enum Connection {
    /// A log or a database in this process.
    #[cfg(feature = "embedded")]
    Embedded(super::embedded::Embedded),
    /// A server.
    #[cfg(feature = "remote")]
    Http(super::http::HttpConnection),
    /// A server in the simulation.
    #[cfg(feature = "simulation")]
    Simulated(super::simulated::SimulatedConnection),
}

impl Connection {
    pub(crate) async fn call<C: Call>(&self, call: &C) -> Result<Arrival<C::Answer>, Failure> {
        match self {
            #[cfg(feature = "embedded")]
            Connection::Embedded(embedded) => {
                let mut call = call.clone();
                // No connection can break during a wait, so the response comes at its end.
                call.set_hold(None);
                call.execute(embedded).await.map(Arrival::Complete)
            }
            #[cfg(feature = "remote")]
            Connection::Http(http) => {
                let sending = super::http::Sending {
                    kind: call.kind(),
                    hold: call.hold(),
                    is_download: call.is_download(),
                    request: &|hold| with_hold(call, hold),
                };
                match http.send(sending).await.and_then(|answer| answer.and_then(C::from_http)) {
                    Ok(answer) => Ok(answer),
                    Err(failure) => {
                        let failure = super::http::of_foreign_body(failure, call.kind());
                        http.reconnect_after(&failure).await;
                        Err(failure)
                    }
                }
            }
            #[cfg(feature = "simulation")]
            Connection::Simulated(simulated) => {
                Box::pin(simulated.call(call.clone())).await.map(Arrival::Complete)
            }
        }
    }

    /// The backend, if it is in this process.
    #[cfg(feature = "embedded")]
    pub(crate) fn embedded(&self) -> Option<&super::embedded::Embedded> {
        #[allow(irrefutable_let_patterns, reason = "there may be no other kind")]
        if let Connection::Embedded(embedded) = self { Some(embedded) } else { None }
    }

    /// Waits until a database in this process grants again after a loss of writes. The program may be the only one that could
    /// end that pause. Returns whether there was one.
    pub(crate) async fn await_end_of_pause(&self) -> bool {
        #[cfg(feature = "database")]
        if let Some(database) = self.embedded().and_then(|it| it.paused_database()) {
            database.await_end_of_pause().await;
            return true;
        }
        false
    }

    /// The wanted changes after a cursor. When the stream ends, continue from the last cursor.
    pub(crate) async fn changes(
        &self,
        wanted: ChangeFilter,
        after: String,
    ) -> Result<Events<FeedEvent>, Failure> {
        match self {
            #[cfg(feature = "embedded")]
            Connection::Embedded(embedded) => embedded.changes(wanted, &after),
            #[cfg(feature = "remote")]
            Connection::Http(http) => http.changes(wanted, after).await,
            #[cfg(feature = "simulation")]
            Connection::Simulated(_) => Err(Failure::NotSupported("changes".into())),
        }
    }

    /// The messages of topics. When the stream ends, listen again.
    pub(crate) async fn messages(
        &self,
        topics: &[Topic],
    ) -> Result<Events<ListenerEvent>, Failure> {
        match self {
            #[cfg(feature = "embedded")]
            Connection::Embedded(embedded) => Ok(embedded.messages(topics)),
            #[cfg(feature = "remote")]
            Connection::Http(http) => http.messages(topics).await,
            #[cfg(feature = "simulation")]
            Connection::Simulated(_) => Err(Failure::NotSupported("messages".into())),
        }
    }

    /// The bytes of a backup. Only servers make one: the directory of a closed log can be copied, and a database has
    /// its own tools.
    pub(crate) async fn backup(&self) -> Result<Events<Vec<u8>>, Failure> {
        #[cfg(feature = "remote")]
        #[allow(irrefutable_let_patterns, reason = "there may be no other kind")]
        if let Connection::Http(http) = self {
            return http.backup().await;
        }
        Err(Failure::NotSupported("backup".into()))
    }

    /// Stops a backend in this process.
    pub(crate) async fn stop(&self) {
        #[cfg(feature = "embedded")]
        if let Some(embedded) = self.embedded() {
            embedded.stop().await;
        }
    }
}

/// The request of a call with another hold, if the call allows that, and the hold that it has.
#[cfg(feature = "remote")]
fn with_hold<C: Call>(call: &C, hold: Duration) -> (super::http::HttpCall, Duration) {
    if hold == call.hold() {
        return (call.to_http(), hold);
    }
    let mut call = call.clone();
    call.set_hold(Some(tenure_api::Seconds(hold)));
    (call.to_http(), call.hold())
}
