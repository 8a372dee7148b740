//! Constructs histories. Times and durations are in milliseconds.

use tenure_torture::check::find_violations;
use tenure_torture::history::{
    Answer, Call, Change, Event, History, Moment, Operation, Route, Row, Span, Subject, TimedEvent,
};

/// A history under construction.
#[derive(Default)]
pub(crate) struct Written(pub(crate) History);

pub(crate) fn at(millis: u64) -> Moment {
    Moment(millis * 1_000)
}

pub(crate) fn written() -> Written {
    Written::default()
}

impl Written {
    /// A call to node 1.
    pub(crate) fn call(
        self,
        client: u32,
        sent: u64,
        ended: u64,
        operation: Operation,
        answer: Answer,
    ) -> Self {
        self.call_to(1, client, (sent, ended), operation, answer)
    }

    pub(crate) fn call_to(
        mut self,
        node: u64,
        client: u32,
        (sent, ended): (u64, u64),
        operation: Operation,
        answer: Answer,
    ) -> Self {
        let (sent, ended) = (at(sent), at(ended));
        self.0.calls.push(Call { client, node, sent, ended, operation, answer });
        self
    }

    pub(crate) fn event(mut self, millis: u64, event: Event) -> Self {
        self.0.events.push(TimedEvent { at: at(millis), event });
        self
    }

    /// A reader receives these changes.
    pub(crate) fn received(self, client: u32, sent: u64, changes: Vec<Change>) -> Self {
        let answer = Answer::Changes { changes, cursor: "1-1".into(), resync: false };
        self.call(client, sent, sent + 1, Operation::ReadChanges { after: "0".into() }, answer)
    }

    /// The guarantees that it breaks, each once.
    pub(crate) fn breaks(&self) -> Vec<String> {
        let mut broken: Vec<String> =
            find_violations(&self.0).into_iter().map(|violation| violation.promise).collect();
        broken.sort();
        broken.dedup();
        broken
    }

    #[track_caller]
    pub(crate) fn passes(&self) {
        assert_eq!(self.breaks(), Vec::<String>::new(), "{:#?}", find_violations(&self.0));
    }
}

/// Requests the only lock, with a wait of two seconds.
pub(crate) fn acquire(request: &str) -> Operation {
    waiting_for(request, 2_000)
}

pub(crate) fn waiting_for(request: &str, wait: u64) -> Operation {
    let (lock, request) = ("a".into(), request.into());
    Operation::Acquire {
        lock,
        request,
        session: None,
        wait: Span::millis(wait),
        ttl: Span::seconds(1),
        permits: 1,
        weight: 1,
        route: Route::Lock,
    }
}

pub(crate) fn granted(token: u64, promised: u64) -> Answer {
    Answer::Granted { token, promised: Span::millis(promised) }
}

pub(crate) fn release(token: u64) -> Operation {
    Operation::Release { lock: "a".into(), token }
}

pub(crate) fn done() -> Answer {
    Answer::Done { released: true }
}

pub(crate) fn unavailable() -> Answer {
    Answer::Unavailable { reason: "no_quorum".into() }
}

/// A change of the only lock.
pub(crate) fn lock_change(place: u64, action: &str, token: u64, request: &str) -> Change {
    let subject = Subject::Lock {
        name: "a".into(),
        token: Some(token),
        note: Some(request.into()),
        waited: Span(0),
    };
    Change { cursor: format!("1-{place}"), revision: place, action: action.into(), subject }
}

/// A change of the only row.
pub(crate) fn row_change(revision: u64, count: u64, by: &str) -> Change {
    let subject = Subject::Row { key: "k".into(), value: Some(Row { count, by: by.into() }) };
    Change { cursor: format!("1-{revision}"), revision, action: "set".into(), subject }
}

pub(crate) fn write(request: &str, expects: Option<u64>, count: u64) -> Operation {
    let (key, value) = ("k".into(), Row { count, by: request.into() });
    Operation::Write { key, request: request.into(), expects, value }
}
