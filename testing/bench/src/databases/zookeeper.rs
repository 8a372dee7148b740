//! ZooKeeper, used as its own recipe for locks says: each client creates a sequential ephemeral node, and watches the
//! one before it.

use std::time::Duration;

use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;
use tenure_store::StoreUrl;
use zookeeper_client::{Acls, Client as Session, CreateMode, Error};

use super::writes::failed;

/// The parent of a node for each lock, which is the parent of a node for each waiter.
const ROOT: &str = "/native";
const SESSION: Duration = Duration::from_secs(30);

/// A ZooKeeper with a session for each client.
pub(super) struct ZooKeeperRecipe {
    pub(super) url: StoreUrl,
}

pub(super) struct Contestant {
    session: Session,
    lock: String,
    /// Our node, while there is one.
    node: String,
}

impl Contender for ZooKeeperRecipe {
    type Client = Contestant;

    async fn client(&self, lock: &str) -> Result<Contestant, BenchError> {
        let connector = Session::connector().with_session_timeout(SESSION);
        let session = connector.connect(&self.url.addresses(2181).join(",")).await;
        let session = session.map_err(failed)?;
        let lock = format!("{ROOT}/{}", lock.replace('/', "-"));
        for path in [ROOT, &lock] {
            let lasting = CreateMode::Persistent.with_acls(Acls::anyone_all());
            match session.create(path, &[], &lasting).await {
                Ok(_) | Err(Error::NodeExists) => {}
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(Contestant { session, lock, node: String::new() })
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Contestant {
    /// The node before ours.
    async fn before(&self) -> Result<Option<String>, BenchError> {
        let mut nodes = self.session.list_children(&self.lock).await.map_err(failed)?;
        nodes.sort_unstable();
        let ours = nodes.iter().position(|node| self.node.ends_with(node));
        let ours = ours.ok_or_else(|| failed("our node is gone"))?;
        Ok(ours.checked_sub(1).map(|index| format!("{}/{}", self.lock, nodes[index])))
    }
}

impl Client for Contestant {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        self.acquire_in_turn().await
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        let prefix = format!("{}/wait-", self.lock);
        let passing = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
        let created = self.session.create(&prefix, &[], &passing).await;
        let (_, sequence) = created.map_err(failed)?;
        self.node = format!("{prefix}{sequence}");
        while let Some(before) = self.before().await? {
            match self.session.get_and_watch_data(&before).await {
                Ok((_, _, gone)) => drop(gone.changed().await),
                Err(Error::NoNode) => {}
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(())
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        self.session.delete(&self.node, None).await.map_err(failed)
    }
}
