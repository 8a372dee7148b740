//! Runs the tests that change valid input at random, with more inputs than in the suite, and with other ones.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::step::run_command;
use crate::{Outcome, rust_tests};

const INPUTS: &str = "100000";

/// Arguments: `[INPUTS]`, for each parser.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let inputs = match arguments {
        [] => INPUTS,
        [inputs] if inputs.parse::<u32>().is_ok() => inputs,
        _ => return Err("usage: cargo xtask fuzz [INPUTS]".to_owned()),
    };
    let seed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    rust_tests::build(root)?.iter().try_for_each(|program| {
        let mut tests = program.job().command;
        tests.args(["--quiet", "fuzzed_"]);
        tests.env("TENURE_SEED", seed.to_string()).env("TENURE_INPUTS", inputs);
        run_command(tests)
    })
}
