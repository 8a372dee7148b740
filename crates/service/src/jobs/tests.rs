//! The calendar and the rules of jobs together, under a clock that the test controls.

mod calendar;
mod fleet;
mod queue;
mod rules;
mod schedulers;
mod year;

use std::time::Duration;

use tenure_api::{JobStart, JobView, Seconds, StartJobRequest, WaitForJobRequest};
use tenure_core::job::{Finish, JobAction, JobCommand};
use tenure_core::*;

use super::continuation::Continuation;
use super::scheduler::{self, Outlook};
use super::{start, view};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// 2027-01-01T00:00Z, a Friday.
const NEW_YEAR: u64 = 1_798_761_600_000;
const HOLD: Option<Seconds> = Some(Seconds(Duration::from_secs(25)));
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

/// A seeded source of numbers.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 24) % bound
    }
}

/// `TENURE_JOB_SEEDS=100` gives more.
fn seeds(storage: Storage) -> impl Iterator<Item = u64> {
    let count = std::env::var("TENURE_JOB_SEEDS").map_or(1, |count| count.parse().unwrap());
    (0..count).map(move |seed| 2 * seed + storage as u64)
}

fn servers() -> [Server; 2] {
    [Storage::Log, Storage::Record].map(|storage| Server::new(storage, FormatVersion::LATEST))
}

fn seconds(millis: u64) -> Option<Seconds> {
    Some(Seconds(Duration::from_millis(millis)))
}

fn scheduler(expression: &str, host: &str) -> WaitForJobRequest {
    let mut request = WaitForJobRequest::default();
    (request.schedule, request.host) = (Some(expression.into()), Note::new(host).ok());
    request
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
    (request.schedule, request.hold) = (Some(expression.into()), HOLD);
    request
}

fn every(millis: u64) -> StartJobRequest {
    let mut request = StartJobRequest::default();
    (request.every, request.hold) = (seconds(millis), HOLD);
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
        let job = self.machine.job(&name()).map(|job| &**job);
        let start =
            start::read_start(&client.request, job, limits::TTL_MAX, WallTime(self.date)).unwrap();
        let (life, request) =
            (Life::Session(client.session), RequestName::Client(client.request_id.clone()));
        let attributes = marks::of_start(client.request.owner.as_ref());
        let acquire = Acquire { life, request, attributes, ..self.acquire() };
        let acquire = Acquire { start: Some(Box::new(start.clone())), ..acquire };
        let command = Command::Acquire(Box::new(acquire));
        let answer = match self.apply(Some(client.session), command) {
            Answer::Start(answer) => *answer,
            other => return Err(other),
        };
        let wait = answer.result.as_ref().err().and_then(|skipped| skipped.wait);
        let (place, now) = (Acquire { life, ..self.acquire() }, WallTime(self.date));
        if let Some(place) = wait.and_then(|it| Continuation::new(it, 0).acquire_place(place, now))
        {
            self.apply(Some(client.session), Command::Acquire(Box::new(place)));
        }
        client.response = start::response(&name(), &client.request, &start, answer, 0, now);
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

    /// One wait of a scheduler, which keeps the cursor.
    fn poll(&mut self, request: &mut WaitForJobRequest) -> Outlook {
        let job = self.machine.job(&name()).map(|job| &**job);
        let mut outlook = scheduler::outlook(&name(), request, job, WallTime(self.date)).unwrap();
        if let Some(declaration) = outlook.declaration.take() {
            self.change(None, declaration);
        }
        request.after = Some(outlook.response.cursor.clone());
        outlook
    }

    /// The start of a scheduler that is due.
    fn start_if_due(&mut self, request: &mut WaitForJobRequest) -> Option<Client> {
        let response = Some(self.poll(request).response).filter(|it| it.due)?;
        let mut start = cron(request.schedule.as_ref()?);
        (start.time_zone, start.host) = (Some(response.time_zone), request.host.clone());
        (start.retries, start.scheduler) = (request.retries, Some(true));
        Some(self.start(&start))
    }

    /// A plain request that holds the lock, or waits for it.
    fn join_queue(&mut self) -> Client {
        let client = self.connect(&StartJobRequest::default());
        let acquire = Acquire {
            life: Life::Session(client.session),
            wait: limits::WAIT_MAX,
            ..self.acquire()
        };
        self.apply(Some(client.session), Command::Acquire(Box::new(acquire)));
        client
    }

    fn holder(&self) -> Option<SessionId> {
        self.machine.held_by(&name()).holders.first()?.session
    }

    fn view(&self) -> JobView {
        view::job_view(&name(), self.machine.job(&name()).unwrap(), WallTime(self.date))
    }
}
