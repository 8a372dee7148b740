//! The calendar and the rules of jobs together, under a clock that the test controls.

mod calendar;
mod rules;
mod year;

use std::time::Duration;

use tenure_api::{JobStart, JobView, Seconds, StartJobRequest};
use tenure_core::job::{Finish, JobAction, JobCommand};
use tenure_core::*;

use super::{start, view};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// 2027-01-01T00:00Z, a Friday.
const NEW_YEAR: u64 = 1_798_761_600_000;
const FINISHED: Option<RunEnd> = Some(RunEnd::Finished);
const FAILED: Option<RunEnd> = Some(RunEnd::Failed(Some(3)));

#[derive(Clone, Copy, Debug, PartialEq)]
enum Storage {
    Log,
    Record,
}

/// A server with one job. Times are milliseconds.
struct Server {
    storage: Storage,
    machine: Machine,
    date: u64,
    time: Time,
    requests: u64,
}

/// One process that starts the job.
#[derive(Clone, Debug)]
struct Client {
    session: SessionHandle,
    request_id: RequestId,
    request: StartJobRequest,
    response: JobStart,
}

fn name() -> LockName {
    LockName::new("job").unwrap()
}

fn caller() -> Caller {
    Caller::new(KeyName::new("local").unwrap())
}

fn secret() -> SessionSecret {
    SessionSecret::from_random([1; 32])
}

fn operator() -> OperatorAction {
    OperatorAction { by: caller().key, reason: Reason::new("run it again").unwrap() }
}

fn break_any() -> Command {
    let reason = operator().reason;
    Command::Break(Box::new(Break {
        caller: caller(),
        scope: NameScope::All,
        name: name(),
        reason,
        token: None,
    }))
}

fn cron(expression: &str) -> StartJobRequest {
    let mut request = StartJobRequest::default();
    request.schedule = Some(expression.into());
    request
}

fn every(millis: u64) -> StartJobRequest {
    let mut request = StartJobRequest::default();
    request.every = Some(Seconds(Duration::from_millis(millis)));
    request
}

impl Server {
    fn new(storage: Storage, format: FormatVersion) -> Self {
        let mut machine = match storage {
            Storage::Log => Machine::new(),
            Storage::Record => Machine::new_single_record(0, 0),
        };
        machine.raise_format(format);
        Server { storage, machine, date: NEW_YEAR, time: Time::ZERO, requests: 0 }
    }

    fn pass(&mut self, millis: u64) {
        self.date += millis;
        self.time = self.time + Duration::from_millis(millis);
    }

    fn restart(&mut self) {
        self.machine = match self.storage {
            Storage::Log => Machine::restore(&self.machine.snapshot()),
            Storage::Record => Machine::open(self.machine.now(), &self.machine.close()),
        }
        .unwrap();
    }

    fn apply(&mut self, session: Option<SessionHandle>, command: Command) -> Answer {
        if self.storage == Storage::Record {
            self.restart();
            let mut sessions = self.machine.save().sessions();
            sessions.extend(session.map(|handle| handle.id));
            for id in sessions {
                let ttl = limits::TTL_MAX;
                let attached = AttachedSession {
                    id,
                    secret: secret(),
                    key: caller().key,
                    ttl,
                    expires_in: ttl,
                };
                self.machine.attach_session(&attached, self.time);
            }
        }
        let batch = Batch { now: self.time, wall: WallTime(self.date), commands: vec![command] };
        self.machine.apply(&batch).answers.remove(0)
    }

    fn new_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId::new(format!("request-{}", self.requests)).unwrap()
    }

    fn acquire(&mut self) -> Acquire {
        let request = RequestName::Client(self.new_id());
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&self.requests.to_le_bytes());
        Acquire {
            request,
            lease: LeaseRecord::Hashed(hash),
            ..Acquire::exclusive("job", Duration::from_secs(600))
        }
    }

    fn connect(&mut self, request: &StartJobRequest) -> Client {
        let request_id = self.new_id();
        let mut session = SessionHandle { id: SessionId(self.requests), secret: secret() };
        if self.storage == Storage::Log {
            let open = OpenSession {
                caller: caller(),
                ttl: limits::TTL_MAX,
                note: None,
                request: RequestName::Unnamed,
                secret: secret(),
            };
            let Answer::Opened(opened) = self.apply(None, Command::OpenSession(Box::new(open)))
            else {
                panic!("no session")
            };
            session = opened.session;
        }
        Client { session, request_id, request: request.clone(), response: JobStart::default() }
    }

    fn send(&mut self, client: &mut Client) -> Result<(), Answer> {
        let start =
            start::read_start(&client.request, limits::TTL_MAX, WallTime(self.date)).unwrap();
        let (life, request) =
            (Life::Session(client.session), RequestName::Client(client.request_id.clone()));
        let acquire =
            Acquire { life, request, start: Some(Box::new(start.clone())), ..self.acquire() };
        let command = Command::Acquire(Box::new(acquire));
        match self.apply(Some(client.session), command) {
            Answer::Start(answer) => {
                client.response = start::response(&name(), &start.schedule, *answer)
            }
            other => return Err(other),
        }
        Ok(())
    }

    fn start(&mut self, request: &StartJobRequest) -> Client {
        let mut client = self.connect(request);
        self.send(&mut client).unwrap();
        client
    }

    fn start_again(&mut self, client: &mut Client) {
        client.request.continuation = client.response.continuation.clone();
        client.request_id = self.new_id();
        self.send(client).unwrap();
    }

    fn change(&mut self, session: Option<SessionHandle>, action: JobAction) -> bool {
        self.apply(session, Command::Job(Box::new(JobCommand { name: name(), action })))
            == Answer::JobChanged { is_accepted: true }
    }

    fn finish(&mut self, client: &Client, end: Option<RunEnd>) -> bool {
        let (session, request) = (client.session, client.request_id.clone());
        self.change(
            Some(session),
            JobAction::Finish(Finish { caller: caller(), session, request, end, detail: None }),
        )
    }

    fn disconnect(&mut self, client: &Client) {
        let end =
            EndSession { caller: caller(), id: client.session.id, by: EndedBy::Itself(secret()) };
        self.apply(Some(client.session), Command::EndSession(Box::new(end)));
    }

    /// A start whose run, if there is one, finishes at once.
    fn run(&mut self, request: &StartJobRequest) -> JobStart {
        let client = self.start(request);
        assert_eq!(self.finish(&client, FINISHED), client.response.started);
        client.response
    }

    fn view(&self) -> JobView {
        view::job_view(&name(), self.machine.job(&name()).unwrap(), WallTime(self.date))
    }
}
