//! Runs the tests that change valid input at random, with more inputs than in the suite, and with other ones.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::Outcome;
use crate::step::{cargo, run_command};
use crate::tools::{self, LIBSECCOMP};

const INPUTS: &str = "100000";

/// Arguments: `[INPUTS]`, for each parser.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let inputs = match arguments {
        [] => INPUTS,
        [inputs] if inputs.parse::<u32>().is_ok() => inputs,
        _ => return Err("usage: cargo xtask fuzz [INPUTS]".to_owned()),
    };
    tools::provide(&[LIBSECCOMP])?;
    let seed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    // With the features of the suite, so that no dependency is built twice.
    let mut tests =
        cargo(root, &["test", "--locked", "--workspace", "--tests", "--quiet", "fuzzed_"]);
    tests.args(["--features", "all-tests"]);
    tests.env("TENURE_SEED", seed.to_string()).env("TENURE_INPUTS", inputs);
    run_command(tests)
}
