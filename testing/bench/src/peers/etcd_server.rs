//! Starts etcd with one member or several.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tenure_bench::BenchError;

use super::etcd::Etcd;
use super::launch::{Launched, links, place};
use crate::delays::network::Link;

/// Starts this many members of one cluster, and waits until all of them listen.
pub(crate) async fn start(
    disk: &Path,
    members: usize,
) -> Result<Vec<(Launched, Etcd)>, BenchError> {
    start_linked(disk, &links(members, Duration::ZERO)?).await
}

/// The same with one member for each link.
pub(crate) async fn start_linked(
    disk: &Path,
    links: &[Link],
) -> Result<Vec<(Launched, Etcd)>, BenchError> {
    let peers = Vec::from_iter(links.iter().map(|link| format!("http://{}", link.advertised)));
    let named = peers.iter().enumerate().map(|(number, url)| format!("{}={url}", name(number)));
    let cluster = named.collect::<Vec<_>>().join(",");
    let mut started = Vec::new();
    for (number, peer) in peers.iter().enumerate() {
        let (address, data) = place(disk)?;
        let url = format!("http://{address}");
        let mut command = Command::new("etcd");
        command.args(["--name", &name(number)]).arg("--data-dir").arg(data.path().join("data"));
        command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        command.args(["--listen-peer-urls", &format!("http://{}", links[number].node)]);
        command.args(["--initial-advertise-peer-urls", peer]);
        command.args(["--initial-cluster", &cluster]);
        command.args(["--logger", "zap", "--log-level", "error"]);
        started.push((url, Launched::begin(command, address, data)?));
    }
    let mut listening = Vec::new();
    for (url, mut launched) in started {
        launched.listening().await?;
        let process = Some(launched.process());
        listening.push((launched, Etcd { url, process }));
    }
    Ok(listening)
}

fn name(number: usize) -> String {
    format!("member-{}", number + 1)
}
