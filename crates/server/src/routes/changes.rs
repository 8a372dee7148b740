//! The changes feed: a stream, or a long poll with `Accept: application/json`.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use tenure_api::{
    BadReason, ChangeEvent, ChangeFilter, Changes, ChangesQuery, ChangesSeen, Problem,
    ResourceFilter, RowFilter,
};
use tenure_core::{Change, Role, Unready, limits};
use tenure_service::{Cursor, Event, HOLD_MAX, Subscription, duration_within, visible_prefixes};
use tokio::time::{Instant, timeout_at};

use super::call::{self, Call};
use super::reply::Format;
use super::tables::table_name;
use crate::error::Error;
use crate::identity::{Identity, NotIdentified, Unauthenticated};
use crate::stream::{self, EventSource, Events};

const LAST_EVENT_ID: &str = "last-event-id";
/// A poll from a position that only the database knows waits at least this long for the database: with a shorter `hold`
/// it would never return the changes that are there.
const READ_MIN: Duration = Duration::from_secs(2);

/// Changes of locks, rows and resources in commit order: a stream, or a long poll.
#[utoipa::path(
    get, path = "/v1/changes", tag = "changes", params(ChangesQuery),
    responses(
        (status = 200, description = "A stream of `change`, `resync` and `end`; with `Accept: application/json` a poll",
            content((Changes = "application/json"), (ChangeEvent = "text/event-stream"))),
        (status = "default", body = Problem))
)]
pub(super) async fn changes(call: Call) -> Result<Response, Error> {
    let query: ChangesQuery = call.query()?;
    read(call, query).await
}

/// Changes of one table's rows; see `/v1/changes`.
#[utoipa::path(
    get, path = "/v1/tables/{table}/changes", tag = "changes",
    params(("table" = String, Path, description = "The table"), ChangesQuery),
    responses(
        (status = 200, description = "A stream of `change`, `resync` and `end`; with `Accept: application/json` a poll",
            content((Changes = "application/json"), (ChangeEvent = "text/event-stream"))),
        (status = "default", body = Problem))
)]
pub(super) async fn of_table(call: Call) -> Result<Response, Error> {
    let mut query: ChangesQuery = call.query()?;
    if query.table.is_some() {
        return Err(Error::exclusive("table", "the table in the path"));
    }
    query.table = Some(table_name(&call)?);
    read(call, query).await
}

async fn read(call: Call, query: ChangesQuery) -> Result<Response, Error> {
    let caller = call.caller(Role::Read)?;
    let wanted = filter(&query, &caller)?;
    let hold = duration_within("hold", query.hold, Duration::ZERO, HOLD_MAX)?;
    let after = start_cursor(&call, query.after.as_deref()).await?;
    let from = after.unwrap_or_else(|| call.app.backend.cursor());
    let changes = call.app.backend.changes(Some(from.clone()));
    let source = WantedChanges { caller: caller.clone(), wanted };
    if matches!(call.format, Format::Json | Format::Text) {
        let hold = hold.unwrap_or(call.app.settings.hold);
        return poll(&call, changes, from, &source, hold).await;
    }
    if hold.is_some() {
        let detail =
            "`hold` applies only to a long poll: leave it out, or send `Accept: application/json`";
        return Err(Error::field("hold", BadReason::Unknown, detail));
    }
    stream::response(call.app, caller, changes, from, source)
}

/// The changes that a reader requests. An error if its key covers none of them.
fn filter(query: &ChangesQuery, caller: &Identity) -> Result<ChangeFilter, Error> {
    let of_rows = query.table.is_some() || query.topic.is_some();
    let default = if of_rows { "row" } else { "lock,row,resource" };
    let kinds: Vec<&str> = query.kind.as_deref().unwrap_or(default).split(',').collect();
    if !kinds.iter().all(|kind| matches!(*kind, "lock" | "row" | "resource")) {
        let detail = "`kind` must be `lock`, `row`, `resource`, or several of them with commas";
        return Err(Error::field("kind", BadReason::Range, detail));
    }
    if of_rows && !kinds.contains(&"row") {
        let field = if query.table.is_some() { "table" } else { "topic" };
        return Err(Error::exclusive(field, "kind"));
    }
    let prefix = query.prefix.clone().unwrap_or_default();
    if kinds.contains(&"lock") || kinds.contains(&"resource") {
        visible_prefixes(caller, prefix.as_str())?;
    }
    if let Some(table) = &query.table {
        visible_prefixes(caller, &format!("{table}/{prefix}"))?;
    }
    let mut rows = RowFilter::default();
    (rows.table, rows.topic) = (query.table.clone(), query.topic.clone());
    (rows.keys, rows.previous) = (prefix.clone(), query.previous.unwrap_or(false));
    let mut filter = ChangeFilter::default();
    filter.rows = kinds.contains(&"row").then_some(rows);
    filter.resources = kinds.contains(&"resource").then(|| ResourceFilter::of_names(&prefix));
    filter.locks = kinds.contains(&"lock").then_some(prefix);
    Ok(filter)
}

/// Where a reader begins: `?after=`, or the later position in the header that browsers send when they reconnect.
pub(super) async fn start_cursor(
    call: &Call,
    after: Option<&str>,
) -> Result<Option<Cursor>, Error> {
    let (field, text) = match call::header(&call.parts.headers, LAST_EVENT_ID)? {
        Some(id) => (LAST_EVENT_ID, id),
        None => match after {
            Some(after) => ("after", after),
            None => return Ok(None),
        },
    };
    let cursor = call.app.backend.read_cursor(text);
    let cursor = cursor.map_err(|why| Error::field(field, BadReason::Syntax, why.to_string()))?;
    call.app.backend.catch_up_to(&cursor).await?;
    Ok(Some(cursor))
}

/// The changes that a reader requests and its key covers.
struct WantedChanges {
    caller: Arc<Identity>,
    wanted: ChangeFilter,
}

impl WantedChanges {
    fn event(&self, change: &Change) -> Option<ChangeEvent> {
        self.caller.visible_change(self.wanted.event(change)?)
    }
}

impl EventSource for WantedChanges {
    const HAS_ALL_CHANGES: bool = true;

    async fn add(&mut self, at: &Cursor, change: &Change, events: &mut Events) -> bool {
        if let Some(event) = self.event(change) {
            events.push_change(at, change.revision(), event);
        }
        true
    }
}

/// Responds as soon as there are changes for the reader, or without any after `hold`.
async fn poll(
    call: &Call,
    mut changes: Subscription,
    from: Cursor,
    source: &WantedChanges,
    hold: Duration,
) -> Result<Response, Error> {
    let hold = if changes.is_reading() { hold.max(READ_MIN) } else { hold };
    let until = Instant::now() + hold;
    let mut answer =
        Changes::builder().changes(Vec::new()).cursor(from.to_string()).resync(false).build();
    while answer.changes.is_empty() && !answer.resync {
        let event = tokio::select! {
            biased;
            () = call.app.keys.revoked(&source.caller) => {
                return Err(NotIdentified::from(Unauthenticated::Wrong).into());
            }
            event = timeout_at(until, changes.next()) => event,
            () = call.app.drain.begun() => return Err(Error::draining(None)),
            () = call.service().cut_off() => return Err(Error::unavailable(Unready::NoQuorum)),
        };
        let Ok(event) = event else { break };
        match event {
            Event::Changes(batch) => add_page(batch, source, &mut answer),
            Event::Resync(at) => {
                call.app.metrics.feed_resync();
                (answer.cursor, answer.resync) = (at.to_string(), true);
            }
            // The response has what was read; the next poll continues after it.
            Event::Slow => break,
            Event::Stopping => return Err(Error::unavailable(Unready::Stopping)),
        }
        if answer.changes.is_empty() {
            // Kept changes are always ready, and there may be many pages without one for this reader.
            tokio::task::yield_now().await;
        }
    }
    call.ok(&answer)
}

/// Adds about a page of changes; the cursor is after the last one that was read. A page ends only where the cursor has
/// advanced: all changes of one write of a database but the last have the cursor before the write.
fn add_page(batch: Vec<(Cursor, Change)>, source: &WantedChanges, answer: &mut Changes) {
    let from = answer.cursor.clone();
    for (at, change) in batch {
        let cursor = at.to_string();
        if let Some(change) = source.event(&change) {
            answer
                .changes
                .push(ChangesSeen::builder().cursor(cursor.clone()).change(change).build());
        }
        answer.cursor = cursor;
        if answer.changes.len() >= limits::PAGE_MAX && answer.cursor != from {
            return;
        }
    }
}
