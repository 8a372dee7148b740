//! Leaves a master once the sentinels have named another. The old one may accept writes for seconds more, which are then lost.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::connection::{Address, Login, RedisConnection};
use super::error::CommandError;
use super::nodes::{Nodes, Topology, query_sentinel};

/// How often each sentinel is asked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Starts a task for each sentinel, so that a silent one delays no other. They end with `nodes`.
pub(super) fn follow(nodes: &Arc<Nodes>) {
    let Topology::Sentinels { addresses, login, name } = &nodes.topology else { return };
    let named = Arc::new(Mutex::new(vec![None; addresses.len()]));
    for (index, address) in addresses.iter().enumerate() {
        let (address, login, name) = (address.clone(), login.clone(), name.clone());
        let sentinel = Sentinel { address, login, name, connection: None };
        tokio::spawn(sentinel.poll(Arc::downgrade(nodes), named.clone(), index));
    }
}

/// The master that more sentinels name than the present one. A sentinel that was cut off with an old master still names that.
fn successor(present: &Address, named: &[Option<Address>]) -> Option<Address> {
    let votes = |master: &Address| named.iter().flatten().filter(|it| *it == master).count();
    named.iter().flatten().find(|other| votes(other) > votes(present)).cloned()
}

struct Sentinel {
    address: Address,
    login: Login,
    /// Of the master.
    name: String,
    connection: Option<RedisConnection>,
}

impl Sentinel {
    /// Keeps its last answer at `index` of `named`.
    async fn poll(
        mut self,
        nodes: Weak<Nodes>,
        named: Arc<Mutex<Vec<Option<Address>>>>,
        index: usize,
    ) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let master = self.master().await.ok();
            let Some(nodes) = nodes.upgrade() else { return };
            let mut named = named.lock();
            named[index] = master;
            nodes.replace_master(|present| successor(present, &named));
        }
    }

    async fn master(&mut self) -> Result<Address, CommandError> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => RedisConnection::open(&self.login, &self.address).await?,
        };
        let master = query_sentinel(&connection, &self.address, &self.name).await?;
        self.connection = Some(connection);
        Ok(master)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_more_sentinels_than_those_of_the_present_master_replace_it() {
        let address = |port| Address { host: "h".into(), port };
        let of_first =
            |named: [Option<u16>; 3]| successor(&address(1), &named.map(|it| it.map(address)));
        assert_eq!(of_first([Some(1), Some(2), Some(2)]), Some(address(2)));
        assert_eq!(of_first([None, None, Some(2)]), Some(address(2)));
        assert_eq!(of_first([Some(2), Some(1), Some(1)]), None);
        assert_eq!(of_first([Some(2), Some(1), None]), None);
    }
}
