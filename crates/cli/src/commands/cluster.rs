//! `tenure cluster`: the nodes of a cluster.

mod backup;

use std::time::Duration;

use clap::Subcommand;
use tenure::config::DEFAULT_URL;
use tenure_api::{Cluster, Member};

use super::health::{self, NotReady};
use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{Cell, Output, Style, format_duration};

/// Show or change the nodes of a cluster; back up or restore its state
#[derive(Subcommand, Debug)]
#[command(
    after_help = "Examples:\n  tenure cluster status\n  tenure cluster add 4=10.0.0.8:7521\n  tenure cluster backup /backup/tenure"
)]
pub(crate) enum ClusterCommand {
    #[command(flatten)]
    Members(Members),
    /// Write the whole state to a file while the server runs
    ///
    /// Works for a single server and for a cluster. The file contains leases, so only its owner can read it. It does
    /// not contain the first API key: back up that file, too.
    Backup(backup::Destination),
    /// Create a data directory for a single node from a backup, or from the directory of a surviving node
    ///
    /// Start `tenure serve --data DIR` on it, alone or as the first node of a cluster. Tokens, sessions and cursors
    /// start above those of earlier epochs. Grants and writes after the backup are lost, so first stop all programs
    /// that still work under such a grant. Needs no running server.
    ///
    /// Exit status: 64 the directory has a log, or the epoch is too low; 65 the backup is incomplete or corrupt; 66 the
    /// directory is in use.
    Restore(backup::Restore),
}

/// Operations on the members.
#[derive(Subcommand, Debug)]
pub(crate) enum Members {
    /// Show the members, the leader and the replication lag
    Status,
    /// Add a running node that has no data
    Add {
        /// Its number, never used before, and its address for the other nodes: 4=10.0.0.8:7521
        #[arg(value_name = "ID=PEER", value_parser = new_member)]
        member: (u64, String),
    },
    /// Remove a node, running or not
    Remove {
        /// Its number
        #[arg(value_name = "ID")]
        id: u64,
    },
    /// Transfer the leadership to another node
    Transfer {
        /// Its number [default: the most up-to-date node]
        #[arg(value_name = "ID")]
        to: Option<u64>,
    },
}

fn new_member(text: &str) -> Result<(u64, String), String> {
    let parts = text.split_once('=').and_then(|(id, peer)| Some((id.parse().ok()?, peer)));
    match parts {
        Some((id, peer)) if peer.contains(':') => Ok((id, peer.to_owned())),
        _ => Err("expected NUMBER=HOST:PORT, such as 4=10.0.0.8:7521".to_owned()),
    }
}

/// Runs the subcommand.
pub(crate) fn run(arguments: ClusterCommand, global: &Global) -> Result<(), Failure> {
    match arguments {
        ClusterCommand::Members(members) => run_members(members, global),
        ClusterCommand::Backup(into) => backup::run(into, global),
        ClusterCommand::Restore(restore) => backup::restore(&restore, global),
    }
}

/// Changes the members if requested, and prints them.
fn run_members(members: Members, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let admin = tenure.admin();
        let cluster = match members {
            Members::Status => admin.cluster().await?,
            Members::Add { member: (id, peer) } => {
                admin.add_member(id, peer).await.map_err(failed)?
            }
            Members::Remove { id } => admin.remove_member(id).await.map_err(failed)?,
            Members::Transfer { to } => admin.transfer(to).await.map_err(failed)?,
        };
        let out = connection.out();
        if out.json {
            return out.json(&cluster);
        }
        show(&cluster, out)?;
        if cluster.leader.is_some() || cluster.members.len() < 2 {
            return Ok(());
        }
        // The server knows why there is no leader: which nodes are down, and how many are needed.
        let url = connection.settings().url.as_deref().unwrap_or(DEFAULT_URL);
        match health::ready_server(connection, url).await? {
            Err(NotReady::Reported(why)) => out.cells(&[Cell::new(why, Style::Alert)]),
            Ok(_) | Err(NotReady::NoAnswer(_)) => Ok(()),
        }
    })
}

fn failed(error: tenure::Error) -> Failure {
    match error {
        tenure::Error::Unknown { why, .. } => Failure::new(
            Exit::Unavailable,
            format!(
                "outcome unknown, the change may still happen: {why} (see: tenure cluster status)"
            ),
        ),
        other => other.into(),
    }
}

fn number_or_dash(number: Option<u64>) -> String {
    number.map_or("-".to_owned(), |number| number.to_string())
}

/// A node that was not heard from for longer is down. Nodes exchange messages at least every second.
const DOWN_AFTER: Duration = Duration::from_secs(3);
/// The role of a server over a database, which has no cluster.
const SERVER_ROLE: &str = "server";

/// Whether a node has been silent for too long.
pub(super) fn is_down(member: &Member) -> bool {
    member.last_seen.is_some_and(|ago| ago.get() > DOWN_AFTER)
}

fn show(cluster: &Cluster, out: &Output) -> Result<(), Failure> {
    if cluster.members.iter().all(|member| member.role == SERVER_ROLE) {
        return out.line("servers over a database have no leader");
    }
    let leader = cluster.leader.map_or("no leader".to_owned(), |id| format!("leader {id}"));
    let name = cluster.cluster.as_deref().unwrap_or("one node");
    let style = if cluster.leader.is_some() { Style::Good } else { Style::Alert };
    let mut summary = vec![
        Cell::new(name, Style::Strong),
        Cell::new(leader, style),
        Cell::new(format!("term {}", cluster.term), Style::Faint),
    ];
    if cluster.changing {
        summary.push(Cell::new("members are changing", Style::Alert));
    }
    out.cells(&summary)?;
    let row = |member: &Member| {
        let role = match is_down(member) {
            true => Cell::new("down", Style::Alert),
            false => member.role.as_str().into(),
        };
        vec![
            Cell::new(member.id.to_string(), Style::Strong),
            member.peer.as_deref().unwrap_or("-").into(),
            role,
            number_or_dash(member.matched).into(),
            Cell::new(
                number_or_dash(member.lag),
                if member.lag == Some(0) { Style::Plain } else { Style::Alert },
            ),
            member.last_seen.map_or("-".to_owned(), |ago| format_duration(ago.get())).into(),
        ]
    };
    let rows: Vec<_> = cluster.members.iter().map(row).collect();
    out.table(&["NODE", "PEER", "ROLE", "MATCH", "LAG", "SEEN"], &rows)
}
