//! What the dispatcher sends, and which methods of the driver that calls.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tenure_store::{CallLimits, Expected, Found, Key, KeyWrite, Store, StoreError, Topic, Written};

use super::queue::Lane;

pub(super) type AnyResult = Result<Box<dyn Any + Send>, StoreError>;
/// A response for each request of a call. `None`: the driver has skipped it.
pub(super) type Responses = Result<Vec<Option<Response>>, StoreError>;

#[derive(Clone)]
pub(super) enum Request {
    Get(Key),
    /// Without `waits_for_row`, it is refused if its row is locked.
    Write {
        write: KeyWrite,
        waits_for_row: bool,
    },
    /// Any other call that changes nothing.
    Query(Arc<dyn Fn(Arc<dyn Store>) -> BoxFuture<'static, AnyResult> + Send + Sync>),
    Publish(Topic, Bytes),
}

pub(super) enum Response {
    Found(Found),
    Written(Written),
    Other(Box<dyn Any + Send>),
}

impl Request {
    pub(super) fn lane(&self) -> Lane {
        match self {
            Request::Get(_) => Lane::Reads,
            Request::Write { .. } => Lane::Writes,
            Request::Query(_) | Request::Publish(..) => Lane::Alone,
        }
    }

    pub(super) fn is_read(&self) -> bool {
        matches!(self, Request::Get(_) | Request::Query(_))
    }

    pub(super) fn is_creation(&self) -> bool {
        self.write().is_some_and(|write| write.expected == Expected::Absent)
    }

    /// Whether the driver skips it exactly if its row is locked. Then it is sent as a batch even if it is alone.
    pub(super) fn skips_locked_row(&self, limits: &CallLimits) -> bool {
        limits.skips_locked_rows && self.write().is_some() && !self.is_creation()
    }

    pub(super) fn written_key(&self) -> Option<&Key> {
        self.write().map(|write| &write.key)
    }

    pub(super) fn value_bytes(&self) -> usize {
        self.write().and_then(|write| write.value.as_ref()).map_or(0, Bytes::len)
    }

    fn write(&self) -> Option<&KeyWrite> {
        if let Request::Write { write, .. } = self { Some(write) } else { None }
    }

    fn read_key(&self) -> Option<&Key> {
        if let Request::Get(key) = self { Some(key) } else { None }
    }
}

impl Response {
    pub(super) fn is_executed(&self) -> bool {
        matches!(self, Response::Written(Written::At(_)))
    }
}

/// Makes one call. Several requests are all reads of keys, or all writes.
pub(super) async fn send(
    store: &Arc<dyn Store>,
    limits: &CallLimits,
    requests: &[Request],
    is_copy: bool,
) -> Responses {
    let responses = call(store, limits, requests).await?;
    // InnoDB shows a commit before its sync, so a copy can conflict with an original that is only slow. A read returns only
    // durable writes, so the original has had its time after one.
    if let Some(key) = requests[0].written_key().filter(|_| is_copy)
        && responses.iter().all(|it| matches!(it, Some(Response::Written(Written::Conflict))))
    {
        let _ = store.get(key).await;
    }
    Ok(responses)
}

async fn call(store: &Arc<dyn Store>, limits: &CallLimits, all: &[Request]) -> Responses {
    let response = match all {
        [Request::Get(key)] => Response::Found(store.get(key).await?),
        [only @ Request::Write { write, .. }] if !only.skips_locked_row(limits) => {
            Response::Written(write.send_alone(&**store).await?)
        }
        [Request::Query(query)] => Response::Other(query(store.clone()).await?),
        [Request::Publish(topic, message)] => {
            Response::Other(store.publish(topic, message.clone()).await.map(Box::new)?)
        }
        [Request::Get(_), ..] => return get_batch(&**store, all).await,
        _ => {
            let writes = Vec::from_iter(all.iter().filter_map(Request::write).cloned());
            let results = store.write_batch(&writes).await?;
            return Ok(results.into_iter().map(|it| it.map(Response::Written)).collect());
        }
    };
    Ok(vec![Some(response)])
}

/// Reads of one key share a result, which is from after the arrival of each.
async fn get_batch(store: &dyn Store, requests: &[Request]) -> Responses {
    let keys = || requests.iter().filter_map(Request::read_key);
    let distinct = Vec::from_iter(BTreeSet::from_iter(keys()).into_iter().cloned());
    let found = store.get_batch(&distinct).await?;
    let response = |key| found[distinct.binary_search(key).ok()?].clone().map(Response::Found);
    Ok(keys().map(response).collect())
}
