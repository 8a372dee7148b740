//! A session whose callers wait as in the libraries: by its routes `acquire` and `wait`, with the rules 10 to 13 of
//! `docs/design/clients.md`.

use std::mem::take;
use std::time::Duration;

use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::{Instant, timeout, timeout_at};

use super::sessions::KEEP_ALIVES_PER_TTL;
use super::{Client, lock};
use crate::history::{Answer, Operation, Route, Span, Updates};

/// How long after the end of its wait a caller gives up. The result is late only during a fault.
const RESULT_DELAY_MAX: Duration = Duration::from_secs(10);

/// The part of a session that its callers share.
#[derive(Debug)]
struct Session {
    id: String,
    ttl: Span,
    /// Each session counts from 1, so an id alone does not tell the requests of two sessions apart.
    request_count: u32,
    /// Dropping it stops the keep-alives and the wait. It is closed when both have found that the session has ended.
    updates: UnboundedReceiver<Updates>,
    has_ended: bool,
}

/// A caller that has no result yet.
#[derive(Debug)]
struct Caller {
    lock: String,
    request: String,
    acquire: Operation,
    gives_up_at: Instant,
    must_send: bool,
    /// Whether an attempt with an unknown outcome can still be executed.
    has_open_attempt: bool,
    token: Option<u64>,
}

impl Client {
    pub(super) async fn live_with_wait(&mut self, id: String, cursor: String, ttl: Span) {
        let (sender, updates) = mpsc::unbounded_channel();
        let keep_alives = self.fork().keep_alive(&id, ttl, sender.clone());
        let waits = self.fork().follow_updates(&id, cursor, sender);
        let callers = async {
            let mut session =
                Session { id: id.clone(), ttl, request_count: 0, updates, has_ended: false };
            for _ in 0..self.rng.u32(3..20) {
                if !session.has_ended && !self.is_over() {
                    self.serve_callers(&mut session).await;
                }
            }
            // The wait is still open, so that it sees the end.
            self.end_or_abandon(session.id).await;
        };
        // None of them is dropped, because its call would not be recorded.
        tokio::join!(keep_alives, waits, callers);
    }

    async fn keep_alive(mut self, session: &str, ttl: Span, callers: UnboundedSender<Updates>) {
        let interval = Duration::from(ttl) / KEEP_ALIVES_PER_TTL;
        let mut delay = interval;
        while timeout(delay, callers.closed()).await.is_err() {
            delay = match self.call_any_node(Operation::KeepAlive { session: session.into() }).await
            {
                Answer::Lost { .. } => return,
                Answer::Prolonged { .. } => interval,
                _ => interval / 10,
            };
        }
    }

    /// Keeps one wait open. Sometimes it closes the connection, as a library does when it moves to another node.
    async fn follow_updates(
        mut self,
        session: &str,
        mut cursor: String,
        callers: UnboundedSender<Updates>,
    ) {
        while !callers.is_closed() {
            let wait = Operation::Wait { session: session.into(), after: cursor.clone() };
            let answer = if self.rng.u8(..100) < 10 {
                let (limit, node) = (self.any_span(0, 200).into(), self.any_node());
                self.http.call_for_at_most(limit, self.number, node, wait).await
            } else {
                self.call_any_node(wait).await
            };
            match answer {
                Answer::Updates(updates) => {
                    cursor.clone_from(&updates.cursor);
                    // An error means that the callers have finished.
                    drop(callers.send(updates));
                }
                Answer::Lost { .. } => return,
                _ => self.pause().await,
            }
        }
    }

    /// Lets up to three callers request locks together, and returns when all have finished.
    async fn serve_callers(&mut self, session: &mut Session) {
        let first = self.any_lock();
        let mut callers = vec![self.new_caller(session, first)];
        for _ in 0..self.rng.u8(..3) {
            let lock = if self.rng.bool() { first } else { self.any_lock() };
            callers.push(self.new_caller(session, lock));
        }
        while !session.has_ended
            && let Some(deadline) = callers.iter().map(|caller| caller.gives_up_at).min()
        {
            if callers.iter().any(|caller| caller.must_send) {
                self.send_acquires(session, &mut callers).await;
            } else if let Ok(updates) = timeout_at(deadline, session.updates.recv()).await {
                session.has_ended = updates.is_none();
                callers
                    .iter_mut()
                    .for_each(|caller| updates.iter().for_each(|it| caller.learn(it)));
            }
            for caller in take(&mut callers) {
                match caller.token {
                    Some(token) => self.work_and_release(session, caller, token).await,
                    None if caller.gives_up_at <= Instant::now() => {
                        self.cancel(session, caller).await;
                    }
                    None => callers.push(caller),
                }
            }
        }
    }

    fn new_caller(&mut self, session: &mut Session, number: u64) -> Caller {
        session.request_count += 1;
        let request = format!("{}/seq-{:08}", session.id, session.request_count);
        let wait = [Span(0), self.any_span(1, 900), Span::seconds(4)][self.rng.usize(..3)];
        let (permits, weight) = self.any_permits_and_weight(number);
        let acquire = Operation::Acquire {
            lock: lock(number),
            request: request.clone(),
            session: Some(session.id.clone()),
            wait,
            ttl: session.ttl,
            permits,
            weight,
            route: Route::Session,
        };
        let abandons = self.rng.u8(..100) < 5;
        let patience = match abandons {
            true => self.any_span(0, 100).into(),
            false => Duration::from(wait) + RESULT_DELAY_MAX,
        };
        Caller {
            lock: lock(number),
            request,
            acquire,
            gives_up_at: Instant::now() + patience,
            must_send: true,
            has_open_attempt: false,
            token: None,
        }
    }

    /// Sends the requests that must be sent, and removes the callers that are refused.
    async fn send_acquires(&mut self, session: &mut Session, callers: &mut Vec<Caller>) {
        let (sending, others): (Vec<_>, _) = take(callers).into_iter().partition(|it| it.must_send);
        *callers = others;
        let acquires = sending.iter().map(|caller| caller.acquire.clone()).collect();
        let (patience, node) = (self.patience(), self.any_node());
        let answers =
            self.http.acquire_in_session(patience, self.number, node, &session.id, acquires);
        for (answer, mut caller) in answers.await.into_iter().zip(sending) {
            match answer {
                Answer::Granted { token, .. } => caller.token = Some(token),
                Answer::Waiting => caller.must_send = false,
                Answer::Unknown { .. } => caller.has_open_attempt = true,
                Answer::Unavailable { .. } | Answer::Unsent => {}
                Answer::Lost { code, .. } if code == "session_ended" => session.has_ended = true,
                _ if caller.has_open_attempt => caller.gives_up_at = Instant::now(),
                _ => continue,
            }
            callers.push(caller);
        }
        if callers.iter().any(|caller| caller.must_send && caller.token.is_none()) {
            self.pause().await;
        }
    }

    async fn work_and_release(&mut self, session: &Session, caller: Caller, token: u64) {
        self.rest(5, 60).await;
        match self.rng.u8(..100) {
            // Only a release by the lease reports a loss.
            0..70 => drop(self.retry(Operation::Release { lock: caller.lock, token }).await),
            _ => self.cancel(session, caller).await,
        }
    }

    async fn cancel(&mut self, session: &Session, Caller { lock, request, .. }: Caller) {
        self.retry(Operation::Cancel { lock, request, session: Some(session.id.clone()) }).await;
    }
}

impl Caller {
    fn learn(&mut self, updates: &Updates) {
        let grant = updates.granted.iter().find(|grant| grant.request == self.request);
        self.token = self.token.or(grant.map(|grant| grant.token));
        self.must_send |= updates.resync || updates.changed.contains(&self.request);
    }
}
