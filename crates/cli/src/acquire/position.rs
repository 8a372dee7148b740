//! Reports the position of a waiting request in the queue.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use tenure::{Error, Tenure};
use tenure_api::{Code, LockView, Waiter};
use tenure_core::{LockName, Note, Owner, Token};

use crate::arguments::Mode;
use crate::connection::report_wait_after;
use crate::output::status_line::{self, StatusLine};
use crate::output::{self, Output, messages};

/// Longest time between two requests for the position: on a terminal, where a user watches it.
const TERMINAL_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// In a log.
const LOG_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Reports the holder of the first lock and our position in its queue: on a terminal in a line that is updated in place,
/// elsewhere in a new line whenever the position has changed. Each member of a pool gets a new line whenever its holder
/// has changed. Never ends.
pub(super) async fn report_wait(
    tenure: &Tenure,
    names: &[LockName],
    mode: Mode,
    note: &Note,
    out: &Output,
) -> Infallible {
    if out.quiet {
        return std::future::pending().await;
    }
    let (began, interval_min) = (Instant::now(), report_wait_after(out));
    tokio::time::sleep(interval_min).await;
    let is_terminal = status_line::is_supported();
    let interval_max = if is_terminal { TERMINAL_INTERVAL_MAX } else { LOG_INTERVAL_MAX };
    let line = (is_terminal && !mode.any).then(StatusLine::default);
    let names = if mode.any { names } else { &names[..1] };
    let mut locks: Vec<_> =
        names.iter().map(|name| (name, QueuedRequest { note, owner: None }, None)).collect();
    loop {
        for (name, request, reported) in &mut locks {
            let view = match tenure.why(name.clone()).await {
                Ok(view) => view,
                // This key may take the lock, but not see it.
                Err(Error::Refused(refusal)) if refusal.code != Code::Limit => {
                    return std::future::pending().await;
                }
                // The position is only information: the request waits all the same.
                Err(_) => continue,
            };
            let position = request.position(&view);
            let progress = match mode.any {
                true => Progress::Holder(view.holders.first().map(|first| first.holder.token)),
                false => Progress::Position(position),
            };
            let text = messages::waiting_line(&view, position);
            match &line {
                Some(line) => line.show(&format!("tenure: {text}")),
                None if *reported == Some(progress) => {}
                None => output::print_message(&text),
            }
            *reported = Some(progress);
        }
        // Many clients may wait for a long time, and none of them needs its position at once.
        tokio::time::sleep((began.elapsed() / 10).clamp(interval_min, interval_max)).await;
    }
}

/// What must change before another line is printed.
#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Position(Option<usize>),
    Holder(Option<Token>),
}

/// Our request in the queue of a lock.
struct QueuedRequest<'a> {
    note: &'a Note,
    /// Known once the request was found.
    owner: Option<Owner>,
}

impl QueuedRequest<'_> {
    /// The position in the queue, from 1; `None` if the request is not among the listed ones.
    fn position(&mut self, view: &LockView) -> Option<usize> {
        let is_known = |waiter: &&Waiter| self.owner.as_ref() == Some(&waiter.owner);
        let found = view.queue.iter().find(is_known);
        // The default note is unique. Of several requests with the same note ours is the last at first.
        let has_note = |waiter: &&Waiter| waiter.note.as_ref() == Some(self.note);
        let waiter = found.or_else(|| view.queue.iter().rfind(has_note))?;
        self.owner = Some(waiter.owner.clone());
        Some(waiter.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(owners: &[&str]) -> LockView {
        let waiter = |(at, owner): (usize, &&str)| {
            serde_json::json!({
                "position": at + 1, "mode": "exclusive", "owner": owner, "session": null, "note": "same",
                "waited": 1, "wait_left": 60, "expected_in": null,
            })
        };
        let queue: Vec<_> = owners.iter().enumerate().map(waiter).collect();
        serde_json::from_value(serde_json::json!({
            "name": "deploy", "state": "held", "kind": "plain", "permits": 1, "latest_token": 1, "opens_in": 0,
            "holders": [], "queue_length": owners.len(), "queue": queue, "history": [],
        }))
        .unwrap()
    }

    #[test]
    fn request_is_followed_among_others_with_the_same_note() {
        let note = Note::new("same").unwrap();
        let mut request = QueuedRequest { note: &note, owner: None };
        assert_eq!(request.position(&queue(&["a", "b"])), Some(2));
        assert_eq!(request.position(&queue(&["a", "b", "c"])), Some(2));
        assert_eq!(request.position(&queue(&["b", "c"])), Some(1));
        assert_eq!(request.position(&queue(&[])), None);
    }
}
