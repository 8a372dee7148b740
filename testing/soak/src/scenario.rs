//! The phases of one set-up.

use std::rc::Rc;

use rustix::process::Signal;
use serde_json::json;
use tokio::task::spawn_local;

use crate::checks::Checks;
use crate::client::{eventually, repeat, require};
use crate::curves::{Curves, Quantity};
use crate::options::{Options, Setup};
use crate::run::{Run, await_ready};
use crate::servers::Server;
use crate::{Outcome, contention, holders, overload, programs, sampler, timers, upgrade};

/// The result of one set-up.
#[derive(Debug)]
pub struct Report {
    /// The set-up.
    pub setup: Setup,
    /// Its checks.
    pub checks: Checks,
    /// Its curves, without the phases that fill constant limits.
    pub curves: Curves,
}

/// Runs all phases, also after a failed check. Call it in a `LocalSet`, whose end stops all processes.
///
/// # Errors
/// If the storage, the servers or the holders cannot be started.
pub async fn run(options: &Options, setup: Setup) -> Outcome<Report> {
    let run = Rc::new(Run::start(options, setup).await?);
    run.begin_phase("first orders");
    repeat(async || run.shop.create("/v1/tables/shop/rows/first", &json!(1)).await).await;
    holders::start(&run).await?;
    programs::start(&run);
    spawn_local(sampler::print_progress(run.clone()));
    let sampling = spawn_local(sampler::sample_regularly(run.clone()));

    programs::process_orders(&run, options.old_names).await;
    if options.upgrade_from.is_some() {
        run.check("upgrade: all steps succeed", upgrade::check(&run).await);
    } else {
        grow_old(&run).await;
        // What follows is meant to stay in memory.
        sampling.abort();
        overload::exceed_constants(&run).await;
    }
    let are_running = run.servers.iter().all(Server::is_running);
    run.check("servers: none ends by itself", require(are_running, "see their logs"));
    Ok(Report { setup, checks: run.checks.take(), curves: run.curves.take() })
}

async fn grow_old(run: &Run) {
    restart(run, &run.servers, Signal::TERM).await;
    clean_up(run, "clean-up after a restart").await;
    tokio::join!(timers::check_all(run), run_rounds(run));
    if run.options.rounds > 1 {
        check_levels(run).await;
    }
    if run.setup == Setup::Etcd && run.options.contenders > 0 {
        contention::check(run).await;
        holders::end_phase(run).await;
    }
}

/// The first server never restarts here, so that its leaks add up.
async fn run_rounds(run: &Run) {
    let rounds = usize::from(run.options.rounds);
    for (round, signal) in (1..=rounds).zip([Signal::KILL, Signal::TERM].into_iter().cycle()) {
        run.print(format!("round {round} of {rounds}"));
        run.curves.borrow_mut().rounds.push(run.seconds());
        let disturbances = async {
            overload::exceed_settings(run).await;
            restart(run, &run.servers[1..], signal).await;
            run.begin_phase("orders");
        };
        tokio::join!(programs::process_orders(run, run.options.names / rounds), disturbances);
        clean_up(run, "clean-up").await;
        sampler::sample(run).await;
    }
}

async fn restart(run: &Run, servers: &[Server], signal: Signal) {
    run.begin_phase("restart");
    for server in servers {
        let restarted = async {
            server.restart(signal, &run.options).await?;
            await_ready(&run.servers).await
        };
        run.check_in_phase("the server is ready again", restarted.await);
        programs::check_waiter(run).await;
        holders::end_phase(run).await;
    }
}

async fn clean_up(run: &Run, phase: &'static str) {
    run.begin_phase(phase);
    let (deleted, ()) = tokio::join!(timers::await_clean_up(run), programs::check_others(run));
    run.check("timers: unused names are deleted", deleted);
    programs::check_waiter(run).await;
    holders::end_phase(run).await;
}

/// A value may be high for a moment, so each curve gets time to fall.
async fn check_levels(run: &Run) {
    let mut quantities: Vec<Quantity> = run.curves.borrow().points.keys().copied().collect();
    // These must have been measured in each set-up.
    quantities.extend([Quantity::Memory, Quantity::Connections, Quantity::Size]);
    let check = async |quantity: Quantity| {
        let Some(tolerance) = quantity.tolerance(run.setup) else { return };
        let level =
            eventually(async || Ok(run.curves.borrow().check_level(quantity, tolerance)?));
        run.check(&format!("levels off: {}", quantity.title()), level.await);
    };
    futures::future::join_all(quantities.into_iter().map(check)).await;
}
