//! Shows the members of a cluster, and which of them cannot follow the leader.

use std::time::Duration;

use tenure_api::{Cluster, Member, MemberVersion, brief};

use crate::failure::Failure;
use crate::output::{Cell, Output, Style, count};

/// A node that was not heard from for longer is down. Nodes exchange messages at least every second.
const DOWN_AFTER: Duration = Duration::from_secs(3);
/// A node that lacks more entries is behind.
const LAG_MAX: u64 = 1_000;
/// The role of a server over a database, which has no cluster.
const SERVER_ROLE: &str = "server";
const LEARNER_ROLE: &str = "learner";
const HEADING: [&str; 6] = ["NODE", "PEER", "ROLE", "MATCH", "LAG", "SEEN"];

/// Prints the members.
pub(super) fn show(cluster: &Cluster, out: &Output) -> Result<(), Failure> {
    out.cells(&headline(cluster))?;
    out.table(&HEADING, &cluster.members.iter().map(row).collect::<Vec<_>>())
}

/// Prints the members with their versions, which come last in each line, because scripts count the fields before them.
pub(super) fn show_status(cluster: &Cluster, out: &Output) -> Result<(), Failure> {
    let format = cluster.format_version.ok_or_else(|| Failure::usage(tenure::SERVER_TOO_OLD))?;
    if cluster.members.iter().all(|member| member.role == SERVER_ROLE) {
        return out.line(&format!("servers over a database have no leader (format {format})"));
    }
    let mut headline = headline(cluster);
    headline.push(Cell::new(format!("format {format}"), Style::Faint));
    out.cells(&headline)?;
    let with_version =
        |member| row(member).into_iter().chain(version_cells(cluster, member.id)).collect();
    let rows: Vec<_> = cluster.members.iter().map(with_version).collect();
    out.table(&[&HEADING[..], &["FORMAT", "VERSION"]].concat(), &rows)
}

/// The cluster in one line.
pub(crate) fn summary(cluster: &Cluster) -> String {
    let all = format!("{}, {}", count(cluster.members.len(), "node"), leader(cluster));
    [vec![all], problems(cluster)].concat().join("; ")
}

/// The nodes that cannot follow, by cause, such as `down: 2, 3`.
pub(crate) fn problems(cluster: &Cluster) -> Vec<String> {
    let nodes = |cause: &str, applies: &dyn Fn(&Member) -> bool| {
        let members = cluster.members.iter().filter(|member| applies(member));
        let ids: Vec<_> = members.map(|member| member.id.to_string()).collect();
        (!ids.is_empty()).then(|| format!("{cause}: {}", ids.join(", ")))
    };
    let problems = [
        nodes("down", &is_down),
        nodes("behind", &|member| !is_down(member) && member.lag > Some(LAG_MAX)),
        nodes("too old", &|member| cluster.is_too_old(member.id)),
    ];
    problems.into_iter().flatten().collect()
}

/// A leader that has lost its majority takes some seconds to step down.
pub(super) fn has_working_leader(cluster: &Cluster) -> bool {
    let voters = || cluster.members.iter().filter(|member| member.role != LEARNER_ROLE);
    cluster.leader.is_some() && voters().filter(|it| is_down(it)).count() * 2 < voters().count()
}

fn is_down(member: &Member) -> bool {
    member.last_seen.is_some_and(|ago| ago.get() > DOWN_AFTER)
}

fn leader(cluster: &Cluster) -> String {
    cluster.leader.map_or("no leader".to_owned(), |id| format!("leader {id}"))
}

fn headline(cluster: &Cluster) -> Vec<Cell> {
    let style = if cluster.leader.is_some() { Style::Good } else { Style::Alert };
    let mut cells = vec![
        Cell::new(cluster.cluster.as_deref().unwrap_or("one node"), Style::Strong),
        Cell::new(leader(cluster), style),
        Cell::new(format!("term {}", cluster.term), Style::Faint),
    ];
    cells.extend(cluster.changing.then(|| Cell::new("members are changing", Style::Alert)));
    cells
}

fn row(member: &Member) -> Vec<Cell> {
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
        member.last_seen.map_or("-".to_owned(), |ago| brief(ago.get())).into(),
    ]
}

fn version_cells(cluster: &Cluster, id: u64) -> [Cell; 2] {
    let Some(MemberVersion {
        version,
        format_version_max: known,
        format_version_allowed: allowed,
        ..
    }) = cluster.version_of(id)
    else {
        return ["-".into(), "-".into()];
    };
    let format = if cluster.is_too_old(id) {
        Cell::new(format!("{known} (too old)"), Style::Alert)
    } else if allowed < known && cluster.format_version <= Some(*allowed) {
        format!("{allowed} (held)").into()
    } else {
        known.to_string().into()
    };
    [format, version.as_deref().unwrap_or("-").into()]
}

fn number_or_dash(number: Option<u64>) -> String {
    number.map_or("-".to_owned(), |number| number.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn summary_names_each_node_that_cannot_follow() {
        let members = [(1, 0, 0), (2, 5_000, 9), (3, 5_000, 0), (4, 0, 0)]
            .map(|(id, lag, seen)| json!({ "id": id, "role": "follower", "lag": lag, "last_seen": seen }));
        let mut cluster: Cluster =
            serde_json::from_value(json!({ "leader": 1, "term": 1, "members": members })).unwrap();
        assert_eq!(summary(&cluster), "4 nodes, leader 1; down: 2; behind: 3");
        let version =
            |id, max| json!({ "id": id, "format_version_max": max, "format_version_allowed": 10 });
        cluster.format_version = Some(11);
        cluster.versions = serde_json::from_value(json!([version(1, 11), version(4, 10)])).unwrap();
        assert_eq!(problems(&cluster), ["down: 2", "behind: 3", "too old: 4"]);
    }
}
