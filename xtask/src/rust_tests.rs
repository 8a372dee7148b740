//! Builds the Rust tests, and makes jobs of them.
//!
//! There are two builds. All commands share the full one, because each selection of packages has other features, and cargo
//! would compile most dependencies again for it. The quick one is for `cargo xtask test` and the demo.

use std::io::{BufRead, BufReader};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::available_parallelism;

use serde_json::Value;

use crate::jobs::{IS_BUILT, Job};
use crate::step::{cargo, cargo_with_clippy, command_line, read_output};
use crate::tools::{self, LIBSECCOMP, OPENSSL, Tool, toolchain};
use crate::{Outcome, lint};

/// What the main tests need. These are only named if they are missing, so that nothing asks for root.
pub(crate) const MAIN_TOOLS: &[Tool] = &[
    toolchain(&["bash", "--version"], (4, 0), "bash 4 or newer"),
    toolchain(&["setpriv", "--version"], (2, 33), "setpriv of util-linux 2.33 or newer"),
    toolchain(&["setsid", "--version"], (2, 0), "setsid of util-linux"),
    toolchain(&["env", "--default-signal", "--version"], (0, 0), "env of coreutils 8.31 or newer"),
];

/// What the other tests need, besides the program.
pub(crate) const TOOLS: &[Tool] = &[
    Tool::Database("cassandra"),
    Tool::Database("etcd"),
    Tool::Database("mysql"),
    Tool::Database("nats"),
    Tool::Database("postgres"),
    Tool::Database("redis"),
    Tool::Database("zookeeper"),
    Tool::Library("libfaketime"),
    Tool::Program("curl", "curl"),
    Tool::Program("etcdctl", "etcd-client"),
    Tool::Program("jq", "jq"),
    Tool::Program("pgbouncer", "pgbouncer"),
    Tool::Program("sqlite3", "sqlite3"),
    LIBSECCOMP,
    OPENSSL,
];

const SIMULATION: &str = "tenure-sim";

/// `cargo xtask test` builds the integration tests of these packages, without their default features.
pub(crate) const QUICK_PACKAGES: [&str; 7] = [
    "tenure",
    "tenure-api",
    "tenure-cli",
    "tenure-core",
    "tenure-log",
    "tenure-server",
    SIMULATION,
];

/// Tests that are left to `ci`. One needs more than the 4,096 open files that some systems allow. The others repeat the
/// tests of the routes over each transport, and those of the rules with the database backend.
const LEFT_TO_CI: [&str; 3] =
    ["::ten_thousand_idle_connections", "routes::transports::", "both_backends::"];

/// How many tests of a program run at once, for each processor. Most wait for much of their time.
const TESTS_PER_PROCESSOR: usize = 2;

/// A program that cargo has built from tests.
#[derive(Default)]
pub(crate) struct TestProgram {
    pub(crate) package: String,
    /// Its source, such as `src/lib.rs`.
    pub(crate) source: String,
    pub(crate) path: PathBuf,
    /// The directory of the package, which tests expect as their working directory.
    pub(crate) directory: PathBuf,
}

/// Builds all tests, programs and examples.
///
/// # Errors
/// Also if the compiler or clippy has a warning.
pub(crate) fn build(root: &Path) -> Result<Vec<TestProgram>, String> {
    let messages = build_workspace(root)?;
    if messages.iter().any(|message| message["message"]["level"] == "warning") {
        return Err("The warnings above are errors in this project.".to_owned());
    }
    test_programs(&messages)
}

/// Builds only the integration tests of [`QUICK_PACKAGES`], and a program `tenure` without databases and Redis port.
pub(crate) fn build_quickly(root: &Path) -> Result<Vec<TestProgram>, String> {
    test_programs(&run_build(quick_build(root, &["--test=all"]))?)
}

/// The command that builds these targets of [`QUICK_PACKAGES`].
pub(crate) fn quick_build(root: &Path, targets: &[&str]) -> Command {
    let mut build = cargo(root, &["build", "--locked", "--profile=test", "--no-default-features"]);
    build.args(QUICK_PACKAGES.iter().flat_map(|package| ["--package", package])).args(targets);
    build
}

/// Prints the warnings and errors of a build, and returns all messages of cargo. These repeat the warnings of crates that
/// were already built.
pub(crate) fn run_build(mut build: Command) -> Result<Vec<Value>, String> {
    build.arg("--message-format=json").stdout(Stdio::piped());
    let mut cargo = build.spawn().map_err(|error| error.to_string())?;
    let lines = BufReader::new(cargo.stdout.take().expect("it is piped")).lines();
    let messages = lines
        .map_while(Result::ok)
        .filter_map(|line| serde_json::from_str::<Value>(&line).ok())
        .inspect(|message| eprint!("{}", message["message"]["rendered"].as_str().unwrap_or("")))
        .collect();
    let is_built = cargo.wait().is_ok_and(|status| status.success());
    if is_built { Ok(messages) } else { Err(command_line(&build)) }
}

/// Builds `target/debug/tenure` for tests in other languages, unless the caller has.
pub(crate) fn build_program(root: &Path) -> Outcome {
    if std::env::var_os(IS_BUILT).is_some() { Ok(()) } else { build_workspace(root).map(drop) }
}

pub(crate) fn processors() -> usize {
    available_parallelism().map_or(1, NonZero::get)
}

/// The paths that the tests in a folder of a crate read, separated by spaces. The folder is `src` or `tests`.
pub(crate) fn sources(directory: &str, folder: &str) -> String {
    let more = match (directory, folder) {
        ("crates/cli", "tests") => {
            " docs/learn docs/operate docs/program docs/reference docs/use packaging/tenure.toml"
        }
        ("crates/database", "tests") => " docs/design/time-budget.md",
        ("crates/store", "src") => " docs/design/store.md",
        ("xtask", _) => " .github",
        _ => "",
    };
    format!("{directory}{more}")
}

fn build_workspace(root: &Path) -> Result<Vec<Value>, String> {
    tools::provide(&[LIBSECCOMP])?;
    lint::install_components(root)?;
    let mut build =
        cargo_with_clippy(root, &["build", "--locked", "--profile=test", "--workspace"]);
    build.args(["--features=all-tests", "--bins", "--examples", "--tests"]);
    run_build(build)
}

fn test_programs(messages: &[Value]) -> Result<Vec<TestProgram>, String> {
    let programs = Vec::from_iter(messages.iter().filter_map(parse_message));
    if programs.is_empty() { Err("cargo built no tests".to_owned()) } else { Ok(programs) }
}

/// Returns `None` if the message does not announce a test program.
fn parse_message(message: &Value) -> Option<TestProgram> {
    if message["profile"]["test"] != true {
        return None;
    }
    let directory = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
    let path = PathBuf::from(message["executable"].as_str()?);
    let source = Path::new(message["target"]["src_path"].as_str()?).strip_prefix(&directory);
    let source = source.ok()?.to_str()?.to_owned();
    let package = message["package_id"].as_str()?;
    // `path+file:///…/testing/sim#tenure-sim@0.1.0`, or `…/crates/tenure#0.1.0` if directory and package have one name.
    let named = package.rsplit('#').next()?.split_once('@').map(|(name, _)| name);
    let package = named.or_else(|| directory.file_name()?.to_str())?.to_owned();
    Some(TestProgram { package, source, path, directory })
}

impl TestProgram {
    pub(crate) fn is_simulation(&self) -> bool {
        self.package == SIMULATION && self.is_integration_test()
    }

    /// Whether a test belongs to `cargo xtask test`. Only the full build has the modules `databases`.
    pub(crate) fn is_main_test(&self, test: &str) -> bool {
        QUICK_PACKAGES.contains(&self.package.as_str())
            && self.is_integration_test()
            && !test.split("::").any(|module| module == "databases")
            && !LEFT_TO_CI.iter().any(|name| test.contains(name))
            && (self.package != "tenure-cli" || test.starts_with("lock::"))
    }

    /// The directories that its tests read, separated by spaces.
    pub(crate) fn sources(&self) -> String {
        let own = self.directory.strip_prefix(crate::root()).expect("it is in the workspace");
        sources(&own.to_string_lossy(), if self.is_integration_test() { "tests" } else { "src" })
    }

    /// Whether it has the tests of the directory `tests`, which take longer than unit tests.
    pub(crate) fn is_integration_test(&self) -> bool {
        self.source.starts_with("tests")
    }

    /// The names of its tests.
    pub(crate) fn list(&self) -> Result<Vec<String>, String> {
        let mut list = Command::new(&self.path);
        list.args(["--list", "--format=terse"]);
        let text = read_output(list)?;
        Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }

    /// A job that runs all its tests, unless the caller adds arguments.
    pub(crate) fn job(&self) -> Job {
        let threads = processors() * TESTS_PER_PROCESSOR;
        let mut command = Command::new(&self.path);
        command.current_dir(&self.directory).env("CARGO_MANIFEST_DIR", &self.directory);
        command.env("RUST_TEST_THREADS", threads.to_string());
        Job::new(&format!("{} {}", self.package, self.source), command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn main_tests_are_those_of_the_quick_build() {
        for (package, source, test, is_main) in [
            ("tenure", "tests", "behavior::server::no_databases", true),
            ("tenure", "tests", "behavior::databases::etcd::a_lock", false),
            ("tenure-cli", "tests", "lock::shell::it_works", true),
            ("tenure-cli", "tests", "rowlock::it_works", false),
            ("tenure-new", "tests", "it_works", false),
            ("tenure-log", "src/lib.rs", "tests::it_works", false),
        ] {
            let (package, source) = (package.to_owned(), source.to_owned());
            let program = TestProgram { package, source, ..TestProgram::default() };
            assert_eq!(program.is_main_test(test), is_main, "{test}");
        }
    }

    #[test]
    fn only_test_programs_are_found() {
        let parse = |text: String| parse_message(&text.parse().unwrap());
        let message = |test: bool| {
            format!(
                r#"{{"reason":"compiler-artifact","package_id":"path+file:///w/testing/sim#tenure-sim@0.1.0",
                "manifest_path":"/w/testing/sim/Cargo.toml","target":{{"src_path":"/w/testing/sim/src/lib.rs"}},
                "profile":{{"test":{test}}},"executable":"/t/all-1"}}"#
            )
        };
        assert_eq!(parse(message(true)).unwrap().job().name, "tenure-sim src/lib.rs");
        let unnamed = message(true)
            .replace("testing/sim#tenure-sim@", "crates/tenure#")
            .replace("/sim/", "/tenure/");
        assert_eq!(parse(unnamed).unwrap().package, "tenure");
        assert!(parse(message(false)).is_none());
    }
}
