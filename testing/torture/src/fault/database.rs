//! Injects each fault of a database, and repairs it again.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use tenure_test_databases::relay::Silenced;
use tenure_test_databases::wait_until;

use super::inject::{rest, start_again};
use super::{Fault, member};
use crate::cluster::Cluster;
use crate::database::Database;
use crate::error::Error;
use crate::history::Event;

/// The faults that [`Fault::DbMixed`] chooses from.
const MIXED: [Fault; 5] =
    [Fault::DbRestart, Fault::DbKill, Fault::DbHang, Fault::DbStall, Fault::DbSilence];
/// The longest stall that holders must outlast, less the time that it takes to freeze and resume the members.
const SHORT_STALL_MILLIS_MAX: u64 = 3_800;
/// The stall of [`Fault::DbFull`], which outlasts each time limit that is shorter than the budget.
const FULL_STALL: Duration = Duration::from_millis(3_500);
/// The database has noticed all closed connections after this time.
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// How long the disk stays slow, and how often the servers must report meanwhile that they are ready.
const SLOW_TIME: Duration = Duration::from_secs(30);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Busy servers send a request to their database within this time.
const REQUEST_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The other servers have seen a write after this time. Porcupine allows no grant that nobody remembers.
const WATCH_DELAY_MAX: Duration = Duration::from_secs(1);
/// The longest pause after a loss, and the time that the servers may need to notice the loss.
const PAUSE_MAX: Duration = Duration::from_secs(40 + 7);

/// The servers that fail together with the database.
#[derive(Default)]
struct Victims {
    killed: Vec<u64>,
    paused: Vec<u64>,
}

/// Injects a fault once, and repairs it.
pub(super) fn inject(
    fault: Fault,
    cluster: &mut Cluster,
    rng: &mut fastrand::Rng,
) -> Result<(), Error> {
    let database = cluster.database.clone().ok_or(Error::new(fault.name(), "no --database"))?;
    match fault {
        Fault::DbSlow => slow_down(&database, cluster)?,
        Fault::DbFull => stall_while_full(&database, cluster)?,
        Fault::DbLose => {
            database.lose_writes()?;
            cluster.http.recorder.event(Event::Repaired { is_single: true });
        }
        Fault::DbLoseWithServer => lose_writes_and_a_server(&database, cluster)?,
        _ if fault.is_of_member() => member::fail(fault, &database, &cluster.http.recorder, rng)?,
        _ => interrupt(fault, &database, cluster, rng)?,
    }
    Ok(())
}

fn interrupt(
    fault: Fault,
    database: &Database,
    cluster: &mut Cluster,
    rng: &mut fastrand::Rng,
) -> Result<(), Error> {
    let is_alone = fault.comes_alone();
    let fault = if fault == Fault::DbMixed { MIXED[rng.usize(..MIXED.len())] } else { fault };
    begin(fault, database, rng)?;
    let victims = if is_alone { Victims::default() } else { fail_servers(cluster, rng)? };
    match fault {
        Fault::DbRestart | Fault::DbKill => {
            rest(rng, 0, if is_alone { 1_500 } else { 6_000 });
            database.start_again()?;
        }
        Fault::DbHang => crash(database, cluster)?,
        Fault::DbStall => {
            rest(rng, 2_000, if is_alone { SHORT_STALL_MILLIS_MAX } else { 12_000 });
            database.resume()?;
        }
        _ => await_silence(database, cluster)?,
    }
    repair_servers(cluster, &victims, rng)?;
    cluster.http.recorder.event(Event::Repaired { is_single: is_alone });
    Ok(())
}

fn begin(fault: Fault, database: &Database, rng: &mut fastrand::Rng) -> Result<(), Error> {
    match fault {
        Fault::DbRestart => database.stop()?,
        Fault::DbKill => database.kill()?,
        Fault::DbStall => database.pause()?,
        Fault::DbHang => {
            database.disk()?.hang();
            rest(rng, 300, 4_000);
        }
        Fault::DbSilence => {
            database
                .relay()?
                .silence_at("", if rng.bool() { Silenced::All } else { Silenced::One });
        }
        _ => unreachable!("{fault:?} is no single fault of a database"),
    }
    Ok(())
}

fn slow_down(database: &Database, cluster: &Cluster) -> Result<(), Error> {
    let recorder = &cluster.http.recorder;
    let began = Instant::now();
    database.disk()?.slow_down(cluster.site.sync_delay);
    while began.elapsed() < SLOW_TIME {
        for node in cluster.http.nodes() {
            if !cluster.block_on(cluster.http.is_ready(node)) {
                let what = format!("node {node} is not ready, although its database responds");
                recorder.event(Event::Unexpected { promise: "G13".to_owned(), what });
            }
        }
        std::thread::sleep(READY_POLL_INTERVAL);
    }
    database.disk()?.repair();
    recorder.event(Event::SlowdownEnded);
    Ok(())
}

/// The database refuses new connections, so the servers must keep all that they have.
fn stall_while_full(database: &Database, cluster: &Cluster) -> Result<(), Error> {
    let recorder = &cluster.http.recorder;
    let before = database.connections()?;
    database.pause()?;
    std::thread::sleep(FULL_STALL);
    database.resume()?;
    recorder.event(Event::Repaired { is_single: true });
    std::thread::sleep(CLOSE_MAX);
    let after = database.connections()?;
    if after < before {
        let what =
            format!("the servers had {before} connections before a stall, and {after} after it");
        recorder.event(Event::Unexpected { promise: "One fault".to_owned(), what });
    }
    Ok(())
}

/// The server cannot restore, so the pause takes its full time.
fn lose_writes_and_a_server(database: &Database, cluster: &mut Cluster) -> Result<(), Error> {
    cluster.nodes.get_mut(&1).expect("the first node is 1").server.kill();
    cluster.http.recorder.event(Event::Killed { node: 1 });
    std::thread::sleep(WATCH_DELAY_MAX);
    database.lose_writes()?;
    start_again(cluster, &[1])?;
    if let Err(error) =
        wait_until("the end of the pause", PAUSE_MAX, || cluster.has_logged("pause_ended"))
    {
        let (promise, what) = ("Lost writes".to_owned(), error.to_string());
        cluster.http.recorder.event(Event::Unexpected { promise, what });
    }
    cluster.http.recorder.event(Event::Repaired { is_single: false });
    Ok(())
}

/// Kills the database while its disk hangs, and starts it again.
fn crash(database: &Database, cluster: &Cluster) -> Result<(), Error> {
    database.kill()?;
    let lost = database.disk()?.repair();
    if lost > 0 {
        let what = format!("{lost} writes and syncs have not reached the disk");
        cluster.http.recorder.event(Event::Effect { what });
    }
    database.start_again()
}

/// Clients need not notice a silent connection, so the history needs a proof of one.
fn await_silence(database: &Database, cluster: &Cluster) -> Result<(), Error> {
    let relay = database.relay()?;
    // Without a running server, no request triggers the silence.
    if wait_until("a request", REQUEST_INTERVAL_MAX, || relay.has_silenced()).is_ok() {
        let what = "a connection has fallen silent".to_owned();
        cluster.http.recorder.event(Event::Effect { what });
    }
    Ok(())
}

/// Kills or pauses each server, or leaves it alone.
fn fail_servers(cluster: &mut Cluster, rng: &mut fastrand::Rng) -> Result<Victims, Error> {
    let mut victims = Victims::default();
    for (&number, node) in &mut cluster.nodes {
        match rng.u8(..4) {
            0 => {
                node.server.kill();
                victims.killed.push(number);
                cluster.http.recorder.event(Event::Killed { node: number });
            }
            1 => {
                node.signal(Signal::STOP)?;
                victims.paused.push(number);
                cluster.http.recorder.event(Event::Paused { node: number });
            }
            _ => {}
        }
    }
    Ok(victims)
}

/// The paused servers come last, so that others have written what they remember differently.
fn repair_servers(
    cluster: &mut Cluster,
    victims: &Victims,
    rng: &mut fastrand::Rng,
) -> Result<(), Error> {
    start_again(cluster, &victims.killed)?;
    for paused in &victims.paused {
        rest(rng, 0, 2_000);
        cluster.nodes[paused].signal(Signal::CONT)?;
    }
    Ok(())
}
