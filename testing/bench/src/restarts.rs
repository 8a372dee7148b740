//! Measures what a deployment costs: a change of the leader, and the start of a node with a long log.

use std::slice;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::http::Server;
use tenure_bench::spread::Spread;
use tokio::time::{sleep, timeout};

use crate::cluster::MEMBERS;
use crate::cluster::fail_over::{Seeker, agreed_leader};
use crate::delays::disk::with_sync_delay;
use crate::delays::network::Network;
use crate::markdown::{grouped, table};
use crate::servers::{OwnServer, start_cluster};
use crate::versus::Match;

const NODES: usize = 5;
const CHANGE_MAX: Duration = Duration::from_secs(120);
/// How often the term is read, and for how long the client continues in the new one.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CYCLES_BETWEEN_CHECKS: usize = 1_000;

/// Returns two tables in Markdown.
///
/// # Errors
/// If a node does not start, or rejects a request.
pub fn run(plan: &Match, log_mib: u32) -> Result<String, BenchError> {
    with_sync_delay(Duration::ZERO, async || {
        Ok(format!("{}\n\n{}", change_leaders(plan).await?, restart_nodes(plan, log_mib).await?))
    })
}

async fn change_leaders(plan: &Match) -> Result<String, BenchError> {
    let (mut nodes, members) = start_cluster(&plan.program, NODES, &mut Network::default())?;
    let servers = Vec::from_iter(members.into_iter().map(|node| node.server));
    let ways = [
        ("`tenure cluster transfer`", None),
        ("SIGTERM", Some(Signal::TERM)),
        ("SIGKILL", Some(Signal::KILL)),
    ];
    let mut results = ways.map(|_| (Vec::new(), 0.0_f64));
    for turn in 0..plan.rounds * ways.len() {
        let ((way, signal), (pauses, terms)) =
            (ways[turn % ways.len()], &mut results[turn % ways.len()]);
        let leader = agreed_leader(&servers).await? - 1;
        let follower = &servers[(leader + 1) % NODES];
        let term = metric(follower, "tenure_raft_term").await?;
        let changing = timeout(CHANGE_MAX, depose(&nodes[leader], signal, follower, term));
        let changing =
            async { changing.await.map_err(|_| BenchError::answer(way, "no new term"))? };
        let pause = longest_pause(Seeker::new(slice::from_ref(follower), turn), changing).await?;
        eprintln!("{way}: {pause:.0?}");
        pauses.push(pause);
        *terms = terms.max(metric(follower, "tenure_raft_term").await? - term);
        if signal.is_some() {
            nodes[leader].kill();
            nodes[leader].start()?;
        }
    }
    let rows = ways.iter().zip(results).map(|((way, _), (pauses, terms))| {
        let pauses = Spread::of(pauses).summary();
        vec![
            (*way).to_owned(),
            grouped(pauses.p50_us / 1e3),
            grouped(pauses.max_us / 1e3),
            grouped(terms),
        ]
    });
    Ok(table(
        &["leader of five nodes gets", "pause of grants, ms", "longest, ms", "most terms"],
        1,
        rows,
    ))
}

async fn depose(
    leader: &OwnServer,
    signal: Option<Signal>,
    follower: &Server,
    term: f64,
) -> Result<(), BenchError> {
    sleep(POLL_INTERVAL).await;
    match signal.zip(Pid::from_raw(leader.process().0.cast_signed())) {
        Some((signal, process)) => kill_process(process, signal).expect("it is a child"),
        None => drop(
            follower
                .connect()
                .await?
                .expect(follower.post("/v1/cluster/transfer", "{}"), 200)
                .await?,
        ),
    }
    while metric(follower, "tenure_raft_term").await? <= term {
        sleep(POLL_INTERVAL).await;
    }
    sleep(POLL_INTERVAL).await;
    Ok(())
}

/// The longest time for one lock, until the first grant after `event`.
async fn longest_pause(
    mut client: Seeker<'_>,
    event: impl Future<Output = Result<(), BenchError>>,
) -> Result<Duration, BenchError> {
    let (is_over, mut longest) = (std::cell::Cell::new(false), Duration::ZERO);
    let acquiring = async {
        while !is_over.get() {
            let began = Instant::now();
            client.next_lock().await?;
            longest = longest.max(began.elapsed());
        }
        Ok(())
    };
    tokio::try_join!(acquiring, async { event.await.map(|()| is_over.set(true)) })?;
    Ok(longest)
}

/// One client writes an entry for each request, while the last node is down.
async fn restart_nodes(plan: &Match, log_mib: u32) -> Result<String, BenchError> {
    let (mut nodes, members) = start_cluster(&plan.program, MEMBERS, &mut Network::default())?;
    nodes[MEMBERS - 1].kill();
    Seeker::new(slice::from_ref(&members[0].server), 0).next_lock().await?;
    let (mut client, mut written) = (members[0].client("bench/log").await?, 0.0);
    while written < f64::from(log_mib) {
        for _ in 0..CYCLES_BETWEEN_CHECKS {
            client.acquire().await?;
            client.release().await?;
        }
        written = metric(&members[0].server, "tenure_log_bytes").await? / f64::from(1 << 20);
        eprint!("\rlog: {written:.0} of {log_mib} MiB");
    }
    eprintln!();
    nodes[MEMBERS - 1].start()?;
    let mut times = vec![Vec::new(); MEMBERS];
    for place in (0..MEMBERS).cycle().take(MEMBERS * plan.rounds) {
        nodes[place].kill();
        nodes[place].start()?;
        times[place].extend(nodes[place].process().cpu_time());
    }
    let rows = ["1", "2", "3, which has caught up"].into_iter().zip(times).map(|(node, times)| {
        vec![node.to_owned(), format!("{:.1}", Spread::of(times).summary().p50_us / 1e6)]
    });
    Ok(table(
        &[&format!("node with a log of {log_mib} MiB"), "processor time of a start, s"],
        1,
        rows,
    ))
}

async fn metric(server: &Server, name: &str) -> Result<f64, BenchError> {
    let body = server.connect().await?.expect(server.get("/metrics"), 200).await?;
    let text = String::from_utf8_lossy(&body);
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.ok_or_else(|| BenchError::answer("GET /metrics", format!("no {name}")))
}
