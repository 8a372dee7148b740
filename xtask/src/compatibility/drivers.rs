//! Runs the baseline's conformance suite with its own clients on the present server.

use std::path::PathBuf;

use super::baseline::{Baseline, read, with_other_version, write};
use super::{Extent, install_suite, rust_workspace};
use crate::conformance::CLIENTS;
use crate::step::read_output;
use crate::{Outcome, clients, turn};

/// Runs each scenario with one of the clients. With [`Extent::All`], each with all, and those of the command line.
pub(super) fn test(baseline: &Baseline, extent: Extent) -> Outcome {
    let suite = install_suite(baseline)?;
    suite.check_types()?;
    let tests = build(baseline)?.join("testing/conformance/tests");
    let mut pytest = suite.module(&["pytest", "-m", "not self_test"]);
    pytest.env("TENURE_RUST_DRIVER", rust_workspace::build_driver(baseline)?).current_dir(&tests);
    if extent == Extent::Quick {
        let mut list = suite.module(&["pytest", "--collect-only", "--quiet", "--numprocesses=0"]);
        list.args(["--client", CLIENTS[0], "--rootdir=.", "test_clients.py"]).current_dir(&tests);
        pytest.args(take_turns(&read_output(list)?, turn::current(&baseline.repository)?)?);
    }
    crate::pytest::run_tests(pytest)
}

/// Builds the drivers but Rust's, once. Returns the source in which they are.
pub(super) fn build(baseline: &Baseline) -> Result<PathBuf, String> {
    let source = extract(baseline)?;
    baseline.make_once("built-drivers", "", |done| {
        CLIENTS.iter().try_for_each(|client| clients::build_driver(&source, client))?;
        write(done, "")
    })?;
    Ok(source)
}

/// The source of the drivers and their libraries.
pub(super) fn extract(baseline: &Baseline) -> Result<PathBuf, String> {
    baseline.make_once("drivers", "", |_| {
        let manifest = baseline.extract("drivers")?.join("Cargo.toml");
        write(&manifest, &with_other_version(&read(&manifest)?))
    })
}

/// Gives the tests of the first client, as pytest lists them, to the clients in turn.
fn take_turns(listed: &str, turn: usize) -> Result<Vec<String>, String> {
    let first = format!("[{}-", CLIENTS[0]);
    let tests = listed
        .lines()
        .filter(|line| line.contains(&first))
        .zip(CLIENTS.iter().cycle().skip(turn % CLIENTS.len()));
    let tests: Vec<String> =
        tests.map(|(test, client)| test.replace(&first, &format!("[{client}-"))).collect();
    if tests.is_empty() { Err(format!("pytest lists no scenario:\n{listed}")) } else { Ok(tests) }
}

#[cfg(test)]
mod tests {
    use super::take_turns;

    #[test]
    fn each_scenario_gets_the_next_client() {
        let listed = "t.py::test[python-a]\nt.py::test[python-b]\n\n2 tests collected";
        assert_eq!(take_turns(listed, 9).unwrap(), ["t.py::test[java-a]", "t.py::test[python-b]"]);
        assert!(take_turns("no tests collected", 0).is_err());
    }
}
