//! The requests of a WebSocket that are not sent or not answered yet. This has no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tenure_runtime::Moment;
use tokio::sync::oneshot;
use tokio_tungstenite::tungstenite::Message;

use super::messages::{Outgoing, ResponseEvent};
use super::unread_parts::{self, PartReceiver, PartSender};
use crate::internal::Failure;
use crate::internal::http::limits::PING_INTERVAL;
use crate::internal::http::{HttpAnswer, HttpCall, failure};

type Response = Result<Received, Failure>;
/// A response, and its caller.
type Delivery = (oneshot::Sender<Response>, Response);

/// A successful response.
pub(super) struct Received {
    pub(super) answer: HttpAnswer,
    /// The parts of the body, if it is a stream.
    pub(super) parts: Option<PartReceiver>,
}

enum Waiting {
    /// For the response.
    Answer { sender: oneshot::Sender<Response>, sent: Moment, within: Duration },
    /// For the next parts of a stream.
    Parts(PartSender),
}

/// The state of a WebSocket. Requests have rising IDs, and are sent in their order.
pub(super) struct Pending {
    /// Whether it takes no more requests.
    pub(super) is_closed: bool,
    /// Whether the last message had several answers, so that several requests are likely to follow.
    pub(super) is_busy: bool,
    waiting: BTreeMap<u64, Waiting>,
    /// The messages to send, each with its last request.
    unsent: VecDeque<(Outgoing, u64)>,
    last_id: u64,
    /// Requests after this one are certainly not executed.
    last_sent: u64,
    received_at: Moment,
    /// When the next ping is needed, and whether it has to be sent.
    ping: (Moment, bool),
}

impl Pending {
    pub(super) fn new(now: Moment) -> Self {
        Pending {
            is_closed: false,
            is_busy: false,
            waiting: BTreeMap::new(),
            unsent: VecDeque::new(),
            last_id: 0,
            last_sent: 0,
            received_at: now,
            ping: (now + PING_INTERVAL, false),
        }
    }

    /// Adds a request. Returns its ID and the receiver of its response.
    pub(super) fn add(
        &mut self,
        call: &HttpCall,
        sent: Moment,
        within: Duration,
    ) -> Result<(u64, oneshot::Receiver<Response>), Failure> {
        if self.is_closed {
            return Err(not_sent());
        }
        self.last_id += 1;
        let (id, (sender, response)) = (self.last_id, oneshot::channel());
        self.waiting.insert(id, Waiting::Answer { sender, sent, within });
        self.outgoing().request(id, call);
        Ok((id, response))
    }

    /// Forgets a request. Returns whether there is a cancellation to send.
    pub(super) fn cancel(&mut self, id: u64) -> bool {
        let was_waiting = self.waiting.remove(&id).is_some();
        if was_waiting {
            self.outgoing().cancel(id);
        }
        was_waiting
    }

    /// The next message, which counts as sent from now on.
    pub(super) fn next_message(&mut self) -> Option<Message> {
        if std::mem::take(&mut self.ping.1) {
            return Some(Message::Ping(Default::default()));
        }
        let (message, last) = self.unsent.pop_front()?;
        self.last_sent = last;
        Some(Message::text(message.into_text()))
    }

    /// Takes the responses of a message. Returns those for callers, and whether there is a cancellation to send.
    pub(super) fn receive(
        &mut self,
        events: Vec<ResponseEvent>,
        now: Moment,
    ) -> (Vec<Delivery>, bool) {
        let (mut answers, mut has_cancelled) = (Vec::with_capacity(events.len()), false);
        // Responses are as good as those to pings, and most connections have them.
        (self.received_at, self.ping.0) = (now, now + PING_INTERVAL);
        for event in events {
            match event {
                ResponseEvent::Answer { id, status, answer, is_open } => {
                    answers.extend(self.answer(id, status, answer, is_open));
                }
                ResponseEvent::Part { id, data } => {
                    if let Some(Waiting::Parts(parts)) = self.waiting.get(&id)
                        && parts.send(data).is_err()
                    {
                        has_cancelled |= self.cancel(id);
                    }
                }
                ResponseEvent::End { id } => drop(self.waiting.remove(&id)),
                ResponseEvent::Closing { last } => {
                    self.is_closed = true;
                    self.fail_after(last, not_sent);
                }
            }
        }
        self.is_busy = answers.len() > 1;
        (answers, has_cancelled)
    }

    /// Fails the requests whose time is over, and schedules a ping. Returns how long the server has been silent.
    pub(super) fn check_time(&mut self, now: Moment) -> Duration {
        let is_late = |_: &u64, waiting: &mut Waiting| matches!(waiting, Waiting::Answer { sent, within, .. } if now >= *sent + *within);
        for (id, waiting) in self.waiting.extract_if(.., is_late).collect::<Vec<_>>() {
            let Waiting::Answer { sender, within, .. } = waiting else { continue };
            let _ = sender
                .send(Err(Failure::Unknown(format!("no response within {} s", within.as_secs()))));
            self.outgoing().cancel(id);
            // Other requests would wait for the same silent server.
            self.is_closed = true;
        }
        if now >= self.ping.0 {
            self.ping = (now + PING_INTERVAL, true);
        }
        now.since(self.received_at)
    }

    /// The connection has ended.
    pub(super) fn fail_all(&mut self, why: &str) {
        self.is_closed = true;
        self.fail_after(self.last_sent, not_sent);
        self.fail_after(0, || Failure::Unknown(why.to_owned()));
    }

    fn fail_after(&mut self, last: u64, failure: impl Fn() -> Failure) {
        for waiting in self.waiting.split_off(&(last + 1)).into_values() {
            if let Waiting::Answer { sender, .. } = waiting {
                // The caller may just have stopped waiting.
                let _ = sender.send(Err(failure()));
            }
        }
    }

    fn answer(
        &mut self,
        id: u64,
        status: u16,
        answer: HttpAnswer,
        is_open: bool,
    ) -> Option<Delivery> {
        let Waiting::Answer { sender, .. } = self.waiting.remove(&id)? else { return None };
        let parts = is_open.then(|| {
            let (parts, receiver) = unread_parts::channel();
            self.waiting.insert(id, Waiting::Parts(parts));
            receiver
        });
        Some((sender, failure::of_status(status, answer).map(|answer| Received { answer, parts })))
    }

    /// The message that takes the next part.
    fn outgoing(&mut self) -> &mut Outgoing {
        if self.unsent.back().is_none_or(|(message, _)| message.is_full()) {
            self.unsent.push_back((Outgoing::default(), 0));
        }
        let (message, last) = self.unsent.back_mut().expect("there is one now");
        *last = self.last_id;
        message
    }
}

fn not_sent() -> Failure {
    Failure::unavailable("the connection to the server was closed")
}

#[cfg(test)]
mod tests {
    use super::super::messages::read_events;
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn add(pending: &mut Pending) -> oneshot::Receiver<Response> {
        pending.add(&HttpCall::get("/v1"), Moment::default(), SECOND).unwrap().1
    }

    fn deliver(pending: &mut Pending, message: &str) {
        let (answers, _) =
            pending.receive(read_events(&message.into()).unwrap(), Moment::default());
        answers.into_iter().for_each(|(caller, answer)| drop(caller.send(answer)));
    }

    fn may_have_happened(response: &mut oneshot::Receiver<Response>) -> bool {
        response.try_recv().unwrap().err().unwrap().may_have_happened()
    }

    #[test]
    fn only_requests_that_were_sent_have_an_unknown_outcome() {
        let mut pending = Pending::new(Moment::default());
        let mut sent = add(&mut pending);
        pending.next_message().unwrap();
        let mut unsent = add(&mut pending);
        pending.fail_all("cut");
        assert!(may_have_happened(&mut sent) && !may_have_happened(&mut unsent));
    }

    #[test]
    fn a_closing_server_says_which_requests_it_has_not_executed() {
        let mut pending = Pending::new(Moment::default());
        let (mut first, mut second) = (add(&mut pending), add(&mut pending));
        pending.next_message().unwrap();
        deliver(&mut pending, r#"[{"closing":true,"last":1}]"#);
        assert!(!may_have_happened(&mut second) && first.try_recv().is_err() && pending.is_closed);
    }

    #[test]
    fn a_late_request_fails_and_closes_the_connection_for_new_ones() {
        let mut pending = Pending::new(Moment::default());
        let mut response = add(&mut pending);
        pending.check_time(Moment::default() + SECOND / 2);
        assert!(!pending.is_closed);
        pending.check_time(Moment::default() + SECOND);
        assert!(may_have_happened(&mut response) && pending.is_closed);
    }

    #[test]
    fn large_requests_are_sent_in_several_messages() {
        let mut pending = Pending::new(Moment::default());
        let put = HttpCall::put("/row".into()).json_text(&"7".repeat(900_000));
        (0..3).for_each(|_| drop(pending.add(&put, Moment::default(), SECOND)));
        assert_eq!(std::iter::from_fn(|| pending.next_message()).count(), 3);
    }

    #[tokio::test]
    async fn only_a_stream_that_is_not_read_is_cancelled() {
        let mut pending = Pending::new(Moment::default());
        let response = add(&mut pending);
        pending.next_message().unwrap();
        deliver(&mut pending, r#"[{"id":1,"status":200,"open":true}]"#);
        let mut parts = response.await.unwrap().unwrap().parts.unwrap();
        let message = format!(r#"[{{"id":1,"data":"{}"}}]"#, "x".repeat(1 << 20));
        for _ in 0..12 {
            deliver(&mut pending, &message);
            assert!(parts.next().await.is_some());
        }
        (0..12).for_each(|_| deliver(&mut pending, &message));
        assert_eq!(pending.next_message(), Some(Message::text(r#"[{"id":1,"cancel":true}]"#)));
        for _ in 0..9 {
            assert!(parts.next().await.is_some());
        }
        assert!(parts.next().await.is_none());
    }
}
