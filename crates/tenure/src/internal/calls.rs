//! The table of all calls. In each entry, `c` is the call and `b` a backend in this process.

use std::time::Duration;

#[cfg(feature = "embedded")]
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use tenure_api::*;
use tenure_core::resource::Name;
use tenure_core::{
    Condition, KeyName, LockName, Message, RequestId, RowKey, RowName, RowValue, SessionHandle,
    SessionId, TableName, Token, Topic,
};

use super::answer::{Done, RowFound};
use super::call::{Call, Rename, Shorten, calls};
use super::call_kind::CallKind;
use super::call_kind::CallKind::{AtMostOnce, Ending, Read, Renewal, Repeatable};
#[cfg(feature = "embedded")]
use super::embedded::{Embedded, needs_server};
#[cfg(feature = "remote")]
use super::http::{HttpAnswer, HttpCall, paths};
use super::{Denied, Failure};
use crate::error::{LossReason, Refusal};

/// Longest time of a membership change: a new node must catch up meanwhile.
const MEMBERSHIP_CHANGE_MAX: Duration = Duration::from_secs(60);

/// The methods of a call that can wait; its request is this field.
macro_rules! waits {
    ($request:tt) => {
        fn hold(&self) -> Duration {
            self.$request.hold.unwrap_or_default().get()
        }

        fn set_hold(&mut self, hold: Option<Seconds>) {
            self.$request.hold = hold;
        }
    };
}

/// The method of a call about one lock; its name is this field.
macro_rules! names_one_lock {
    ($name:tt) => {
        fn rename(&mut self, rename: Rename<'_>) -> Result<(), Refusal> {
            rename(&mut self.$name)
        }
    };
}

/// The method of a call whose answer is about the locks of a grant.
macro_rules! answers_with_locks {
    () => {
        fn shorten(answer: &mut Self::Answer, shorten: Shorten<'_>) {
            let several = answer.locks.iter_mut().flatten().map(|lock| &mut lock.name);
            answer.name.iter_mut().chain(several).for_each(shorten);
        }
    };
}

fn shorten_session(session: &mut SessionView, shorten: Shorten<'_>) {
    let held = session.grants.iter_mut().map(|grant| &mut grant.name);
    session.waits.iter_mut().chain(held).for_each(shorten);
}

// Locks and sessions.
calls! {
    Acquire(AcquireRequest) -> Grant, |c, b| Repeatable,
    HttpCall::post("/v1/acquire", &c.0), b.service.acquire(&b.identity, c.0), {
        waits!(0);
        answers_with_locks!();
        fn rename(&mut self, rename: Rename<'_>) -> Result<(), Refusal> {
            let several = self.0.locks.iter_mut().flatten().map(|wanted| &mut wanted.name);
            self.0.name.iter_mut().chain(several).try_for_each(rename)
        }
    };

    /// Changes the mode of a held lock.
    Convert { name: LockName, body: ConvertRequest, token: Token } -> Grant, |c, b| Repeatable,
    HttpCall::post(paths::lock(&c.name, "/convert"), &c.body).header("Tenure-Token", c.token.to_string()),
    b.service.convert(&b.identity, c.name, c.body, Some(c.token)), {
        waits!(body);
        names_one_lock!(name);
        answers_with_locks!();
    };

    /// Takes a grant over under a new lease.
    HandOver { name: LockName, body: HandOverRequest } -> Grant, |c, b| Repeatable,
    HttpCall::post(paths::lock(&c.name, "/hand_over"), &c.body), b.service.hand_over(&b.identity, c.name, c.body), {
        names_one_lock!(name);
        answers_with_locks!();
    };

    /// With a note, it does not go to several servers: a late copy would bring an old note back.
    Renew(RenewRequest) -> Renewed, |c, b| if c.0.note.is_some() { Repeatable } else { Renewal },
    HttpCall::post("/v1/renew", &c.0), b.service.renew(&b.identity, c.0), {
        answers_with_locks!();
        fn rename(&mut self, rename: Rename<'_>) -> Result<(), Refusal> {
            self.0.name.iter_mut().try_for_each(rename)
        }
    };

    /// Releases a grant, or cancels a request.
    Release(ReleaseRequest) -> Released, |c, b| Ending,
    HttpCall::post("/v1/release", &c.0), b.service.release(&b.identity, c.0), {
        fn rename(&mut self, rename: Rename<'_>) -> Result<(), Refusal> {
            self.0.name.iter_mut().chain(&mut self.0.names).try_for_each(rename)
        }
        fn shorten(answer: &mut Released, shorten: Shorten<'_>) {
            answer.locks.iter_mut().map(|lock| &mut lock.name).for_each(shorten);
        }
        /// Over a database, a lock remembers only its last grants.
        fn earlier_success(failure: &Failure) -> Option<Released> {
            let released = Released::builder().released(true).cancelled(false).depth(None).held_for(Seconds::default());
            let is_forgotten = matches!(failure.denial(), Some(Denied::Lost(LossReason::Unknown)));
            is_forgotten.then(|| released.locks(Vec::new()).build())
        }
    };

    ReleaseInSession { session: SessionHandle, requests: Vec<ReleaseRequest>, is_superseded: bool } -> ReleaseResults, |c, b| Ending,
    HttpCall::post(format!("/v1/sessions/{}/release", c.session.id), &c.body()),
    b.service.release_each(&b.identity, c.session, c.requests.into_iter().map(Ok), c.is_superseded), {
        const IS_ALWAYS_FOUND: bool = true;
        fn rename(&mut self, rename: Rename<'_>) -> Result<(), Refusal> {
            self.requests.iter_mut().flat_map(|it| it.name.iter_mut().chain(&mut it.names)).try_for_each(rename)
        }
    };

    OpenSession(OpenSessionRequest) -> SessionOpened, |c, b| Repeatable,
    HttpCall::post("/v1/sessions", &c.0), b.service.open_session(&b.identity, c.0);

    /// The names in its requests and results have the prefix of the URL.
    AcquireInSession { id: SessionId, body: SessionAcquireRequest, is_independent: bool } -> AcquireResults, |c, b| Repeatable,
    HttpCall::post(format!("/v1/sessions/{}/acquire", c.id), &c.body).independent(c.is_independent),
    b.service.acquire_in_session(&b.identity, c.body), {
        const IS_ALWAYS_FOUND: bool = true;
    };

    /// The names in `granted` and `changed` keep the prefix of the URL.
    WaitInSession { id: SessionId, body: SessionWaitRequest, hold: Duration } -> SessionUpdates,
    |c, b| CallKind::SessionWait,
    HttpCall::post(format!("/v1/sessions/{}/wait", c.id), &c.body), b.service.wait_in_session(&b.identity, c.body), {
        const IS_ALWAYS_FOUND: bool = true;
        fn hold(&self) -> Duration { self.hold }
        fn shorten(updates: &mut SessionUpdates, shorten: Shorten<'_>) {
            updates.lost.iter_mut().map(|lost| &mut lost.name).for_each(shorten);
            updates.recalled.iter_mut().map(|recalled| &mut recalled.name).for_each(shorten);
        }
    };

    KeepAlive(SessionHandle) -> KeptAlive, |c, b| Renewal,
    HttpCall::post(format!("/v1/sessions/{}/keepalive", c.0.id), &c.body()),
    b.service.keep_alive(&b.identity, c.0), {
        fn shorten(kept: &mut KeptAlive, shorten: Shorten<'_>) {
            kept.lost.iter_mut().map(|lost| &mut lost.name).for_each(shorten);
            kept.recalled.iter_mut().map(|recalled| &mut recalled.name).for_each(shorten);
        }
    };

    /// Its names have the prefix of the URL already.
    Compare { id: SessionId, body: CompareRequest } -> Comparison, |c, b| CallKind::Comparison,
    HttpCall::post(format!("/v1/sessions/{}/compare", c.id), &c.body), b.service.compare(&b.identity, c.body), {
        const IS_ALWAYS_FOUND: bool = true;
    };

    EndSession { id: SessionId, body: EndSessionRequest } -> SessionEnded, |c, b| Ending,
    HttpCall::post(format!("/v1/sessions/{}/end", c.id), &c.body), b.service.end_session(&b.identity, c.id, c.body);

    /// Checks a token.
    Check { name: LockName, body: CheckRequest } -> CheckAnswer, |c, b| Read,
    HttpCall::post(paths::lock(&c.name, "/check"), &c.body), b.service.check(&c.name, c.body), {
        names_one_lock!(name);
    };

    Find { name: LockName, body: FindRequest } -> Grant, |c, b| Read,
    HttpCall::post(paths::lock(&c.name, "/find"), &c.body), b.service.find(&b.identity, c.name, c.body), {
        const IS_ALWAYS_FOUND: bool = true;
        names_one_lock!(name);
        answers_with_locks!();
    };

    GetLock(LockName) -> LockView, |c, b| Read,
    HttpCall::get(paths::lock(&c.0, "")), b.service.lock(&c.0), {
        names_one_lock!(0);
        fn shorten(lock: &mut LockView, shorten: Shorten<'_>) {
            shorten(&mut lock.name);
        }
    };

    /// The query's prefix includes that of the URL.
    ListIncidents(IncidentsQuery) -> Incidents, |c, b| Read,
    HttpCall::get(paths::query("/v1/incidents", &c.0)), b.service.incidents(&b.identity, c.0), {
        const IS_ALWAYS_FOUND: bool = true;
        fn rename(&mut self, rename: Rename<'_>) -> Result<(), Refusal> {
            self.0.name.iter_mut().try_for_each(rename)
        }
        fn shorten(page: &mut Incidents, shorten: Shorten<'_>) {
            let names = page.incidents.iter_mut().flat_map(|Incident { name, root, .. }| {
                root.iter_mut().flat_map(|root| root.through.iter_mut().chain([&mut root.lock])).chain([name])
            });
            names.for_each(shorten);
        }
    };

    GetWaitChain(LockName) -> WaitChain, |c, b| Read,
    HttpCall::get(paths::wait_chain(&c.0)), b.service.wait_chain(&b.identity, &c.0), {
        const IS_ALWAYS_FOUND: bool = true;
        names_one_lock!(0);
        fn shorten(chain: &mut WaitChain, shorten: Shorten<'_>) {
            chain.steps.iter_mut().map(|step| &mut step.lock).for_each(shorten);
        }
    };

    /// The query's prefix includes that of the URL.
    ListLocks(LocksQuery) -> Locks, |c, b| Read,
    HttpCall::get(paths::query("/v1/locks", &c.0)), b.service.locks(&b.identity, c.0), {
        fn rename(&mut self, rename: Rename<'_>) -> Result<(), Refusal> {
            self.0.after.iter_mut().try_for_each(rename)
        }
        fn shorten(page: &mut Locks, shorten: Shorten<'_>) {
            page.locks.iter_mut().map(|lock| &mut lock.name).chain(&mut page.next).for_each(shorten);
        }
    };

    GetSession(SessionId) -> SessionView, |c, b| Read,
    HttpCall::get(format!("/v1/sessions/{}", c.0)), b.service.session(&b.identity, c.0), {
        fn shorten(session: &mut SessionView, shorten: Shorten<'_>) {
            shorten_session(session, shorten);
        }
    };

    ListSessions(SessionsQuery) -> Sessions, |c, b| Read,
    HttpCall::get(paths::query("/v1/sessions", &c.0)), b.service.sessions(&b.identity, c.0), {
        fn shorten(page: &mut Sessions, shorten: Shorten<'_>) {
            page.sessions.iter_mut().for_each(|session| shorten_session(session, shorten));
        }
    };
}

fn shorten_job(job: &mut JobView, shorten: Shorten<'_>) {
    if let Ok(mut name) = LockName::new(&job.name) {
        shorten(&mut name);
        job.name = name.to_string();
    }
}

// Scheduled jobs.
calls! {
    PlanJob { name: LockName, body: PlanJobRequest } -> JobPlan, |c, b| Read,
    HttpCall::post(paths::job(&c.name, "/plan"), &c.body), async { b.service.plan_job(&b.identity, &c.name, c.body).await }, {
        const IS_ALWAYS_FOUND: bool = true;
        names_one_lock!(name);
        fn is_download(&self) -> bool { false }
    };

    StartJob { name: LockName, body: StartJobRequest } -> JobStart, |c, b| Repeatable,
    HttpCall::post(paths::job(&c.name, "/start"), &c.body), b.service.start_job(&b.identity, c.name, c.body), {
        const IS_ALWAYS_FOUND: bool = true;
        names_one_lock!(name);
        fn hold(&self) -> Duration {
            self.body.hold.filter(|_| self.body.continuation.is_some()).unwrap_or_default().get()
        }
        /// A start without `hold` would be answered at once.
        fn set_hold(&mut self, hold: Option<Seconds>) {
            self.body.hold = hold.or(self.body.hold);
        }
        fn shorten(start: &mut JobStart, shorten: Shorten<'_>) {
            start.grant.iter_mut().for_each(|grant| Acquire::shorten(grant, shorten));
        }
    };

    WaitForJob { name: LockName, body: WaitForJobRequest } -> JobDue, |c, b| Repeatable,
    HttpCall::post(paths::schedule_wait(&c.name), &c.body), b.service.wait_for_job(&b.identity, c.name, c.body), {
        const IS_ALWAYS_FOUND: bool = true;
        waits!(body);
        names_one_lock!(name);
    };

    FinishJob { name: LockName, body: FinishJobRequest } -> JobFinish, |c, b| Ending,
    HttpCall::post(paths::job(&c.name, "/finish"), &c.body), b.service.finish_job(&b.identity, c.name, c.body), {
        names_one_lock!(name);
    };

    RerunJob { name: LockName, body: RerunJobRequest } -> JobRerun, |c, b| Repeatable,
    HttpCall::post(paths::job(&c.name, "/rerun"), &c.body), b.service.rerun_job(&b.identity, c.name, c.body), {
        names_one_lock!(name);
    };

    /// A repetition could remove the record of a newer run.
    RemoveJob(LockName) -> JobRemoval, |c, b| AtMostOnce,
    HttpCall::delete(paths::job(&c.0, "")), b.service.remove_job(&b.identity, c.0), {
        const IS_ALWAYS_FOUND: bool = true;
        names_one_lock!(0);
    };

    GetJob(LockName) -> JobView, |c, b| Read,
    HttpCall::get(paths::job(&c.0, "")), b.service.job(&c.0), {
        names_one_lock!(0);
        fn shorten(job: &mut JobView, shorten: Shorten<'_>) {
            shorten_job(job, shorten);
        }
    };

    /// The query's prefix includes that of the URL.
    ListJobs(JobsQuery) -> Jobs, |c, b| Read,
    HttpCall::get(paths::query("/v1/jobs", &c.0)), b.service.jobs(&b.identity, c.0), {
        const IS_ALWAYS_FOUND: bool = true;
        fn rename(&mut self, rename: Rename<'_>) -> Result<(), Refusal> {
            self.0.after.iter_mut().try_for_each(rename)
        }
        fn shorten(page: &mut Jobs, shorten: Shorten<'_>) {
            page.jobs.iter_mut().for_each(|job| shorten_job(job, shorten));
            page.next.iter_mut().for_each(shorten);
        }
    };
}

// Tables, consumers and messages. Their names include the prefix of the URL.
calls! {
    PutRow {
        name: RowName,
        condition: Condition,
        value: RowValue,
        topic: Option<Topic>,
        session: Option<SessionHandle>,
        request: RequestId,
    } -> RowWritten, |c, b| CallKind::of_write(Some(c.value.as_str())),
    {
        // The topic is not in a header, which would lose spaces at its ends.
        let mut query = PutRowQuery::default();
(query.topic, query.bound) = (c.topic.clone(), c.session.map(|_| true));
        let put = HttpCall::put(paths::query(&paths::row(&c.name), &query)).json_text(c.value.as_str());
        put.on_condition(c.condition).header("Idempotency-Key", c.request.as_str()).in_session(c.session)
    },
    {
        let put = tenure_core::Put::Value { value: c.value, topic: c.topic, session: c.session };
        b.put_row(c.name, c.condition, put, c.request)
    };

    DeleteRow { name: RowName, condition: Condition } -> RowWritten, |c, b| AtMostOnce,
    HttpCall::delete(paths::row(&c.name)).on_condition(c.condition),
    b.service
        .write_row(&b.identity, c.name, c.condition, tenure_core::Put::Nothing, None)
        .map_ok(|row| RowWritten::builder().revision(row.revision.0).build());

    GetRow(RowName) -> RowFound, |c, b| Read,
    HttpCall::get(paths::row(&c.0)),
    b.service.row(&c.0).map_ok(|row| RowFound { value: row.value, revision: row.revision, topic: row.topic });

    ListRows { table: TableName, query: RowsQuery } -> Rows, |c, b| Read,
    HttpCall::get(paths::query(&format!("/v1/tables/{}/rows", c.table), &c.query)),
    b.service.rows(&b.identity, &c.table, c.query);

    ListTables(TablesQuery) -> Tables, |c, b| Read,
    HttpCall::get(paths::query("/v1/tables", &c.0)), b.service.tables(&b.identity, c.0);

    MakeTable(TableName) -> TableMade, |c, b| Repeatable,
    HttpCall::put(format!("/v1/tables/{}", c.0)),
    b.service.create_table(&b.identity, c.0.clone()).map_ok(|_| TableMade::builder().table(c.0).build());

    DropTable(TableName) -> TableDropped, |c, b| Repeatable,
    HttpCall::delete(format!("/v1/tables/{}", c.0)), b.service.drop_table(&b.identity, c.0);

    /// A lost answer only skips numbers.
    TakeIds { table: TableName, body: IdsRequest } -> IdsTaken, |c, b| Repeatable,
    HttpCall::post(format!("/v1/tables/{}/ids", c.table), &c.body), b.service.take_ids(&b.identity, c.table, c.body);

    /// Reads a consumer's position.
    GetConsumer(RowKey) -> ConsumerSeen, |c, b| Read,
    HttpCall::get(paths::consumer(&c.0)), b.service.consumer(c.0);

    /// Stores a consumer's position.
    PutConsumer { consumer: RowKey, body: ConsumerRequest, condition: Condition, request: RequestId } -> RowWritten,
    |c, b| Repeatable,
    HttpCall::put(paths::consumer(&c.consumer))
        .json(&c.body)
        .on_condition(c.condition)
        .header("Idempotency-Key", c.request.as_str()),
    b.service
        .put_consumer(&b.identity, c.consumer, c.condition, c.body, Some(c.request))
        .map_ok(|row| RowWritten::builder().revision(row.revision.0).build());

    Publish(Message) -> Published, |c, b| AtMostOnce,
    HttpCall::publish(&c.0), b.publish(c.0);
}

// Resources.
calls! {
    BeginWork { name: Name, body: BeginRequest } -> ResourceView,
    |c, b| CallKind::of_write(c.body.value.as_ref().map(Json::as_str)),
    HttpCall::post(paths::resource(&c.name, "/begin"), &c.body), b.service.begin_work(&b.identity, &c.name, c.body), {
        waits!(body);
        fn is_download(&self) -> bool { true }
    };

    CommitWork { name: Name, body: CommitRequest } -> WorkSettled,
    |c, b| CallKind::of_write(c.body.value.as_ref().map(Json::as_str)),
    HttpCall::post(paths::resource(&c.name, "/commit"), &c.body), b.service.commit_work(&b.identity, &c.name, c.body);

    FailWork { name: Name, body: FailRequest } -> WorkSettled,
    |c, b| CallKind::of_write(c.body.value.as_ref().map(Json::as_str)),
    HttpCall::post(paths::resource(&c.name, "/fail"), &c.body), b.service.fail_work(&b.identity, &c.name, c.body);

    /// Stores the note of an operation.
    RenewWork { name: Name, body: RenewWorkRequest } -> WorkRenewed, |c, b| Repeatable,
    HttpCall::post(paths::resource(&c.name, "/renew"), &c.body), b.service.renew_work(&b.identity, &c.name, c.body);

    /// Takes over the operations of dead owners.
    ClaimWorks { kind: TableName, body: ClaimRequest } -> Claimed, |c, b| Repeatable,
    HttpCall::post(format!("/v1/resources/{}/claim", c.kind), &c.body),
    b.service.claim_works(&b.identity, &c.kind, c.body), {
        fn is_download(&self) -> bool { true }
    };

    GetResource(Name) -> ResourceView, |c, b| Read,
    HttpCall::get(paths::resource(&c.0, "")), b.service.resource(&c.0);

    ListResources { kind: TableName, query: ResourcesQuery } -> Resources, |c, b| Read,
    HttpCall::get(paths::query(&format!("/v1/resources/{}", c.kind), &c.query)),
    b.service.resources(&b.identity, &c.kind, c.query);
}

// Operators.
calls! {
    RecallHolders { name: LockName, body: RecallRequest } -> RecallAnswer, |c, b| Repeatable,
    HttpCall::post(paths::lock(&c.name, "/recall"), &c.body), b.service.recall(&b.identity, c.name, c.body), {
        names_one_lock!(name);
    };

    Break { name: LockName, body: BreakRequest } -> BreakAnswer, |c, b| AtMostOnce,
    HttpCall::post(paths::lock(&c.name, "/break"), &c.body), b.service.break_grant(&b.identity, c.name, c.body), {
        names_one_lock!(name);
    };

    Resize { name: LockName, body: ResizeRequest } -> ResizeAnswer, |c, b| AtMostOnce,
    HttpCall::post(paths::lock(&c.name, "/resize"), &c.body), b.service.resize(&b.identity, c.name, c.body), {
        names_one_lock!(name);
    };

    GetStats() -> Stats, |c, b| Read,
    HttpCall::get("/v1/stats"), b.service.stats(Rates::default()), {
        fn shorten(stats: &mut Stats, shorten: Shorten<'_>) {
            stats.top.iter_mut().map(|lock| &mut lock.name).for_each(shorten);
        }
    };

    GetInfo() -> Info, |c, b| Read, HttpCall::get("/v1"), async { b.info() }.map(Ok::<_, Failure>), {
        fn is_download(&self) -> bool { false }
    };

    /// The probe, which must use the same TCP connection as the calls that wait.
    GetReady() -> Done, |c, b| Read, HttpCall::get("/readyz"), async { b.check_ready() }, {
        fn is_download(&self) -> bool { false }
    };

    Drain(DrainRequest) -> DrainAnswer, |c, b| AtMostOnce, HttpCall::post("/v1/drain", &c.0), needs_server("drain");

    ListKeys() -> KeyList, |c, b| Read, HttpCall::get("/v1/keys"), needs_server("keys");

    AddKey(KeyRequest) -> KeySecret, |c, b| AtMostOnce, HttpCall::post("/v1/keys", &c.0), needs_server("keys");

    RotateKey { name: KeyName, body: RotateRequest } -> KeySecret, |c, b| AtMostOnce,
    HttpCall::post(paths::key(&c.name, "/rotate"), &c.body), needs_server("keys");

    RemoveKey(KeyName) -> Done, |c, b| AtMostOnce, HttpCall::delete(paths::key(&c.0, "")), needs_server("keys");

    GetCluster() -> Cluster, |c, b| Read, HttpCall::get("/v1/cluster"), needs_server("cluster");

    AddMember(AddMemberRequest) -> Cluster, |c, b| AtMostOnce,
    HttpCall::post("/v1/cluster/members", &c.0), needs_server("cluster"), {
        fn hold(&self) -> Duration { MEMBERSHIP_CHANGE_MAX }
    };

    RemoveMember(u64) -> Cluster, |c, b| AtMostOnce,
    HttpCall::delete(format!("/v1/cluster/members/{}", c.0)), needs_server("cluster"), {
        fn hold(&self) -> Duration { MEMBERSHIP_CHANGE_MAX }
    };

    /// Transfers the leadership.
    Transfer(TransferRequest) -> Cluster, |c, b| AtMostOnce,
    HttpCall::post("/v1/cluster/transfer", &c.0), needs_server("cluster"), {
        fn hold(&self) -> Duration { MEMBERSHIP_CHANGE_MAX }
    };
}

impl ReleaseInSession {
    fn body(&self) -> SessionReleaseRequest {
        let mut body = SessionReleaseRequest::new(self.session, &self.requests);
        body.superseded = self.is_superseded;
        body
    }
}

impl KeepAlive {
    fn body(&self) -> KeepAliveRequest {
        let mut body = KeepAliveRequest::default();
        body.session = Some(self.0);
        body
    }
}
