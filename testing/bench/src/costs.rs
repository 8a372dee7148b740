//! Measures what locks cost a database, by its own counters and through real servers.
//!
//! Each group of `loads` gets a new `database` and a `meter`, which collects `figures`. `ceilings` has those that CI checks.

mod ceilings;
mod database;
mod figures;
mod loads;
mod meter;
mod options;
mod plain_lock;
mod requests;

use std::error::Error;
use std::time::Instant;

use tenure_bench::{BenchError, on_own_thread};

use crate::page::{self, Section};
use crate::setting;
use figures::Figure;
use meter::Meter;
pub use options::Options;
use options::{COMMAND, Group, Kind};

/// Measures and prints the figures.
///
/// # Errors
/// If a server fails, a page cannot be written, or a figure is above its ceiling.
pub fn run(options: &Options) -> Result<(), Box<dyn Error>> {
    let setting =
        setting::describe(COMMAND, &options.program, &setting::DATABASES, options.rounds.into());
    let mut figures = Vec::new();
    let outcome = measure_all(options, &mut figures);
    println!("{}", figures::as_text(&figures));
    outcome?;
    if options.write {
        write_page(&figures, &setting)?;
    }
    if options.check {
        ceilings::check(&figures, &options.databases)?;
        println!("\nNo figure is above its ceiling.");
    }
    Ok(())
}

/// After an error, `figures` has those that were measured before it.
fn measure_all(options: &Options, figures: &mut Vec<Figure>) -> Result<(), String> {
    let began = Instant::now();
    let groups = if options.check { ceilings::GROUPS } else { &options.groups };
    // A check ignores speed, so its measurements may compete for the processors.
    let at_once = if options.check { options.databases.len() } else { 1 };
    for (step, &group) in (1..).zip(groups) {
        let measure = |kind: Kind| {
            let seconds = began.elapsed().as_secs();
            eprintln!("{seconds:>4} s  {step} of {}: {group}, {kind}", groups.len());
            let measured = on_own_thread(async || {
                let meter = Meter::start(options, group, kind).await?;
                loads::run(group, &meter).await?;
                Ok(meter.into_figures())
            });
            measured.map_err(|error| format!("{group}, {kind}: {error}"))
        };
        let kinds: Vec<_> = options.databases.iter().filter(|it| group.applies_to(**it)).collect();
        for kinds in kinds.chunks(at_once) {
            std::thread::scope(|scope| {
                let threads = Vec::from_iter(kinds.iter().map(|it| scope.spawn(|| measure(**it))));
                threads.into_iter().try_for_each(|thread| {
                    thread
                        .join()
                        .expect("a measurement does not panic")
                        .map(|it| figures.extend(it))
                })
            })?;
        }
    }
    Ok(())
}

fn write_page(figures: &[Figure], setting: &str) -> Result<(), BenchError> {
    let basic = [Group::Cycle, Group::Sessions, Group::Names, Group::Transaction];
    let shown = Vec::from_iter(figures.iter().filter(|it| basic.contains(&it.group)).cloned());
    let text = format!("{}\n\n{setting}", figures::as_markdown(&shown));
    page::fill(&Section { place: page::COSTS, text })
}
