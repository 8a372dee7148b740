//! etcd, used like `etcdctl lock`: each client creates a key with a lease below the lock's name, and watches the key
//! that was created before it.

use futures::stream;
use http::uri::PathAndQuery;
use prost::Message;
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;
use tokio::sync::mpsc::{self, Sender};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::etcd_messages::*;

/// The lease of a client lasts for the whole measurement.
const LEASE_SECONDS: i64 = 3600;
/// Requests of one client's watch in progress: it has one watch at a time.
const WATCHES_MAX: usize = 8;
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// A running etcd.
#[derive(Debug)]
pub(crate) struct Etcd {
    pub(crate) url: String,
    /// Known if we started it.
    pub(crate) process: Option<Process>,
}

impl Contender for Etcd {
    type Client = EtcdClient;

    async fn client(&self, lock: &str) -> Result<EtcdClient, BenchError> {
        let mut grpc = connect(&self.url).await?;
        let grant = LeaseGrantRequest { ttl_seconds: LEASE_SECONDS };
        let LeaseGrantResponse { id } =
            unary(&mut grpc, "/etcdserverpb.Lease/LeaseGrant", grant).await?;
        let prefix = format!("{lock}/").into_bytes();
        let key = format!("{lock}/{id:x}").into_bytes();
        Ok(EtcdClient { grpc, lease: id, prefix, key, watch: None })
    }

    fn process(&self) -> Option<Process> {
        self.process
    }
}

/// The index of the member that leads.
pub(crate) async fn find_leader(members: &[Etcd]) -> Result<usize, BenchError> {
    for (index, member) in members.iter().enumerate() {
        let status: StatusResponse = unary(&mut connect(&member.url).await?, STATUS, ()).await?;
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            return Ok(index);
        }
    }
    Err(BenchError::answer(STATUS, "no member leads"))
}

/// One connection, with its lease and its key below the lock's name.
pub(crate) struct EtcdClient {
    grpc: Grpc<Channel>,
    lease: i64,
    prefix: Vec<u8>,
    key: Vec<u8>,
    /// Opened when the client has to wait for the first time.
    watch: Option<Watch>,
}

struct Watch {
    requests: Sender<WatchRequest>,
    answers: Streaming<WatchResponse>,
}

impl Watch {
    async fn send(&mut self, request: WatchRequest) -> Result<(), BenchError> {
        self.requests.send(request).await.map_err(|_| BenchError::answer(WATCH, "the stream ended"))
    }

    /// Reads until the watched key is deleted, and ends that watch.
    async fn until_deleted(&mut self) -> Result<(), BenchError> {
        loop {
            let answer = self.answers.message().await.map_err(refused(WATCH))?;
            let answer = answer.ok_or_else(|| BenchError::answer(WATCH, "the stream ended"))?;
            if answer.events.iter().any(|event| event.kind == DELETED) {
                let cancel = WatchOp::Cancel(WatchCancelRequest { watch_id: answer.watch_id });
                return self.send(WatchRequest { op: Some(cancel) }).await;
            }
        }
    }
}

impl Client for EtcdClient {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        let entered = self.enter().await?;
        if entered.is_first {
            return Ok(());
        }
        Err(BenchError::answer("etcd: acquire", "held by another"))
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        let entered = self.enter().await?;
        if entered.is_first {
            return Ok(());
        }
        self.until_first(entered.revision).await?;
        // The last check of the recipe: the lease may have expired while we waited.
        let ours = RangeRequest { key: self.key.clone(), ..RangeRequest::default() };
        if self.range(ours).await?.kvs.is_empty() {
            return Err(BenchError::answer("etcd: acquire", "our lease has run out"));
        }
        Ok(())
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        let delete = DeleteRangeRequest { key: self.key.clone() };
        let DeleteRangeResponse { deleted } =
            unary(&mut self.grpc, "/etcdserverpb.KV/DeleteRange", delete).await?;
        if deleted == 1 {
            Ok(())
        } else {
            Err(BenchError::answer("etcd: release", "it was not ours"))
        }
    }
}

/// The position of our key in the order of creation.
struct Entered {
    revision: i64,
    is_first: bool,
}

impl EtcdClient {
    /// Creates our key unless it exists, and learns which key is first.
    async fn enter(&mut self) -> Result<Entered, BenchError> {
        let absent = Compare {
            target: CompareTarget::Create.into(),
            key: self.key.clone(),
            with: Some(CompareWith::CreateRevision(0)),
        };
        let put = Op::Put(PutRequest { key: self.key.clone(), lease: self.lease });
        let ours = Op::Range(RangeRequest { key: self.key.clone(), ..RangeRequest::default() });
        let first = Op::Range(self.neighbour(SortOrder::Ascend, 0));
        let ops = |ops: [Op; 2]| ops.map(|op| RequestOp { op: Some(op) }).to_vec();
        let txn = TxnRequest {
            compare: vec![absent],
            success: ops([put, first.clone()]),
            failure: ops([ours, first]),
        };
        let done: TxnResponse = unary(&mut self.grpc, "/etcdserverpb.KV/Txn", txn).await?;
        let created = |op: &ResponseOp| op.range.as_ref()?.kvs.first().map(|kv| kv.create_revision);
        let header = done.header.map(|header| header.revision);
        let revision =
            if done.succeeded { header } else { done.responses.first().and_then(created) };
        let revision =
            revision.ok_or_else(|| BenchError::answer("etcd: acquire", "no revision"))?;
        let first = done.responses.get(1).and_then(created);
        Ok(Entered { revision, is_first: first.is_none_or(|first| first == revision) })
    }

    /// Waits until there is no key before `revision`.
    async fn until_first(&mut self, revision: i64) -> Result<(), BenchError> {
        loop {
            let before = self.range(self.neighbour(SortOrder::Descend, revision - 1)).await?;
            let (Some(last), Some(header)) = (before.kvs.first(), before.header) else {
                return Ok(());
            };
            self.until_deleted(last.key.clone(), header.revision).await?;
        }
    }

    async fn until_deleted(&mut self, key: Vec<u8>, start_revision: i64) -> Result<(), BenchError> {
        let create = WatchOp::Create(WatchCreateRequest { key, start_revision });
        let create = WatchRequest { op: Some(create) };
        match &mut self.watch {
            Some(watch) => watch.send(create).await?,
            None => self.watch = Some(self.open_watch(create).await?),
        }
        let watch = self.watch.as_mut().expect("opened just now, if it was not open");
        watch.until_deleted().await
    }

    /// Opens the stream together with its first request, because the server sends nothing before that, not even
    /// headers.
    async fn open_watch(&mut self, first: WatchRequest) -> Result<Watch, BenchError> {
        let (requests, mut receiver) = mpsc::channel(WATCHES_MAX);
        requests.try_send(first).expect("the channel is new and empty");
        self.grpc.ready().await.map_err(|error| BenchError::answer(WATCH, error.to_string()))?;
        let path = PathAndQuery::from_static(WATCH);
        let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
        let sent = stream::poll_fn(move |context| receiver.poll_recv(context));
        let streamed = self.grpc.streaming(Request::new(sent), path, codec).await;
        Ok(Watch { requests, answers: streamed.map_err(refused(WATCH))?.into_inner() })
    }

    async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, BenchError> {
        unary(&mut self.grpc, "/etcdserverpb.KV/Range", request).await
    }

    /// The first or last key of the lock by creation, up to a revision unless that is 0.
    fn neighbour(&self, order: SortOrder, max_create_revision: i64) -> RangeRequest {
        let mut range_end = self.prefix.clone();
        // The prefix ends in a slash; the character after it ends the range.
        *range_end.last_mut().expect("a prefix is not empty") += 1;
        RangeRequest {
            key: self.prefix.clone(),
            range_end,
            limit: 1,
            sort_order: order.into(),
            sort_target: SortTarget::Create.into(),
            max_create_revision,
        }
    }
}

async fn connect(url: &str) -> Result<Grpc<Channel>, BenchError> {
    let failed = |error| BenchError::answer("etcd: connecting", format!("{error:?}"));
    let endpoint = Endpoint::from_shared(url.to_owned()).map_err(failed)?;
    Ok(Grpc::new(endpoint.tcp_nodelay(true).connect().await.map_err(failed)?))
}

async fn unary<Q, A>(
    grpc: &mut Grpc<Channel>,
    path: &'static str,
    request: Q,
) -> Result<A, BenchError>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    grpc.ready().await.map_err(|error| BenchError::answer(path, error.to_string()))?;
    let codec = ProstCodec::<Q, A>::default();
    let path_only = PathAndQuery::from_static(path);
    let answer = grpc.unary(Request::new(request), path_only, codec).await;
    answer.map(tonic::Response::into_inner).map_err(refused(path))
}

fn refused(doing: &'static str) -> impl FnOnce(Status) -> BenchError {
    move |status| BenchError::answer(doing, status.to_string())
}
