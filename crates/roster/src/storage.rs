//! The session of a node and the row of the roster, in the backend.

use tenure_core::{
    Answer, Caller, Command, Condition, EndSession, EndedBy, KeyName, Note, OpenSession, Put,
    Refusal, RequestName, Revision, RowKey, RowName, RowValue, SessionHandle, SessionSecret,
    TableName, WriteRow,
};
use tenure_runtime::Runtime;
use tenure_service::Backend;

use crate::roster::Roster;
use crate::state::SESSION_TTL;

/// It is only logged, and the call is repeated.
pub(crate) type StorageError = Box<dyn std::error::Error + Send + Sync>;

pub(crate) struct NodeSession<'a> {
    backend: &'a dyn Backend,
    handle: Option<SessionHandle>,
}

pub(crate) struct RosterRow<'a> {
    backend: &'a dyn Backend,
    name: RowName,
    /// Of the roster that was last returned or written; `None`: the row is absent.
    revision: Option<Revision>,
}

impl<'a> NodeSession<'a> {
    pub(crate) fn new(backend: &'a dyn Backend) -> Self {
        NodeSession { backend, handle: None }
    }

    /// Opens a new session if there is none, or it has ended.
    pub(crate) async fn keep_alive(
        &mut self,
        runtime: &dyn Runtime,
    ) -> Result<SessionHandle, StorageError> {
        if let Some(session) = self.handle {
            match self.backend.submit(Command::KeepAlive { session }).await?.answer {
                Answer::KeptAlive(_) => return Ok(session),
                _ => self.handle = None,
            }
        }
        let secret = std::array::from_fn(|_| runtime.random().to_le_bytes()[0]);
        let open = OpenSession {
            caller: caller(),
            ttl: SESSION_TTL,
            note: Some(Note::cleaned("the Redis port of a server")),
            request: RequestName::Unnamed,
            secret: SessionSecret::from_random(secret),
        };
        match self.backend.submit(Command::OpenSession(Box::new(open))).await?.answer {
            Answer::Opened(opened) => Ok(*self.handle.insert(opened.session)),
            other => Err(format!("cannot open the session of the Redis port: {other:?}").into()),
        }
    }

    pub(crate) async fn end(self) {
        let Some(SessionHandle { id, secret }) = self.handle else { return };
        let end = EndSession { caller: caller(), id, by: EndedBy::Itself(secret) };
        // Otherwise it expires.
        let _ = self.backend.submit(Command::EndSession(Box::new(end))).await;
    }
}

impl<'a> RosterRow<'a> {
    pub(crate) fn new(backend: &'a dyn Backend) -> Self {
        let key = RowKey::new("roster").expect("a word is a key");
        let name = RowName::new(TableName::of_redis_port(), key).expect("it is short");
        RosterRow { backend, name, revision: None }
    }

    /// `None`: nothing newer was found.
    pub(crate) async fn read(&mut self) -> Result<Option<Roster>, StorageError> {
        let row = self.backend.row(&self.name).await?;
        let revision = row.as_ref().map(|row| row.revision);
        // An earlier revision is a stale read, or the database has lost writes. A refused write tells which.
        let never = Condition::At(Revision(0));
        if revision < self.revision && self.put(never, Put::Nothing).await? != Err(revision) {
            return Ok(None);
        }
        let roster = row.map(|row| serde_json::from_str(row.value.as_str())).transpose()?;
        self.revision = revision;
        Ok(Some(roster.unwrap_or_default()))
    }

    /// False: another node has written meanwhile.
    pub(crate) async fn write(&mut self, roster: &Roster) -> Result<bool, StorageError> {
        let value = RowValue::new(serde_json::to_string(roster)?)?;
        let condition = self.revision.map_or(Condition::Absent, Condition::At);
        let written = self.put(condition, Put::Value { value, topic: None, session: None }).await?;
        self.revision = written.ok().or(self.revision);
        Ok(written.is_ok())
    }

    /// The new revision, or the stored one if the condition is not met.
    async fn put(
        &self,
        condition: Condition,
        put: Put,
    ) -> Result<Result<Revision, Option<Revision>>, StorageError> {
        let name = self.name.clone();
        let write = WriteRow { caller: caller(), name, condition, put, request: None };
        let answer = self.backend.submit(Command::WriteRow(Box::new(write))).await?.answer;
        match &answer {
            Answer::Written(written) => Ok(Ok(written.revision)),
            Answer::Refused(refusal) if **refusal == Refusal::RowAbsent => Ok(Err(None)),
            Answer::Refused(refusal)
                if let Refusal::RowExists { revision } | Refusal::RowConflict { revision } =
                    **refusal =>
            {
                Ok(Err(Some(revision)))
            }
            _ => Err(format!(
                "cannot write the list of the nodes that serve the Redis port: {answer:?}"
            )
            .into()),
        }
    }
}

fn caller() -> Caller {
    Caller::new(KeyName::of_redis_port())
}
