//! Measures cycles while many clients listen to their sessions. Listeners must not slow the other clients down.

use std::time::Duration;

use serde::Serialize;

use crate::cycles;
use crate::error::BenchError;
use crate::http::{Connection, Server, text_field};
use crate::spread::median;
use crate::tenure::Tenure;

/// Sessions, each with an open stream of its events.
const STREAMS: usize = 200;
/// Clients that acquire and release locks meanwhile.
const CLIENTS: usize = 64;

/// Cycles beside many open streams.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Beside {
    /// Streams that are open.
    pub streams: usize,
    /// Cycles a second without the streams.
    pub alone: f64,
    /// Cycles a second beside them.
    pub per_second: f64,
}

/// Runs cycles without the streams and beside them, in turns, and returns the medians. Call it inside a `LocalSet`.
pub(crate) async fn run(
    tenure: &Tenure,
    period: Duration,
    rounds: usize,
) -> Result<Beside, BenchError> {
    let (mut alone, mut beside) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        alone.push(cycles::run(tenure, CLIENTS, period).await?.per_second);
        let mut streams = Vec::with_capacity(STREAMS);
        for _ in 0..STREAMS {
            streams.push(listen(&tenure.server).await?);
        }
        beside.push(cycles::run(tenure, CLIENTS, period).await?.per_second);
    }
    Ok(Beside { streams: STREAMS, alone: median(alone), per_second: median(beside) })
}

/// Opens a session and the stream of its events. The session expires by itself.
async fn listen(server: &Server) -> Result<Connection, BenchError> {
    let mut connection = server.connect().await?;
    let opened = connection.expect(&server.post("/v1/sessions", r#"{"ttl":60}"#), 201).await?;
    let field = |name| {
        let text = text_field(opened, name).map(str::to_owned);
        text.ok_or_else(|| BenchError::answer("POST /v1/sessions", String::from_utf8_lossy(opened)))
    };
    let (id, handle) = (field("id")?, field("session")?);
    let request = server.get_for_session(&format!("/v1/sessions/{id}/events"), &handle);
    connection.begin_stream(&request).await?;
    Ok(connection)
}
