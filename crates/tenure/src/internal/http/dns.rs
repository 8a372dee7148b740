//! Looks names up, and remembers their addresses: a holder must reach its server also while DNS is silent.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tenure_runtime::Runtime;
use tokio::sync::oneshot;

/// How long a lookup may take before the last addresses are used. It is below the time after which a renewal is late.
const LOOKUP_MAX: Duration = Duration::from_millis(300);

type Lookup = fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

/// The resolver of one connection. Clones share the last addresses.
#[derive(Clone)]
pub(super) struct Resolver {
    runtime: Arc<dyn Runtime>,
    lookup: Lookup,
    last_addresses: Arc<Mutex<HashMap<String, Vec<SocketAddr>>>>,
    /// Which address of a name is tried first, so that a new connection does not wait for the same silent one.
    first: usize,
}

impl Resolver {
    pub(super) fn new(runtime: Arc<dyn Runtime>) -> Self {
        let lookup: Lookup =
            |name| Box::pin(async { Ok(tokio::net::lookup_host((name, 0)).await?.collect()) });
        Resolver { runtime, lookup, last_addresses: Arc::default(), first: 0 }
    }

    pub(super) fn for_connection(&self, number: u64) -> Self {
        Resolver { first: number as usize, ..self.clone() }
    }

    async fn addresses(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let known = self.last_addresses.lock().get(name).cloned();
        let (sender, found) = oneshot::channel();
        let (resolver, name) = (self.clone(), name.to_owned());
        // In the background, so that a late answer still counts for the next connection.
        self.runtime.spawn(Box::pin(async move {
            let found = (resolver.lookup)(name.clone()).await;
            if let Ok(addresses) = &found {
                resolver.last_addresses.lock().insert(name, addresses.clone());
            }
            let _late = sender.send(found);
        }));
        let mut addresses = match known {
            None => found.await.map_err(io::Error::other)??,
            Some(known) => match self.runtime.until(self.runtime.now() + LOOKUP_MAX, found).await {
                Some(Ok(Ok(found))) => found,
                _ => known,
            },
        };
        let first = self.first.checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        Ok(addresses)
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.clone();
        Box::pin(async move {
            Ok(Box::new(resolver.addresses(name.as_str()).await?.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use tenure_runtime::TokioRuntime;

    use super::*;

    fn address(last: u8) -> SocketAddr {
        ([127, 0, 0, last], 0).into()
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_addresses_are_used_while_dns_is_silent_or_fails() {
        let resolver = Resolver::new(Arc::new(TokioRuntime::current()));
        let ask = async |lookup: Lookup| {
            Resolver { lookup, ..resolver.clone() }.addresses("db").await.ok()
        };
        let fails: Lookup = |_| Box::pin(async { Err(io::Error::other("no answer")) });
        assert_eq!(ask(fails).await, None);
        assert_eq!(ask(|_| Box::pin(async { Ok(vec![address(1)]) })).await, Some(vec![address(1)]));
        assert_eq!(ask(fails).await, Some(vec![address(1)]));
        assert_eq!(ask(|_| Box::pin(std::future::pending())).await, Some(vec![address(1)]));
        assert_eq!(ask(|_| Box::pin(async { Ok(vec![address(2)]) })).await, Some(vec![address(2)]));
    }

    #[tokio::test]
    async fn each_connection_begins_with_another_address() {
        let lookup: Lookup = |_| Box::pin(async { Ok(vec![address(1), address(2)]) });
        let resolver = Resolver { lookup, ..Resolver::new(Arc::new(TokioRuntime::current())) };
        for (number, first) in [(0, 1), (1, 2), (2, 1)] {
            assert_eq!(
                resolver.for_connection(number).addresses("db").await.unwrap()[0],
                address(first)
            );
        }
    }
}
