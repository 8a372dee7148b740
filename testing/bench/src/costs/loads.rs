//! The work whose cost is measured. All but that of idle sessions is a fixed number of operations.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;

use futures::TryStreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};

use super::figures::Quantity::{
    Bytes, Commits, Milliseconds, Pages, Rate, Returned, ServerTime, Space, Statements,
};
use super::meter::{Meter, Usage};
use super::options::Group;
use super::plain_lock::SqlConnection;
use super::requests::Requester;
use crate::idle::holders::{Holders, INTERVAL};
use crate::markdown::grouped;

const CLIENTS: u32 = 64;
/// Waiters and shared holders.
const FEW: u32 = 10;
/// Waiters, shared holders and sessions.
const MANY: u32 = 1_000;
/// After these, a record has its full history and all the ended requests that it keeps.
const WARM_UP_CYCLES: u32 = 20;
const CYCLES_PER_ROUND: u32 = 300;
const CONCURRENT_CYCLES_PER_ROUND: u32 = 16 * CLIENTS;
const TIMED_CYCLES_PER_ROUND: u32 = 64 * CLIENTS;
const HAND_OVERS_PER_ROUND: u32 = 128;
const LOOKUPS_PER_ROUND: u32 = 10;
const TOPIC_ROWS: u32 = 100;
/// The locks that are in use during a long transaction.
const REUSED_NAMES: u32 = 16;

pub(super) async fn run(group: Group, meter: &Meter<'_>) -> Result<(), BenchError> {
    match group {
        Group::Cycle => measure_cycles(meter).await,
        Group::Waiters => compare_hand_overs(meter, "exclusive", "waiters").await,
        Group::Shared => compare_hand_overs(meter, "shared", "shared holders").await,
        Group::Clients => measure_clients(meter).await,
        Group::Rates => compare_rates(meter).await,
        Group::Sessions => measure_sessions(meter).await,
        Group::Names => measure_names(meter).await,
        Group::Lookups => compare_lookups(meter).await,
        Group::Transaction => measure_long_transaction(meter).await,
    }
}

async fn measure_cycles(meter: &Meter<'_>) -> Result<(), BenchError> {
    let mut requester = Requester::connect(&meter.tenure).await?;
    let mut with_id = async || requester.cycle("bench/http/0").await;
    for _ in 0..WARM_UP_CYCLES {
        with_id().await?;
    }
    let usage = meter.repeat(meter.options.scale(CYCLES_PER_ROUND), with_id).await?;
    meter.report("cycle with a request ID", &usage, &[Bytes, Statements, Commits]);
    let mut plain = connect(&meter.database, "plain", 1).await?;
    let plain = measure_cycle(meter, &mut plain[0]).await?;
    let mut library = connect(&meter.connect_library().await?, "library", 1).await?;
    meter.report("cycle in a session", &measure_cycle(meter, &mut library[0]).await?, &[Bytes]);
    meter.report("cycle of a plain lock", &plain, &[Bytes]);
    Ok(())
}

async fn measure_cycle(meter: &Meter<'_>, client: &mut impl Client) -> Result<Usage, BenchError> {
    meter.repeat(meter.options.scale(CYCLES_PER_ROUND), async || cycle(client).await).await
}

async fn compare_hand_overs(meter: &Meter<'_>, mode: &str, noun: &str) -> Result<(), BenchError> {
    for size in [FEW, meter.options.scale(MANY)] {
        let usage = measure_hand_over(meter, mode, size).await?;
        let work = format!("hand-over, {} {noun}", grouped(size.into()));
        meter.report(&work, &usage, &[Bytes, Statements, ServerTime]);
    }
    Ok(())
}

/// The oldest holder releases the lock and requests it again. There is one request at a time, so that no two share a write by chance.
async fn measure_hand_over(meter: &Meter<'_>, mode: &str, size: u32) -> Result<Usage, BenchError> {
    let (name, mut programs) = (format!("busy/{size}"), VecDeque::new());
    let mut requester = Requester::connect(&meter.tenure).await?;
    for _ in 0..size {
        let program = requester.open_session().await?;
        programs.push_back((requester.request_lock(&program, &name, mode).await?, program));
    }
    let mut hand_over = async || {
        let (has_grant, mut program) = programs.pop_front().expect("each program returns");
        if !has_grant && !requester.request_lock(&program, &name, mode).await? {
            return Err(BenchError::answer("a hand-over", "that the first waiter still waits"));
        }
        requester.release_lock(&mut program, &name).await?;
        programs.push_back((requester.request_lock(&program, &name, mode).await?, program));
        Ok(())
    };
    for _ in 0..WARM_UP_CYCLES {
        hand_over().await?;
    }
    meter.repeat(meter.options.scale(HAND_OVERS_PER_ROUND), hand_over).await
}

async fn measure_clients(meter: &Meter<'_>) -> Result<(), BenchError> {
    let cycles = meter.options.scale(CONCURRENT_CYCLES_PER_ROUND);
    let mut clients = connect(&meter.tenure, "http", CLIENTS).await?;
    let round = meter.repeat(1, async || share_cycles(&mut clients, cycles).await).await?;
    let work = format!("cycle, {CLIENTS} HTTP clients");
    meter.report(&work, &round.divide(cycles.into()), &[Bytes, Statements, Commits]);
    Ok(())
}

/// The three kinds of clients take turns in each round.
async fn compare_rates(meter: &Meter<'_>) -> Result<(), BenchError> {
    let cycles = meter.options.scale(TIMED_CYCLES_PER_ROUND);
    let mut plain = connect(&meter.database, "plain", CLIENTS).await?;
    let mut library = connect(&meter.connect_library().await?, "library", CLIENTS).await?;
    let mut http = connect(&meter.tenure, "http", CLIENTS).await?;
    let mut rounds = [Vec::new(), Vec::new(), Vec::new()];
    for _ in 0..meter.options.rounds {
        rounds[0].push(meter.measure(cycles, share_cycles(&mut http, cycles)).await?);
        rounds[1].push(meter.measure(cycles, share_cycles(&mut plain, cycles)).await?);
        rounds[2].push(meter.measure(cycles, share_cycles(&mut library, cycles)).await?);
    }
    let [http, plain, library] = rounds.map(|rounds| Usage::median(&rounds));
    let work = |clients| format!("cycle, {CLIENTS} {clients}");
    meter.report(&work("HTTP clients"), &http, &[ServerTime, Rate]);
    meter.report(&work("tasks of the Rust library"), &library, &[Commits, Rate]);
    meter.report(&work("clients of plain locks"), &plain, &[Commits, Rate]);
    Ok(())
}

/// Two intervals have two keep-alives and comparisons of each session, and one read of its lock.
async fn measure_sessions(meter: &Meter<'_>) -> Result<(), BenchError> {
    let sessions = meter.options.scale(MANY);
    let holders = Holders::start(&meter.tenure.server, sessions as usize).await;
    let wait = async {
        tokio::time::sleep(INTERVAL * 2).await;
        Ok(())
    };
    let usage = meter.measure(1, wait).await;
    let usage = holders.end().and(usage)?;
    let work = format!("{} idle sessions, each second", grouped(sessions.into()));
    meter.report(&work, &usage.divide(usage.seconds), &[Bytes, Statements]);
    Ok(())
}

async fn measure_names(meter: &Meter<'_>) -> Result<(), BenchError> {
    let (names, before) = (meter.options.names, meter.database.read_space()?);
    let mut usage = meter.measure(names, fill(meter, 0..names, use_name)).await?;
    usage.counts.insert(Space, (meter.database.read_space()? - before) / f64::from(names));
    meter.report("name that is used once", &usage, &[Bytes, Space]);
    Ok(())
}

async fn compare_lookups(meter: &Meter<'_>) -> Result<(), BenchError> {
    let create = async |it: &mut Requester, row| it.create_row(&format!("{row}-own"), "own").await;
    fill(meter, 0..TOPIC_ROWS, create).await?;
    let names = meter.options.names;
    for numbers in [0..names / 10, names / 10..names] {
        let add = async |requester: &mut Requester, number: u32| {
            let topic = format!("tenant-{}", number / TOPIC_ROWS);
            requester.create_row(&number.to_string(), &topic).await?;
            use_name(requester, number).await
        };
        fill(meter, numbers.clone(), add).await?;
        measure_lookups(meter, &grouped(numbers.end.into())).await?;
    }
    Ok(())
}

/// A release follows its acquire at once, so that the second server has rarely observed the grant. Both are counted.
async fn measure_lookups(meter: &Meter<'_>, size: &str) -> Result<(), BenchError> {
    let (_server, second) = meter.start_second_server().await?;
    let mut first = Requester::connect(&meter.tenure).await?;
    let mut second = Requester::connect(&second).await?;
    let report = |work: String, usage| meter.report(&work, &usage, &[Statements, Returned]);
    let by_lease = async || second.release_lease(first.acquire("by/lease").await?).await;
    let usage = meter.repeat(LOOKUPS_PER_ROUND, by_lease).await?;
    report(format!("cycle, released by lease at a second server, {size} old names"), usage);
    let mut program = first.open_session().await?;
    let by_session = async || {
        first.request_lock(&program, "by/session", "exclusive").await?;
        second.release_all(&mut program).await
    };
    let usage = meter.repeat(LOOKUPS_PER_ROUND, by_session).await?;
    report(format!("cycle, released by session at a second server, {size} old names"), usage);
    let read = async || second.read_topic("own", TOPIC_ROWS).await;
    let usage = meter.repeat(LOOKUPS_PER_ROUND, read).await?;
    report(format!("{TOPIC_ROWS} rows of one topic, {size} other rows"), usage);
    Ok(())
}

async fn measure_long_transaction(meter: &Meter<'_>) -> Result<(), BenchError> {
    let mut clients = connect(&meter.tenure, "http", REUSED_NAMES).await?;
    let usage = measure_cycle(meter, &mut clients[0]).await?;
    meter.report("cycle without a long transaction", &usage, &[Pages, Milliseconds]);
    let mut dump = SqlConnection::open(&meter.database).await?;
    dump.open_snapshot().await?;
    share_cycles(&mut clients, meter.options.names).await?;
    let usage = measure_cycle(meter, &mut clients[0]).await?;
    let cycles = grouped(meter.options.names.into());
    let work = format!("cycle beside a transaction that is {cycles} cycles old");
    meter.report(&work, &usage, &[Pages, Milliseconds]);
    Ok(())
}

/// Connects clients, each with its own lock, and warms them up.
async fn connect<C: Contender>(
    contender: &C,
    prefix: &str,
    count: u32,
) -> Result<Vec<C::Client>, BenchError> {
    let mut clients = Vec::new();
    for number in 0..count {
        clients.push(contender.client(&format!("bench/{prefix}/{number}")).await?);
    }
    share_cycles(&mut clients, count * WARM_UP_CYCLES).await?;
    Ok(clients)
}

async fn cycle(client: &mut impl Client) -> Result<(), BenchError> {
    client.acquire().await?;
    client.release().await
}

async fn use_name(requester: &mut Requester, number: u32) -> Result<(), BenchError> {
    let lease = requester.acquire(&format!("order/{number}")).await?;
    requester.release_lease(lease).await
}

async fn share_cycles(clients: &mut [impl Client], cycles: u32) -> Result<(), BenchError> {
    share(clients, 0..cycles, async |client, _| cycle(client).await).await
}

async fn fill(
    meter: &Meter<'_>,
    numbers: Range<u32>,
    add: impl AsyncFn(&mut Requester, u32) -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let requesters = (0..CLIENTS).map(|_| Requester::connect(&meter.tenure));
    share(&mut try_join_all(requesters).await?, numbers, add).await
}

/// Does an operation for each number. A client takes the next number as soon as it is free.
async fn share<C>(
    clients: &mut [C],
    numbers: Range<u32>,
    operation: impl AsyncFn(&mut C, u32) -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let numbers = RefCell::new(numbers);
    let next = || numbers.borrow_mut().next();
    let work = async |client: &mut C| {
        while let Some(number) = next() {
            operation(client, number).await?;
        }
        Ok(())
    };
    clients.iter_mut().map(work).collect::<FuturesUnordered<_>>().try_collect().await
}
