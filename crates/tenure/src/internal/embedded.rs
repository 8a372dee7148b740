//! The embedded backend: this process works on a log or a database itself, by the same service as a server.

use std::sync::OnceLock;
use std::time::Duration;

use tenure_api::{Info, InfoKey, Json, Published, RoleName, RowWritten};
use tenure_core::{Condition, KeyName, Message, Put, RequestId, Role, RowName, Unready};
use tenure_service::{Error, Identity, Messages, Service};

use super::answer::Done;
use super::{Failure, Obstacle};
use crate::error::Refusal;

#[cfg(feature = "database")]
mod database;
mod feed;
#[cfg(feature = "log")]
mod log;

/// When to retry while the log or the database is not available.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The key in the history of locks: programs that work on a log or a database themselves have no API key.
const LOCAL_KEY: &str = "local";

/// A log or a database in this process.
pub(crate) struct Embedded {
    pub(crate) service: Service,
    pub(crate) identity: Identity,
    messages: OnceLock<Messages>,
}

impl Embedded {
    pub(crate) fn over(service: Service) -> Self {
        let identity = Identity {
            name: KeyName::new(LOCAL_KEY).expect("`local` is a key name"),
            roles: vec![Role::Read, Role::Lock, Role::Write, Role::Operator],
            prefixes: tenure_core::Prefixes::default(),
            ttl_max: None,
            quota: None,
            sha256: None,
            operators_elsewhere: false,
        };
        Embedded { service, identity, messages: OnceLock::new() }
    }

    pub(crate) async fn put_row(
        &self,
        name: RowName,
        condition: Condition,
        put: Put,
        request: RequestId,
    ) -> Result<RowWritten, Failure> {
        if let Put::Value { value, .. } = &put {
            // A server reads the value as well. One that is no JSON would make lists of rows unreadable.
            Json::check(value.as_str())
                .map_err(|why| Failure::Refused(Refusal::field("value", why.to_string())))?;
        }
        let row =
            self.service.write_row(&self.identity, name, condition, put, Some(request)).await?;
        Ok(RowWritten::builder().revision(row.revision.0).build())
    }

    pub(crate) async fn publish(&self, message: Message) -> Result<Published, Error> {
        Ok(Published::builder().receivers(self.topics().publish(message).await?).build())
    }

    pub(crate) fn check_ready(&self) -> Result<Done, Error> {
        let status = self.service.backend().status();
        if status.ready {
            Ok(Done)
        } else {
            Err(Error::unavailable(status.reason.unwrap_or(Unready::Starting)))
        }
    }

    pub(crate) fn info(&self) -> Info {
        let status = self.service.backend().status();
        let key = InfoKey::builder()
            .name(self.identity.name.clone())
            .roles(vec![RoleName::Read, RoleName::Lock, RoleName::Operator])
            .prefixes(Vec::new())
            .build();
        Info::builder()
            .changes_since(Some(self.service.backend().changes_since().into()))
            .key(key)
            .name("embedded".into())
            .version(env!("CARGO_PKG_VERSION").into())
            .node(status.node)
            .backend(status.backend().into())
            .store(status.store.map(str::to_owned))
            .durability(status.durability.as_str().into())
            .features(Vec::new())
            .capabilities(status.capabilities())
            .limits(Default::default())
            .warnings(status.warnings)
            .build()
    }

    pub(crate) async fn stop(&self) {
        self.service.backend().stop().await;
    }

    fn topics(&self) -> &Messages {
        self.messages.get_or_init(|| self.service.backend().open_messages())
    }
}

/// The same errors as those of a server. But nothing restarts in this process: an unavailable backend is an outage.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match Failure::of_problem(error.into(), Duration::ZERO) {
            Failure::Unavailable { why, .. } => {
                let (retry_after, obstacle) = (RETRY_AFTER, Obstacle::Outage);
                Failure::Unavailable { retry_after, why, obstacle }
            }
            failure => failure,
        }
    }
}

/// Only a server has API keys, other nodes and a shutdown.
pub(crate) async fn needs_server<T>(capability: &str) -> Result<T, Failure> {
    Err(Failure::NotSupported(capability.to_owned()))
}

#[cfg(all(test, feature = "sqlite"))]
mod tests {
    use std::time::Duration;

    use tenure_api::{BeginRequest, OpenSessionRequest, OperationName, ResourceView, Seconds};
    use tenure_core::resource::Name;
    use tenure_core::{RowKey, TableName};

    use super::*;
    use crate::internal::call::Call;
    use crate::internal::calls;

    async fn begin(
        program: &Embedded,
        op: OperationName,
        wait: Duration,
    ) -> Result<ResourceView, Failure> {
        let opened = calls::OpenSession(OpenSessionRequest::default()).execute(program).await?;
        let mut body = BeginRequest::new(op);
        (body.session, body.wait) = (Some(opened.session), Some(Seconds(wait)));
        let kind = TableName::new("network").expect("it is a kind");
        let name = Name::new(kind, RowKey::new("n1").expect("it is an id")).expect("it is short");
        calls::BeginWork { name, body }.execute(program).await
    }

    #[tokio::test]
    async fn a_waiter_reads_the_database_only_after_changes() {
        let dir = tempfile::tempdir().expect("there is room");
        let url = format!("sqlite:{}", dir.path().join("locks.db").display());
        let runtime = std::sync::Arc::new(tenure_runtime::SystemRuntime::current());
        let open = || Embedded::database(runtime.clone(), &url, Duration::from_secs(20));
        let (waiter, owner) = (open().await.expect("a file"), open().await.expect("the same"));
        begin(&owner, OperationName::Create, Duration::ZERO).await.expect("there is none yet");
        let busy = begin(&waiter, OperationName::Update, Duration::from_millis(900)).await;
        assert!(matches!(busy, Err(Failure::Denied(_))), "{busy:?}");
        let database: &tenure_database::Database =
            waiter.service.backend().downcast_ref().expect("it is a database");
        // It tries at the beginning and at the end.
        let reads = database.metrics().reads();
        assert!(reads < 30, "{reads} reads");
    }
}
