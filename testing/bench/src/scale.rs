//! Measures what must not get slower with size: reads of a server with many locks, and one busy lock with several servers
//! over one database.

use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::spread::{median, micros};
use tenure_bench::tenure::{Tenure, acquire};
use tenure_bench::{BenchError, on_own_thread};

use crate::markdown::{self, grouped, milliseconds};
use crate::own_server;
use crate::peers::launch::{Launched, place};

const READS: [&str; 6] = [
    "/metrics",
    "/v1/stats",
    "/v1/tables",
    "/v1/locks?limit=50&state=waited",
    "/v1/locks?limit=50&sort=waiters",
    "/v1/locks?limit=50&sort=held_for",
];
/// The reads of the dashboard that visit all locks or all stored changes. The search finds nothing, which takes longest.
const SCANS: [&str; 3] = ["/v1/folders", "/v1/folders?search=nothing", "/v1/timeline"];
/// Connections that acquire the locks before a measurement.
const FILLING_CONNECTIONS: usize = 64;
/// Clients of the busy lock.
const CLIENTS: usize = 16;
/// Servers of the busy lock, to compare with one.
const SERVERS: usize = 4;
const ROUNDS: usize = 5;
const PERIOD: Duration = Duration::from_secs(1);

/// Runs all measurements, and returns them as Markdown tables. The quick one has a hundredth of the locks.
///
/// # Errors
/// If a server does not start, or rejects a request.
pub fn run(program: &Path, urls: &[String], is_quick: bool) -> Result<String, BenchError> {
    let folder = tempfile::tempdir().map_err(BenchError::io("creating a directory"))?;
    let sqlite = format!("sqlite:{}", folder.path().join("locks.db").display());
    let part = if is_quick { 100 } else { 1 };
    let stores = [
        ("log", ["--durability", "memory"], &[20_000, 200_000, 1_000_000][..]),
        ("SQLite", ["--store", &sqlite], &[2_000, 20_000]),
    ];
    on_own_thread(async || {
        let (mut reads, mut scans, mut busy) = (Vec::new(), Vec::new(), Vec::new());
        for (name, flags, sizes) in stores {
            let (_server, tenure) = start(program, flags).await?;
            let mut held = 0;
            for locks in sizes.iter().map(|locks| locks / part) {
                eprintln!("{name}, {locks} locks");
                fill(&tenure, std::mem::replace(&mut held, locks)..locks).await?;
                let label = format!("{name}, {}", grouped(locks as f64));
                scans.push([vec![label.clone()], measure_reads(&tenure, &SCANS).await?].concat());
                reads.push([vec![label], measure_reads(&tenure, &READS).await?].concat());
            }
        }
        for url in urls {
            busy.push(measure_busy_lock(program, url).await?);
        }
        let head = |paths: &[&'static str]| {
            let paths =
                Vec::from_iter(paths.iter().filter_map(|path| path.rsplit(['&', '?']).next()));
            [&["locks held; ms"], &paths[..], &["longest cycle", "beside a reader"]].concat()
        };
        let busy_head = ["hand-overs/s", "one server", "four", "ratio"];
        Ok(format!(
            "{}\n{}\n{}",
            markdown::table(&head(&READS), 1, reads),
            markdown::table(&head(&SCANS), 1, scans),
            markdown::table(&busy_head, 1, busy)
        ))
    })
}

async fn start(program: &Path, flags: [&str; 2]) -> Result<(Launched, Tenure), BenchError> {
    let disk = std::env::temp_dir();
    let (address, folder) = place(&disk)?;
    let mut command = own_server::serve(program, address, folder.path())?;
    command.args(flags);
    let launched = Launched::start(command, address, folder).await?;
    let tenure = Tenure::find(&own_server::reached(address, &launched, &disk))?;
    Ok((launched, tenure))
}

async fn fill(tenure: &Tenure, numbers: std::ops::Range<usize>) -> Result<(), BenchError> {
    let fill_part = async |first| {
        let mut connection = tenure.server.connect().await?;
        for number in numbers.clone().skip(first).step_by(FILLING_CONNECTIONS) {
            connection.expect(acquire(&tenure.server, &format!("order/{number}")), 200).await?;
        }
        Ok(())
    };
    try_join_all((0..FILLING_CONNECTIONS).map(fill_part)).await.map(drop)
}

/// The median time of each read, and the longest acquire and release: alone, and beside a client that makes all reads.
async fn measure_reads(tenure: &Tenure, paths: &[&str]) -> Result<Vec<String>, BenchError> {
    let mut reader = tenure.server.connect().await?;
    let mut read = async |path| reader.expect(tenure.server.get(path), 200).await.map(drop);
    let mut figures = Vec::new();
    for path in paths.iter().copied() {
        figures.push(median(repeat(async || read(path).await).await?));
    }
    let mut client = tenure.client("cycle").await?;
    let mut longest_cycle = async || {
        let cycles = repeat(async || client.acquire().await.and(client.release().await)).await?;
        Ok::<_, BenchError>(cycles.into_iter().fold(0.0, f64::max))
    };
    let (mut alone, mut beside, mut paths) =
        (Vec::new(), Vec::new(), paths.iter().copied().cycle());
    for _ in 0..ROUNDS {
        alone.push(longest_cycle().await?);
        let reading = repeat(async || read(paths.next().expect("it is endless")).await);
        beside.push(tokio::try_join!(longest_cycle(), reading)?.0);
    }
    Ok(figures.into_iter().chain([alone, beside].map(median)).map(milliseconds).collect())
}

/// Repeats an operation for one period. Returns the microseconds of each.
async fn repeat(
    mut operation: impl AsyncFnMut() -> Result<(), BenchError>,
) -> Result<Vec<f64>, BenchError> {
    let (until, mut times) = (Instant::now() + PERIOD, Vec::new());
    while Instant::now() < until {
        let began = Instant::now();
        operation().await?;
        times.push(micros(began.elapsed()));
    }
    Ok(times)
}

/// Hand-overs per second with one server and with several, in alternation. The others are stopped meanwhile, because they
/// would follow each change.
async fn measure_busy_lock(program: &Path, url: &str) -> Result<Vec<String>, BenchError> {
    let name = markdown::database_name(url.split(':').next().unwrap_or_default());
    eprintln!("{name}");
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (count, rates) in [1, SERVERS].into_iter().zip(&mut rates) {
            let servers =
                try_join_all((0..count).map(|_| start(program, ["--store", url]))).await?;
            let clients = servers.iter().cycle().take(CLIENTS).map(|(_, it)| it.client("busy"));
            let mut clients = try_join_all(clients).await?;
            let began = Instant::now();
            let turns = clients.iter_mut().map(|client| {
                repeat(async || client.acquire_in_turn().await.and(client.release().await))
            });
            let turns: usize = try_join_all(turns).await?.iter().map(Vec::len).sum();
            rates.push(turns as f64 / began.elapsed().as_secs_f64());
        }
    }
    let [one, several] = rates.map(median);
    Ok(vec![name, grouped(one), grouped(several), format!("{:.2}", several / one)])
}
