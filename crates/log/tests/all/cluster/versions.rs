//! The format version of a cluster, with nodes that are older, held back or down.

use tenure_core::{Command, FormatVersion, Machine};
use tenure_log::{ClusterChange, Log, OpenError, Options, Program};

use super::nodes::{Nodes, submit_until_answered};
use crate::clock::{PausedClock, eventually};
use crate::commands::{acquire, granted};

const OLD: FormatVersion = FormatVersion::OLDEST_WRITTEN;
const NEW: FormatVersion = FormatVersion::LATEST;

fn old_program() -> Program {
    Program { version: None, format_max: OLD }
}

/// The format version after a write, before which the leader would raise it.
async fn format(nodes: &Nodes, id: u64) -> FormatVersion {
    eventually("a majority serves", async || {
        nodes.log(id).submit(Command::Tick).await.ok()?;
        nodes.log(id).read(Machine::format).await.ok()
    })
    .await
}

async fn restart(nodes: &mut Nodes, ids: &[u64]) {
    for id in ids {
        nodes.log(*id).stop().await;
        nodes.kill(*id);
    }
    nodes.open(ids.to_vec()).await;
}

#[tokio::test(start_paused = true)]
async fn cluster_that_restarts_without_a_node_keeps_its_format() {
    let _clock = PausedClock::install();
    for version in [NEW, OLD] {
        let mut nodes = Nodes::new(3).with_snapshots(1);
        nodes.node(3).format_version = Some(version);
        nodes.open(vec![1, 2, 3]).await;
        nodes.kill(3);
        for random in 0..20 {
            granted(submit_until_answered(&nodes, 1, acquire(&format!("l{random}"), random)).await);
        }
        restart(&mut nodes, &[1, 2]).await;
        assert_eq!(format(&nodes, 2).await, version);
        nodes.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn node_can_go_back_until_the_last_one_allows_the_new_format() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::new(3);
    nodes.node(3).format_version = Some(OLD);
    nodes.open(vec![1, 2, 3]).await;
    nodes.node(2).program = old_program();
    restart(&mut nodes, &[2]).await;
    nodes.node(3).format_version = None;
    restart(&mut nodes, &[3]).await;
    assert_eq!(format(&nodes, 1).await, OLD);
    assert_eq!(nodes.log(1).version_of(2).unwrap().program, old_program());
    nodes.node(2).program = Program::default();
    restart(&mut nodes, &[2]).await;
    eventually("the format rises", async || (format(&nodes, 1).await == NEW).then_some(())).await;
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn older_program_is_refused_on_newer_data() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    assert_eq!(format(&nodes, 3).await, NEW);
    nodes.stop().await;
    nodes.kill(3);
    let options = Options { program: old_program(), ..nodes.options(3) };
    let refused = eventually("the directory is free", async || {
        let refused = Log::open(options.clone()).await.unwrap_err();
        Some(refused).filter(|error| !matches!(error, OpenError::InUse { .. }))
    });
    let refused = refused.await;
    assert!(matches!(refused, OpenError::NewerFormat { found: NEW, known: OLD, .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn older_program_cannot_be_added() {
    let _clock = PausedClock::install();
    let (nodes, others) = (Nodes::start(3).await, Nodes::new(4));
    assert_eq!(format(&nodes, 1).await, NEW);
    let opening = Log::open(Options { program: old_program(), ..others.options(4) });
    let adding = nodes.log(1).change_cluster(ClusterChange::Add { id: 4, peer: others.address(4) });
    let (opened, added) = tokio::join!(opening, adding);
    for refusal in [opened.unwrap_err().to_string(), added.unwrap_err().to_string()] {
        assert!(refusal.contains("only up to 10: install a newer version"), "{refusal}");
    }
    assert_eq!(nodes.log(1).cluster().await.unwrap().members.len(), 3);
    nodes.stop().await;
}
