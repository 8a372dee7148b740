//! A client of resources. It begins work, is busy elsewhere, reports its progress, and ends the work; or it takes over
//! work from sessions that have ended. It stores each request before it sends it, and repeats it until there is a
//! response, also after a crash.

use std::time::Duration;

use tenure_core::resource::{
    Begin, Claim, Name, Operation, Outcome, Progress, Refusal, Settle, request_key,
};
use tenure_core::{
    Note, Reason, RequestId, RequestKey, RowKey, RowValue, SessionHandle, SubmitError, TableName,
    Token, WallTime,
};

use super::{Client, TRIES_MAX};
use crate::check::Belief;
use crate::deployment::caller;
use crate::deployment::operation::{OwnWork, ResourceAction, ResourceOperation, ResourceResponse};

/// The kind of a run's resources, and their ids.
const KIND: &str = "port";
const IDS: [&str; 2] = ["a", "b"];

/// What a client of resources stores.
#[derive(Debug, Default)]
pub struct ResourceJournal {
    /// The request in progress.
    operation: Option<ResourceOperation>,
    /// The work that it owns, as far as it knows.
    works: Vec<Held>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Held {
    session: SessionHandle,
    name: Name,
    token: Token,
}

impl Client {
    /// Does its tasks.
    pub(super) async fn work_on_resources(&self) {
        loop {
            self.take_long_rest().await;
            let written_down = self.journal.lock().resources.operation.clone();
            let operation = match written_down {
                Some(operation) => operation,
                None => match self.next_operation().await {
                    Some(operation) => operation,
                    None => break,
                },
            };
            self.journal.lock().resources.operation = Some(operation.clone());
            self.deployment.world.log(|| format!("client {} begins {operation:?}", self.number));
            self.retry(&operation).await;
            self.journal.lock().resources.operation = None;
        }
        self.close_session().await;
        self.journal.lock().is_done = true;
    }

    /// Returns the next request, or `None` if all tasks are done.
    async fn next_operation(&self) -> Option<ResourceOperation> {
        let held = self.journal.lock().resources.works.first().cloned();
        if let Some(held) = held {
            return Some(self.go_on(held).await);
        }
        loop {
            let name = self.begin_task()?;
            let rest = self.with_rng(|rng| rng.span(Duration::ZERO, Duration::from_secs(2)));
            self.node.sleep(rest).await;
            let Some(session) = self.session().await else { continue };
            let action = match self.with_rng(|rng| rng.chance(350)) {
                true => self.claim(&name, session),
                false => self.begin(&name, session).await,
            };
            return Some(ResourceOperation { session, action });
        }
    }

    fn claim(&self, name: &str, session: SessionHandle) -> ResourceAction {
        let (session, request, since) = (session.id, Some(request(name)), self.date());
        let limit = self.with_rng(|rng| *rng.pick(&[1, 10]));
        ResourceAction::Claim(kind(), limit, Claim { session, request, since })
    }

    /// Usually chooses an operation that the current state of the resource allows.
    async fn begin(&self, name: &str, session: SessionHandle) -> ResourceAction {
        let id = RowKey::new(self.with_rng(|rng| *rng.pick(&IDS))).expect("a letter is an id");
        let resource = Name::new(kind(), id).expect("two short words");
        let found = self.deployment.read_row(&self.node, self.any_server(), resource.row()).await;
        let found = found.flatten();
        let operation = self.with_rng(|rng| match (&found, rng.below(10)) {
            (_, 0) => *rng.pick(&[Operation::Create, Operation::Update, Operation::Delete]),
            (None, _) => Operation::Create,
            (Some(_), 1..=3) => Operation::Delete,
            _ => Operation::Update,
        });
        let is_careful = operation != Operation::Create && self.with_rng(|rng| rng.chance(200));
        let begin = Begin {
            operation,
            session: session.id,
            value: (operation != Operation::Delete).then(|| value(name)),
            if_revision: found.map(|row| row.revision).filter(|_| is_careful),
            note: None,
            request: Some(request(name)),
            since: self.date(),
        };
        ResourceAction::Begin(resource, begin)
    }

    /// Returns the next step of some work, after a while in which the client used another system.
    async fn go_on(&self, held: Held) -> ResourceOperation {
        let busy = self.with_rng(|rng| rng.span(Duration::ZERO, Duration::from_secs(4)));
        self.node.sleep(busy).await;
        let Held { session, name, token } = held;
        if self.with_rng(|rng| rng.chance(250)) {
            let note = Note::new(format!("since {}", self.node.now())).expect("a short text");
            let progress = Progress { session: session.id, token, note: Some(note) };
            return ResourceOperation { session, action: ResourceAction::Note(name, progress) };
        }
        // Sometimes the session ends during the work, and others may take it over.
        if self.with_rng(|rng| rng.chance(150)) {
            self.close_session().await;
        }
        let outcome = match self.with_rng(|rng| rng.chance(250)) {
            true => Outcome::Failed(Reason::new("no room").expect("a short text")),
            false => Outcome::Done,
        };
        let new_value =
            self.with_rng(|rng| rng.chance(300)).then(|| value(&format!("{token} is done")));
        // From now on the client does not touch the resource any more.
        self.deployment.checker.disbelieve(&name.to_string(), token.get());
        let settle = Settle { session: session.id, token, outcome, value: new_value };
        ResourceOperation { session, action: ResourceAction::Settle(name, settle) }
    }

    /// Sends a request until there is a response, and records it.
    async fn retry(&self, operation: &ResourceOperation) {
        for _ in 0..TRIES_MAX {
            let patience = self.patience();
            match self
                .deployment
                .run_operation(&self.node, self.any_server(), patience, operation)
                .await
            {
                Ok(response) => return self.note_response(operation, response),
                Err(SubmitError::Unavailable(_) | SubmitError::Unknown) => self.pause().await,
            }
        }
        // The client may own work that it does not know of. When its session ends, others can take it over.
        self.deployment.world.count("requests left unknown");
        self.journal.lock().resources.works.clear();
        self.close_session().await;
    }

    fn note_response(&self, operation: &ResourceOperation, response: ResourceResponse) {
        match response {
            ResourceResponse::Owns(works) => {
                works.into_iter().for_each(|work| self.own(operation.session, work))
            }
            ResourceResponse::Ended(_) => self.put_away(&operation.action),
            ResourceResponse::Refused(refusal) => {
                self.put_away(&operation.action);
                match refusal {
                    Refusal::Lost(_) => self.deployment.world.count("work lost"),
                    Refusal::Other(refusal) => self.note_refusal(&refusal),
                    _ => self.deployment.world.count("refusals"),
                }
            }
        }
    }

    /// Records the work, and believes to be its only owner while its session is certainly alive.
    fn own(&self, session: SessionHandle, work: OwnWork) {
        let OwnWork { name, token, .. } = work;
        let held = Held { session, name, token };
        let mut journal = self.journal.lock();
        let is_sure = journal.session == Some(session);
        let until = self.node.clock().true_time(journal.session_sure_until);
        let belief = Belief {
            client: self.number,
            name: held.name.to_string(),
            token: token.get(),
            claim: tenure_core::Claim::Exclusive,
            session: Some(session.id),
            until,
        };
        if !journal.resources.works.contains(&held) {
            journal.resources.works.push(held);
        }
        drop(journal);
        if is_sure {
            self.deployment.checker.believe(belief);
        }
    }

    /// Forgets the work that the request was about.
    fn put_away(&self, action: &ResourceAction) {
        let (name, token) = match action {
            ResourceAction::Note(name, progress) => (name, progress.token),
            ResourceAction::Settle(name, settle) => (name, settle.token),
            ResourceAction::Begin(..) | ResourceAction::Claim(..) => return,
        };
        self.deployment.checker.disbelieve(&name.to_string(), token.get());
        self.journal
            .lock()
            .resources
            .works
            .retain(|held| (&held.name, held.token) != (name, token));
    }

    fn date(&self) -> WallTime {
        WallTime(self.node.now() / 1_000)
    }
}

fn request(name: &str) -> RequestKey {
    let id = RequestId::new(name).expect("a short text");
    request_key(&caller().key, &id)
}

fn value(text: &str) -> RowValue {
    RowValue::new(format!("\"{text}\"")).expect("a short text")
}

fn kind() -> TableName {
    TableName::new(KIND).expect("a word is a kind")
}

/// The tables that contain the resources of a run.
pub(crate) fn tables() -> Vec<TableName> {
    vec![TableName::of_resources(&kind()).expect("a short word")]
}
