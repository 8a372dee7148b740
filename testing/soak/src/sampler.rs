//! Measures the curves, and prints the progress.

use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use tenure_bench::process::Process;
use tokio::time::sleep;

use crate::curves::{MEGABYTE, Quantity, sum_of_metric};
use crate::run::Run;
use crate::storage::Storage;
use crate::timers::count_unused_names;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

pub(crate) async fn sample_regularly(run: Rc<Run>) {
    loop {
        sample(&run).await;
        sleep(SAMPLE_INTERVAL).await;
    }
}

pub(crate) async fn print_progress(run: Rc<Run>) {
    // An upgrade takes orders for as long as it lasts.
    let all = match run.options.upgrade_from {
        Some(_) => String::new(),
        None => format!(" of {}", run.options.old_names + run.options.names),
    };
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let stored = count_unused_names(&run).await.map_or("?".to_owned(), |it| it.to_string());
        let (names, turns) = (run.progress.names.get(), run.progress.turns.get());
        run.print(format!(
            "  {names}{all} names used, {stored} stored; {turns} turns of the waiter"
        ));
    }
}

/// Adds a point to each curve whose source responds.
pub(crate) async fn sample(run: &Run) {
    add(run, Quantity::Names, 0, run.progress.names.get() as f64);
    add(run, Quantity::Renewal, 0, run.progress.longest_renewal.take().as_millis() as f64);
    join_all((0..run.servers.len()).map(|server| sample_server(run, server))).await;
    for (quantity, value) in run.query(Storage::measure).await.unwrap_or_default() {
        add(run, quantity, 0, value);
    }
    if let Ok(names) = count_unused_names(run).await {
        add(run, Quantity::UnusedNames, 0, names);
    }
}

async fn sample_server(run: &Run, server: usize) {
    let id = run.servers[server].process_id();
    let files = std::fs::read_dir(format!("/proc/{id}/fd"));
    if let (Some(bytes), Ok(files)) = (Process(id).resident_bytes(), files) {
        add(run, Quantity::Memory, server, bytes as f64 / MEGABYTE);
        add(run, Quantity::Descriptors, server, files.count() as f64);
    }
    if let Some(metrics) = run.operator.at(server).get("/metrics").await.body.as_str() {
        add(run, Quantity::Connections, server, sum_of_metric(metrics, "tenure_http_connections"));
        add(run, Quantity::Streams, server, sum_of_metric(metrics, "tenure_subscribers"));
    }
}

fn add(run: &Run, quantity: Quantity, server: usize, value: f64) {
    run.curves.borrow_mut().add(quantity, server, (run.seconds(), value));
}
