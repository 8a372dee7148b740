//! `tenure cluster`: the nodes of a cluster.

mod backup;
pub(super) mod members;

use clap::Subcommand;
use tenure::config::DEFAULT_URL;
use tenure_api::Cluster;

use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::server_health::{self, NotReady};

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
    #[command(after_help = "Example:\n  tenure cluster backup /backup/tenure")]
    Backup(backup::Destination),
    /// Create a data directory from a backup, for a single server or for node 1 of a cluster
    ///
    /// Start `tenure serve --data DIR` on it, alone or as the first node of a cluster. Tokens start above the
    /// date in microseconds, and so above all earlier ones. Grants and writes after the backup are lost, so first stop all
    /// programs that still work under such a grant. Needs no running server.
    ///
    /// Exit status: 64 the directory has data, or the epoch is too low; 65 the backup is incomplete, corrupt or of a newer
    /// program, or the node is empty; 66 the directory is in use; 69 the directory cannot be created or written.
    #[command(
        after_help = "Example:\n  tenure cluster restore /backup/tenure --data /var/lib/tenure"
    )]
    Restore(backup::Restore),
}

/// Operations on the members.
#[derive(Subcommand, Debug)]
pub(crate) enum Members {
    /// Show the members, the leader, the replication lag and the versions
    ///
    /// Exit status 69: the cluster has no leader, or most of its nodes are down.
    #[command(after_help = "Example:\n  tenure cluster status")]
    Status,
    /// Add a running node that has no data, or one that has lost its data
    ///
    /// Returns when the node votes. If a member has lost its data, start it with an empty directory and give its number
    /// and address as `tenure cluster status` shows them. A member that has its data stays as it is, so the command can be
    /// repeated after an interruption.
    #[command(after_help = "Example:\n  tenure cluster add 4=10.0.0.8:7521")]
    Add {
        /// Its number, and its address for the other nodes: 4=10.0.0.8:7521
        #[arg(value_name = "ID=PEER", value_parser = new_member)]
        member: (u64, String),
    },
    /// Remove a node, running or not
    #[command(after_help = "Example:\n  tenure cluster remove 3")]
    Remove {
        /// Its number
        #[arg(value_name = "ID")]
        id: u64,
    },
    /// Transfer the leadership to another node
    #[command(after_help = "Example:\n  tenure cluster transfer 2")]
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
            Members::Status => {
                return show_status(connection, &admin.cluster().await?).await;
            }
            Members::Add { member: (id, peer) } => {
                admin.add_member(id, peer).await.map_err(failed)?
            }
            Members::Remove { id } => admin.remove_member(id).await.map_err(failed)?,
            Members::Transfer { to } => admin.transfer(to).await.map_err(failed)?,
        };
        let out = connection.out();
        if out.json { out.json(&cluster) } else { members::show(&cluster, out) }
    })
}

async fn show_status(connection: &Connection, cluster: &Cluster) -> Result<(), Failure> {
    let out = connection.out();
    if out.json { out.json(cluster) } else { members::show_status(cluster, out) }?;
    if members::has_working_leader(cluster) {
        return Ok(());
    }
    // The server knows why there is no leader: which nodes are down, and how many are needed.
    let url = connection.settings().url.as_deref().unwrap_or(DEFAULT_URL);
    let why = match server_health::ready_server(connection, url).await? {
        // A server over a database has no leader.
        Ok(_) if cluster.members.len() < 2 => return Ok(()),
        Err(NotReady::Reported(why)) => why,
        Ok(_) | Err(NotReady::NoAnswer(_)) => {
            "the node that has answered knows no leader with a majority".to_owned()
        }
    };
    Err(Failure::new(Exit::Unavailable, why))
}

fn failed(error: tenure::Error) -> Failure {
    match error {
        tenure::Error::Unknown { why, .. } => Failure::new(
            Exit::Unavailable,
            format!(
                "outcome unknown, the change may still happen: {why} (see: tenure cluster status)"
            ),
        ),
        // The reason names the node, and the field is no word of this command.
        tenure::Error::Refused(mut refusal) => {
            refusal.field = None;
            refusal.into()
        }
        other => other.into(),
    }
}
