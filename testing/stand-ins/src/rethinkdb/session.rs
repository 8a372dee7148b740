//! Serves one connection: the login, then queries and their cursors.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, ready};

use futures::StreamExt;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};

use super::engine::{Engine, Output};
use super::login;
use super::wire::{self, CONTINUE, PARTIAL, SEQUENCE, START};

/// Small, so that tests read several batches.
const BATCH_ITEMS_MAX: usize = 8;

struct Cursor {
    output: Output,
    /// The client waits for a batch.
    is_requested: bool,
}

pub(super) async fn serve(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin,
    password: &str,
    engine: &Mutex<Engine>,
) -> io::Result<()> {
    let mut socket = BufReader::new(socket);
    login::authenticate(&mut socket, password).await?;
    let (reader, mut writer) = tokio::io::split(socket);
    let (mut requests, mut cursors) = (wire::frames(reader), HashMap::new());
    loop {
        let (token, response) = tokio::select! {
            request = requests.next() => {
                let Some((token, request)) = request else { return Ok(()) };
                let Some(response) = handle(engine, &mut cursors, token, &request) else { continue };
                (token, response)
            }
            batch = poll_fn(|context| poll_cursors(&mut cursors, context)) => batch,
        };
        if response["t"] != PARTIAL {
            cursors.remove(&token);
        }
        wire::write_frame(&mut writer, token, &response).await?;
    }
}

/// Returns the response, unless it comes from a cursor.
fn handle(
    engine: &Mutex<Engine>,
    cursors: &mut HashMap<u64, Cursor>,
    token: u64,
    request: &Value,
) -> Option<Value> {
    match (request[0].as_u64(), cursors.get_mut(&token)) {
        (Some(START), _) => {
            let output = engine.lock().run(&request[1]);
            let is_changefeed = matches!(output, Output::Changefeed(_));
            cursors.insert(token, Cursor { output, is_requested: !is_changefeed });
            is_changefeed.then(|| json!({ "t": PARTIAL, "r": [] }))
        }
        (Some(CONTINUE), Some(cursor)) => {
            cursor.is_requested = true;
            None
        }
        _ => Some(json!({ "t": SEQUENCE, "r": [] })),
    }
}

fn poll_cursors(cursors: &mut HashMap<u64, Cursor>, context: &mut Context) -> Poll<(u64, Value)> {
    for (token, cursor) in cursors.iter_mut().filter(|(_, cursor)| cursor.is_requested) {
        if let Poll::Ready(response) = poll_batch(&mut cursor.output, context) {
            cursor.is_requested = false;
            return Poll::Ready((*token, response));
        }
    }
    Poll::Pending
}

fn poll_batch(output: &mut Output, context: &mut Context) -> Poll<Value> {
    Poll::Ready(match output {
        Output::Response(response) => response.take(),
        Output::Sequence(items) => {
            let batch: Value = items.by_ref().take(BATCH_ITEMS_MAX).collect();
            json!({ "t": if items.len() == 0 { SEQUENCE } else { PARTIAL }, "r": batch })
        }
        Output::Changefeed(items) => {
            let mut batch = Vec::new();
            ready!(items.poll_recv_many(context, &mut batch, BATCH_ITEMS_MAX));
            json!({ "t": PARTIAL, "r": batch })
        }
    })
}
