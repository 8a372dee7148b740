//! etcd as a store of records: one key, written on condition of its revision.

use tenure_bench::BenchError;
use tonic::client::Grpc;
use tonic::transport::Channel;

use super::etcd::{connect, unary};
use super::etcd_messages::*;

/// One key that is written on condition of its revision, by one connection.
pub(crate) struct EtcdKey {
    grpc: Grpc<Channel>,
    key: Vec<u8>,
    value: Vec<u8>,
    revision: i64,
}

impl EtcdKey {
    /// Connects, and reads the current revision.
    pub(crate) async fn open(url: &str, key: &str, value: &[u8]) -> Result<Self, BenchError> {
        let (key, value) = (key.as_bytes().to_vec(), value.to_vec());
        let mut grpc = connect(url).await?;
        let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let found: RangeResponse = unary(&mut grpc, "/etcdserverpb.KV/Range", range).await?;
        let revision = found.kvs.first().map_or(0, |kv| kv.mod_revision);
        Ok(EtcdKey { grpc, key, value, revision })
    }

    /// Writes the key again, unless another client has written it since.
    pub(crate) async fn write(&mut self) -> Result<(), BenchError> {
        let unchanged = Compare {
            target: CompareTarget::Mod.into(),
            key: self.key.clone(),
            with: Some(CompareWith::ModRevision(self.revision)),
        };
        let put = PutRequest { key: self.key.clone(), value: self.value.clone(), lease: 0 };
        let success = vec![RequestOp { op: Some(Op::Put(put)) }];
        let txn = TxnRequest { compare: vec![unchanged], success, failure: vec![] };
        let done: TxnResponse = unary(&mut self.grpc, "/etcdserverpb.KV/Txn", txn).await?;
        match done.header {
            Some(header) if done.succeeded => self.revision = header.revision,
            _ => return Err(BenchError::answer("etcd: Txn", "something else was there")),
        }
        Ok(())
    }
}
