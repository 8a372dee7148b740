//! Measures cycles while many clients listen to their sessions. Listeners must not slow the other clients down.

use std::time::Duration;

use hyper::body::Incoming;
use serde::{Deserialize, Serialize};

use crate::cycles;
use crate::error::BenchError;
use crate::http::{Connection, Server, broken, parse};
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
pub async fn run(tenure: &Tenure, period: Duration, rounds: usize) -> Result<Beside, BenchError> {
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
async fn listen(server: &Server) -> Result<(Connection, Incoming), BenchError> {
    #[derive(Deserialize)]
    struct Opened {
        id: String,
        session: String,
    }
    let mut connection = server.connect().await?;
    let opened = connection.expect(server.post("/v1/sessions", r#"{"ttl":60}"#), 201).await?;
    let Opened { id, session } = parse("POST /v1/sessions", &opened)?;
    // The ID comes from the server, so the path may be invalid.
    let path: http::Uri = format!("/v1/sessions/{id}/events").parse().map_err(broken)?;
    let mut request = server.get(path.path());
    request.headers_mut().insert("tenure-session", session.parse().map_err(broken)?);
    let events = connection.begin(request, 200).await?;
    Ok((connection, events))
}
