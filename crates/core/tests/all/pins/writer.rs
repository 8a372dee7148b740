//! Makes the pins of the latest format from random commands and the results of today's rules.

use tenure_core::{Batch, FormatVersion};

use super::{Run, Step, digest};
use crate::backend::{Backend, Operation, Storage, within};
use crate::commands::{Focus, Generator, Plan};

const LATEST: FormatVersion = FormatVersion::LATEST;

/// The name of each pin, and its runs.
pub(super) fn pins() -> [(String, Vec<Run>); 2] {
    let of_format = runs(|plan, _| with_results(plan, steps(plan, &[LATEST], 150, 0), LATEST));
    let rising = runs(|plan, all| with_results(plan, steps(plan, all, 20, 1), all[0]));
    [("format", of_format), ("rising-to", rising)]
        .map(|(kind, runs)| (format!("{kind}-{LATEST}"), runs))
}

/// A run for each storage and focus, given all formats of the storage.
fn runs(make: impl Fn(Plan, &[FormatVersion]) -> Run) -> Vec<Run> {
    let runs = [Storage::Log, Storage::Record].into_iter().flat_map(|storage| {
        Focus::ALL.map(|focus| make(Plan::new(storage, focus), &storage.formats()))
    });
    runs.collect()
}

/// This many batches for each of the formats.
fn steps(plan: Plan, formats: &[FormatVersion], batches: u64, series: u64) -> Vec<Step> {
    let mut backend = Backend::new(plan.storage, formats[0]);
    let (mut generator, mut steps) = (Generator::new(plan), Vec::new());
    for (format, number) in formats.iter().flat_map(|it| (0..batches).map(move |n| (*it, n))) {
        let run = [series, format.get(), plan.storage as u64, plan.focus as u64];
        let seed = (run.iter().fold(0, |seed, part| seed << 8 | part) << 16) + number;
        let (mut batch, mut operations) = generator.draw(&backend.machine, seed);
        batch.commands = batch.commands.iter().map(|it| within(format, it)).collect();
        if number == 0 && format != formats[0] {
            operations.insert(0, Operation::RaiseFormat(format));
        }
        generator.learn(&backend.apply(&batch, &operations));
        let batch = postcard::to_stdvec(&batch).expect("it is plain data");
        steps.push(Step { batch, operations });
    }
    steps
}

fn with_results(plan: Plan, steps: Vec<Step>, format: FormatVersion) -> Run {
    let mut backend = Backend::new(plan.storage, format);
    let digests = steps.iter().map(|step| {
        let batch: Batch = postcard::from_bytes(&step.batch).expect("it was just encoded");
        let applied = backend.apply(&batch, &step.operations);
        digest(&batch, &applied, &backend)
    });
    let results = vec![(format, digests.collect())];
    Run { storage: plan.storage, steps, results }
}
