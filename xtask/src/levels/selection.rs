//! Which level runs a Rust test.

use super::Level;
use crate::rust_tests::{QUICK_PACKAGES, TestProgram};

/// Whether a level runs this test. `test` and `ci` share only the simulation, of which `ci` also runs other seeds.
pub(super) fn includes(level: Level, program: &TestProgram, test: &str) -> bool {
    match level {
        Level::All => true,
        // The tests that end so try the simulation itself, with injected bugs.
        _ if program.is_simulation() && test.ends_with("_found") => false,
        Level::Test => is_quick(program, test),
        Level::Ci => program.is_simulation() || !is_quick(program, test),
    }
}

/// Whether a test belongs to `cargo xtask test`. Only the full build has the modules `databases`.
fn is_quick(program: &TestProgram, test: &str) -> bool {
    QUICK_PACKAGES.contains(&program.package.as_str())
        && program.is_integration_test()
        && !test.split("::").any(|module| module == "databases")
        && (program.package != "tenure-cli" || test.starts_with("lock::"))
}

#[cfg(test)]
mod tests {
    use super::Level::{All, Ci, Test};
    use super::*;
    use crate::rust_tests::SIMULATION;

    const INTEGRATION: &str = "tests/all/main.rs";

    fn levels(package: &str, source: &str, test: &str) -> Vec<Level> {
        let (package, source) = (package.to_owned(), source.to_owned());
        let program = TestProgram { package, source, ..TestProgram::default() };
        [Test, Ci, All].into_iter().filter(|level| includes(*level, &program, test)).collect()
    }

    #[test]
    fn tests_on_databases_are_left_to_ci() {
        assert_eq!(levels("tenure", INTEGRATION, "behavior::server::no_databases"), [Test, All]);
        assert_eq!(levels("tenure", INTEGRATION, "behavior::databases::etcd::a_lock"), [Ci, All]);
        assert_eq!(levels("tenure-server", INTEGRATION, "databases::a_lock"), [Ci, All]);
    }

    #[test]
    fn other_commands_than_lock_are_left_to_ci() {
        assert_eq!(levels("tenure-cli", INTEGRATION, "lock::shell::it_works"), [Test, All]);
        assert_eq!(levels("tenure-cli", INTEGRATION, "rowlock::it_works"), [Ci, All]);
    }

    #[test]
    fn tests_that_the_quick_build_lacks_run_in_ci() {
        assert_eq!(levels("tenure-new", INTEGRATION, "it_works"), [Ci, All]);
        assert_eq!(levels("tenure-log", "src/lib.rs", "tests::it_works"), [Ci, All]);
    }

    #[test]
    fn injected_bugs_need_all_seeds() {
        assert_eq!(levels(SIMULATION, INTEGRATION, "seeds::locks_survive"), [Test, Ci, All]);
        assert_eq!(levels(SIMULATION, INTEGRATION, "injected_bug::bugs_are_found"), [All]);
    }
}
