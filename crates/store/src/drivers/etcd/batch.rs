//! Batches: one transaction with the conditions of all writes.
//!
//! A nested transaction for each write would be simpler, but etcd's quota does not count those (etcd-io/etcd#22134).

use super::error::EtcdError;
use super::protocol::{Op, RangeRequest, RequestOp, TxnRequest, TxnResponse};
use super::{EtcdInner, TXN, found_in, request_op, require_header, revision};
use crate::{Expected, Found, Key, KeyWrite, Written};

/// The default of etcd's `--max-txn-ops`.
pub(super) const KEYS_MAX: usize = 128;
/// Transactions for one batch. Each leaves out the writes that have conflicted.
const ATTEMPTS_MAX: usize = 2;

impl EtcdInner {
    pub(super) async fn read_batch(&self, keys: &[Key]) -> Result<Vec<Option<Found>>, EtcdError> {
        let success = keys.iter().map(|key| request_op(Op::Range(self.range_of(key)))).collect();
        let txn = TxnRequest { success, ..TxnRequest::default() };
        let found = found_by(self.members.call(TXN, txn).await?, keys.len())?;
        Ok(found.into_iter().map(Some).collect())
    }

    pub(super) async fn write_batch(
        &self,
        writes: &[KeyWrite],
    ) -> Result<Vec<Option<Written>>, EtcdError> {
        let mut results = vec![None; writes.len()];
        // Deletions of absent keys all write the same key, which one transaction cannot do.
        let fits = |write: &KeyWrite| write.value.is_some() || write.expected != Expected::Absent;
        for _ in 0..ATTEMPTS_MAX {
            let all = writes.iter().zip(&mut results);
            let (open, results): (Vec<_>, Vec<_>) =
                all.filter(|(write, result)| result.is_none() && fits(write)).unzip();
            if open.is_empty() {
                break;
            }
            for (result, written) in results.into_iter().zip(self.write_all(&open).await?) {
                *result = written;
            }
        }
        Ok(results)
    }

    /// Executes all writes, or none and reports those that conflict.
    async fn write_all(&self, writes: &[&KeyWrite]) -> Result<Vec<Option<Written>>, EtcdError> {
        let op = |it: &&KeyWrite| self.conditional_op(&it.key, it.value.clone(), it.expected);
        let (compare, success) = writes.iter().map(op).unzip();
        let failure = writes.iter().map(|write| self.revision_op(&write.key)).collect();
        let txn = TxnRequest { compare, success, failure };
        let done: TxnResponse = self.members.call(TXN, txn).await?;
        if done.succeeded {
            let written = Written::At(revision(require_header(done.header)?.revision));
            return Ok(vec![Some(written); writes.len()]);
        }
        let conflict = |(write, found): (&&KeyWrite, Found)| {
            let actual = match found {
                Found::Row(row) => Expected::Revision(row.revision),
                Found::Absent { .. } => Expected::Absent,
            };
            (write.expected != actual).then_some(Written::Conflict)
        };
        Ok(writes.iter().zip(found_by(done, writes.len())?).map(conflict).collect())
    }

    fn revision_op(&self, key: &Key) -> RequestOp {
        request_op(Op::Range(RangeRequest { keys_only: true, ..self.range_of(key) }))
    }

    fn range_of(&self, key: &Key) -> RangeRequest {
        RangeRequest { key: self.row_key(key.as_str()), ..RangeRequest::default() }
    }
}

/// The results of a transaction that has only read.
fn found_by(done: TxnResponse, reads: usize) -> Result<Vec<Found>, EtcdError> {
    let header = require_header(done.header)?;
    let ranges = done.responses.into_iter().filter_map(|response| response.range);
    let found: Vec<_> = ranges.map(|range| found_in(range.kvs, &header)).collect();
    if found.len() != reads {
        return Err(EtcdError::NotExecuted(
            "the response of etcd lacks some of the requested keys: check that the URL names \
             etcd itself, not a proxy"
                .into(),
        ));
    }
    Ok(found)
}
