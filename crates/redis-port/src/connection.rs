//! Serves one connection. Its commands run at the same time, so that they share a sync, and are answered in order.

mod in_progress;
#[cfg(test)]
mod tests;

use std::future::{Ready, ready};
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, Either, OptionFuture};
use futures::{FutureExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::access_log::AccessLine;
use crate::channels::Publication;
use crate::error::Error;
use crate::invocation::Pacing;
use crate::origin::{Departure, Origin};
use crate::reply::{Protocol, Reply};
use crate::request::Parser;
use crate::session::{Session, Step, secret_of_login};
use crate::{Client, Port, Socket, Stream};
use in_progress::InProgress;
use tenure_roster::{Enrollment, Enrollments};

/// Commands in progress, and the bytes that they and their replies can take, above which no more are read.
const COMMANDS_MAX: usize = 1_024;
const RESERVED_BYTES_MAX: usize = 16 << 20;
/// Room for one read.
const READ_BYTES: usize = 4 << 10;
/// Replies are written when no further one is ready, or when there are this many bytes.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// The result of a command, and what is needed to send it.
struct Response {
    result: Result<Outcome, Error>,
    /// The first word of the command.
    name: Bytes,
    protocol: Protocol,
    reserved_bytes: usize,
    access: Option<Box<AccessLine>>,
}

enum Outcome {
    Reply(Reply),
    /// Sent in the order of the replies; its own is the number of receivers.
    Publication(Publication),
}

struct Connection<'a> {
    port: &'a Port,
    stream: &'a mut dyn Stream,
    client: &'a mut dyn Client,
    session: Session<'a>,
    input: BytesMut,
    parser: Parser,
    output: Vec<u8>,
    in_progress: InProgress<Either<Ready<Response>, BoxFuture<'a, Response>>>,
    reserved_bytes: usize,
    pacing: &'a Pacing,
    /// False: no further command is started, and the connection ends after those in progress.
    is_accepting: bool,
    /// False: the client gets no further reply. Commands in progress still end, as they would in Redis.
    is_replying: bool,
    departure: &'a Departure<'a>,
    /// `None` on a single node.
    enrollment: Option<Enrollment<'a>>,
}

impl Port {
    /// Serves a connection until it ends. When `closing` resolves, it ends after the commands in progress, and when
    /// `closed` does, they get no reply. The future must not be dropped: a write would then lose its place in the order.
    pub fn serve<'a>(
        &'a self,
        stream: &'a mut dyn Stream,
        client: &'a mut dyn Client,
        socket: &'a dyn Socket,
        closing: BoxFuture<'a, ()>,
        closed: BoxFuture<'a, ()>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let pacing = Pacing::default();
            let departure = Departure::new(socket);
            let mut connection = Connection {
                pacing: &pacing,
                port: self,
                stream,
                client,
                session: Session::new(self),
                input: BytesMut::new(),
                output: Vec::new(),
                in_progress: InProgress::new(),
                reserved_bytes: 0,
                parser: Parser::default(),
                is_accepting: true,
                is_replying: true,
                departure: &departure,
                enrollment: self.enrollments.as_ref().map(Enrollments::current),
            };
            tokio::select! {
                biased;
                () = connection.run(closing) => {}
                () = closed => departure.mark_input_ended(),
            }
            while connection.in_progress.next().await.is_some() {}
        })
    }
}

impl Connection<'_> {
    async fn run(&mut self, mut closing: BoxFuture<'_, ()>) {
        let mut enrollment_ended = pin!(OptionFuture::from(self.enrollment.map(Enrollment::ended)));
        while self.is_accepting || !self.in_progress.is_empty() {
            let is_reading = self.is_accepting && self.has_room();
            let is_subscribed = is_reading && !self.session.subscriptions.is_empty();
            if !self.has_room() {
                self.departure.mark_full();
            }
            if self.input.capacity() - self.input.len() < READ_BYTES / 4 {
                self.input.reserve(READ_BYTES);
            }
            tokio::select! {
                biased;
                Some(response) = self.in_progress.next() => self.respond(response).await,
                () = &mut closing, if self.is_accepting => self.is_accepting = false,
                Some(()) = &mut enrollment_ended, if self.is_accepting => self.is_accepting = false,
                read = self.stream.read_buf(&mut self.input), if is_reading => {
                    self.is_accepting = read.is_ok_and(|bytes| bytes > 0);
                    self.check_presence().await;
                }
                pushes = self.session.subscriptions.next(), if is_subscribed => self.push(pushes),
            }
            self.start_commands().await;
        }
        // The connection ends in any case.
        let _ = self.stream.shutdown().await;
    }

    async fn check_presence(&mut self) {
        if self.is_accepting {
            self.in_progress.during(self.departure.check_after_stall()).await;
        } else {
            self.departure.mark_input_ended();
        }
    }

    /// Messages wait behind earlier replies, so none comes before the confirmation of its subscription.
    fn push(&mut self, pushes: Result<Reply, Error>) {
        self.is_accepting = pushes.is_ok();
        let (result, name) = (pushes.map(Outcome::Reply), Bytes::from_static(b"SUBSCRIBE"));
        let response = Response {
            result,
            name,
            protocol: self.session.protocol(),
            reserved_bytes: 0,
            access: None,
        };
        self.in_progress.push_back(Either::Left(ready(response)));
    }

    fn has_room(&self) -> bool {
        self.in_progress.len() < COMMANDS_MAX
            && self.reserved_bytes < RESERVED_BYTES_MAX
            && !self.in_progress.has_barrier()
    }

    async fn start_commands(&mut self) {
        while self.is_accepting && self.has_room() {
            let before = self.input.len();
            let (name, step) =
                match self.parser.take(&mut self.input, self.session.command_bytes_max()) {
                    Ok(None) => return,
                    Ok(Some(words)) if words.is_empty() => continue,
                    Ok(Some(words)) => {
                        if let Some(secret) = secret_of_login(&words) {
                            self.in_progress.during(self.client.load_key(secret)).await;
                        }
                        (words[0].clone(), self.session.begin(words, self.client))
                    }
                    Err(error) => {
                        self.is_accepting = false;
                        (Bytes::new(), Err(error))
                    }
                };
            self.start(name, step, before - self.input.len());
        }
    }

    fn start(&mut self, name: Bytes, step: Result<Step, Error>, command_bytes: usize) {
        if self.in_progress.is_empty() {
            self.client.set_busy(true);
        }
        let reply_bytes = if let Ok(Step::Invocation(invocation)) = &step {
            invocation.reply_bytes_max()
        } else {
            0
        };
        let reserved_bytes = command_bytes + reply_bytes;
        self.reserved_bytes += reserved_bytes;
        let protocol = self.session.protocol();
        let mut access = self.client.access_line(self.session.secret());
        if let Some(line) = &mut access {
            line.set_command(&name);
            if let Ok(Step::Invocation(invocation)) = &step {
                line.set_locks(invocation.names());
            }
        }
        let response = move |result| Response { result, name, protocol, reserved_bytes, access };
        let result = match step {
            Ok(Step::Invocation(invocation)) => {
                let (port, pacing, is_scan) = (self.port, self.pacing, invocation.is_scan());
                let origin = Origin::new(
                    self.departure,
                    self.enrollment,
                    &port.service,
                    invocation.changeable_names(),
                );
                let turn = port.key_order.enter(invocation.ordered_names());
                let running = async move {
                    response(invocation.run(port, pacing, origin, turn).await.map(Outcome::Reply))
                };
                return match is_scan {
                    true => self.in_progress.push_barrier(Either::Right(running.boxed())),
                    false => self.in_progress.push_back(Either::Right(running.boxed())),
                };
            }
            Ok(Step::Reply(reply)) => Ok(Outcome::Reply(reply)),
            Ok(Step::Publish(publication)) => Ok(Outcome::Publication(publication)),
            Ok(Step::Quit) => {
                self.is_accepting = false;
                Ok(Outcome::Reply(Reply::OK))
            }
            Err(error) => Err(error),
        };
        self.in_progress.push_back(Either::Left(ready(response(result))));
    }

    /// Sends a response, and those after it that are ready.
    async fn respond(&mut self, first: Response) {
        self.encode(first);
        while self.output.len() < WRITE_BYTES_MAX
            && let Some(Some(next)) = self.in_progress.next().now_or_never()
        {
            self.encode(next);
        }
        let writing = async {
            self.stream.write_all(&self.output).await?;
            self.stream.flush().await
        };
        if self.in_progress.during(writing).await.is_err() {
            (self.is_accepting, self.is_replying) = (false, false);
        }
        self.output.clear();
        self.output.shrink_to(WRITE_BYTES_MAX);
        if self.in_progress.is_empty() {
            self.client.set_busy(false);
        }
    }

    fn encode(&mut self, Response { result, name, protocol, reserved_bytes, access }: Response) {
        self.reserved_bytes -= reserved_bytes;
        let result = result.map(|outcome| match outcome {
            Outcome::Reply(reply) => reply,
            Outcome::Publication(publication) => {
                Reply::count(self.port.channels.publish(publication))
            }
        });
        if let Some(mut line) = access {
            line.set_result(&result);
        }
        let reply = result.unwrap_or_else(|error| {
            match &error {
                Error::Usual(_) => {}
                Error::Rejected(reason, text) => {
                    self.client.count_rejection(*reason);
                    self.port.log_rejection(*reason, &name, text);
                }
                Error::Unavailable(_) => self.is_accepting = false,
                Error::Unknown => (self.is_accepting, self.is_replying) = (false, false),
            }
            Reply::Error(error.text().unwrap_or_default().to_owned())
        });
        if self.is_replying {
            reply.encode(protocol, &mut self.output);
        }
    }
}
