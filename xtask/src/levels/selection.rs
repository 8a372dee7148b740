//! Which level runs a Rust test.

use super::Level;
use crate::rust_tests::SIMULATION;

/// Databases, as they appear in the names of the library's tests.
const DATABASES: [&str; 7] =
    ["etcd", "nats", "postgres", "ramcloud", "redis", "rethinkdb", "sqlite"];

/// The modules of `crates/cli/tests` that run `tenure lock` from end to end.
const LOCK_COMMAND: [&str; 3] = ["contention::", "shell::", "stopping::"];

/// Whether a level runs this test. `test` and `ci` share only the simulation, of which `ci` runs more seeds.
pub(super) fn includes(level: Level, package: &str, test: &str) -> bool {
    match level {
        Level::All => true,
        // The tests that end so try the simulation itself, with injected bugs.
        _ if package == SIMULATION => !test.ends_with("_found"),
        Level::Test => is_quick(package, test),
        Level::Ci => !is_quick(package, test),
    }
}

/// Whether a test belongs to `cargo xtask test`. It may start `tenure` and the programs that every Linux has.
fn is_quick(package: &str, test: &str) -> bool {
    match package {
        "tenure-api" | "tenure-core" | "tenure-log" | "tenure-redis-port" | "tenure-runtime"
        | "tenure-server" | "tenure-service" => true,
        "tenure-database" => !test.starts_with("faults::"),
        "tenure" => {
            !test.contains("::databases::")
                && !test.split([':', '_']).any(|word| DATABASES.contains(&word))
        }
        // It needs Perl.
        "tenure-cli" if test.ends_with("container_reaps_orphans") => false,
        "tenure-cli" => LOCK_COMMAND.iter().any(|module| test.starts_with(module)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::Level::{All, Ci, Test};
    use super::*;

    fn levels(package: &str, test: &str) -> Vec<Level> {
        [Test, Ci, All].into_iter().filter(|level| includes(*level, package, test)).collect()
    }

    #[test]
    fn tests_on_databases_are_left_to_ci() {
        assert_eq!(levels("tenure", "behavior::everywhere::server::a_lock"), [Test, All]);
        assert_eq!(levels("tenure", "behavior::everywhere::etcd::a_lock"), [Ci, All]);
        assert_eq!(levels("tenure", "gaps::a_copy_follows_any_server_over_redis"), [Ci, All]);
        assert_eq!(levels("tenure-database", "faults::outage::etcd::start"), [Ci, All]);
    }

    #[test]
    fn tests_of_a_new_package_run_in_ci() {
        assert_eq!(levels("tenure-new", "it_works"), [Ci, All]);
    }

    #[test]
    fn injected_bugs_need_all_seeds() {
        assert_eq!(levels(SIMULATION, "seeds::locks_survive_faults"), [Test, Ci, All]);
        assert_eq!(levels(SIMULATION, "injected_bug::injected_bugs_in_locks_are_found"), [All]);
    }
}
