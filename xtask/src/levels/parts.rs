//! The jobs of each level, when they run, and what they test.

use std::path::Path;
use std::time::Duration;

use tenure_test_databases::NO_DATABASES;

use self::Stage::{Alone, Background, SideBySide};
use super::Level;
use crate::jobs::Job;
use crate::rust_tests::{self, TestProgram};
use crate::step::{cargo, cargo_with_clippy};
use crate::tools::{MICROMAMBA, Tool};
use crate::{
    clients, compatibility, conformance, dashboard, features, lint, newest, openstack, packages,
    python, redis_port, torture,
};

/// More than a plan runs, so that no two turns share a seed.
const SEEDS_PER_TURN: usize = 1_000_000;
/// The processor time for the new seeds of each plan of the simulation.
const PLAN_SECONDS: u32 = 4;
/// The tests of the rules that get new cases with each turn, how many, and from which level on. A new case of the
/// comparison can show a harmless difference that no change has caused.
const RULE_SEARCHES: [(&str, usize, Level); 2] =
    [("properties", 200, Level::Ci), ("both_backends::random", 1000, Level::All)];
const TIME_LIMIT_WITH_ALL: Duration = Duration::from_hours(3);

/// Costly Rust tests, by the beginning of their names. `ci` runs one in [`TURNS`] of them. Each driver passes its
/// conformance suite in every run.
const TAKING_TURNS: [&str; 10] = [
    "behavior::crowded_pools::",
    "behavior::everywhere::databases::",
    "cassandra::a_cluster_of_three",
    "cassandra::a_paused_server",
    "cassandra::acknowledged_writes",
    "cassandra::authentication",
    "databases::stress::",
    "pool::crashes::",
    "portable::",
    "vet::",
];
const TURNS: usize = 4;

pub(super) struct Part {
    pub(super) job: Job,
    pub(super) stage: Stage,
    /// See [`super::inputs::Inputs::of`].
    pub(super) sources: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// One job for each processor. They wait for much of their time.
    SideBySide,
    /// One at a time, after all other jobs have ended.
    Alone,
    /// Jobs that only compute. They use the processor time that the others leave.
    Background,
}

/// The commands that run before the build, and their sources.
const LINTERS: &[(&str, &str)] = &[
    ("tidy", "."),
    ("lint python", "packaging python testing"),
    ("lint rust", "crates testing deny.toml rustfmt.toml"),
    ("lint java", "clients/java"),
    ("lint go", "clients/go testing/linearizability"),
    ("lint typescript", "clients/typescript"),
    ("lint dashboard", dashboard::DIRECTORY),
];

/// The commands of `ci` and their sources, in their order. With `[--all]`, the full check passes that option.
#[rustfmt::skip]
const CI: &[(Stage, &str, &str)] = &[
    (SideBySide, "python [--all]", "tenure-cli python testing/harness"),
    (SideBySide, "clients java", "tenure-cli clients/java"),
    (SideBySide, "conformance go", "tenure-cli testing/conformance testing/harness clients/go"),
    (SideBySide, "dashboard", "tenure-cli crates/server/dashboard"),
    (SideBySide, "conformance typescript", "tenure-cli testing/conformance testing/harness clients/typescript"),
    (SideBySide, "clients go", "tenure-cli clients/go"),
    (SideBySide, "conformance python", "tenure-cli testing/conformance testing/harness python/src"),
    (SideBySide, "redis-port [--all]", "tenure-cli testing/redis-port testing/conformance/tests testing/harness testing/linearizability"),
    (SideBySide, "conformance rust", "tenure-cli testing/conformance testing/harness"),
    (SideBySide, "clients typescript", "tenure-cli clients/typescript"),
    (SideBySide, "conformance java", "tenure-cli testing/conformance testing/harness clients/java"),
    (SideBySide, "compatibility data", "tenure-cli testing/compatibility testing/harness"),
    // Late, because these wait for the builds in the background.
    (SideBySide, "compatibility drivers [--all]", "tenure-cli testing/compatibility testing/harness"),
    (SideBySide, "conformance command-line", "tenure-cli testing/conformance testing/harness"),
    (SideBySide, "compatibility python [--all]", "tenure-cli testing/compatibility testing/harness python"),
    (SideBySide, "compatibility java [--all]", "tenure-cli testing/compatibility clients/java"),
    (SideBySide, "compatibility typescript [--all]", "tenure-cli testing/compatibility clients/typescript"),
    (SideBySide, "compatibility go [--all]", "tenure-cli testing/compatibility clients/go"),
    (SideBySide, "compatibility rust [--all]", "tenure-cli testing/compatibility crates/tenure"),
    (SideBySide, "conformance suite [--all]", "tenure-cli testing/conformance testing/harness python/src docs/design/clients.md"),
    (SideBySide, "linearizability [--all]", "tenure-cli tenure-torture testing/linearizability clients/go/staticcheck"),
    (SideBySide, "features", "tenure-cli tenure-test-databases testing/features"),
    // A keep-alive that arrives late gets a write of its own, so the counts depend on the load.
    (Alone, "bench --costs --check", "tenure-cli tenure-versus"),
    // Holders must renew in time.
    (Alone, "database-faults [--all]", "tenure-cli tenure-torture testing/linearizability"),
    (Background, "compatibility build", "tenure-cli testing/compatibility"),
    (Background, "features build", "tenure-cli tenure-test-databases testing/features"),
];

/// The commands that the full check adds, and their sources.
const ALL: &[(&str, &str)] = &[
    ("compatibility rust-api --all", "tenure-cli"),
    ("compatibility programs --all", "tenure-cli testing/compatibility testing/harness"),
    ("compatibility faults --all", "tenure-cli tenure-torture testing/linearizability"),
    ("compatibility upgrade --all", "tenure-cli tenure-soak"),
    ("openstack", "tenure-cli testing/openstack testing/harness python"),
    ("newest", "tenure-cli tenure-test-databases"),
    ("packages", "."),
    ("soak --short --setup mariadb,redis,etcd", "tenure-cli tenure-soak"),
    ("soak --setup cluster --names 100000 --output target/soak-cluster", "tenure-cli tenure-soak"),
    (
        "soak --setup postgres --names 100000 --output target/soak-postgres",
        "tenure-cli tenure-soak",
    ),
];

/// What the commands of these parts would install. Two of them cannot do that at the same time.
pub(super) fn tools(parts: &[Part]) -> Vec<Tool> {
    let of_command = |part: &Part| match Vec::from_iter(part.job.name.split(' '))[..] {
        ["lint", "rust" | "python"] => vec![MICROMAMBA],
        ["lint", ..] => lint::TOOLS.to_vec(),
        ["python", ..] => python::TOOLS.to_vec(),
        ["clients", ..] | ["linearizability"] => clients::TOOLS.to_vec(),
        ["conformance", ..] => [conformance::TOOLS, clients::TOOLS].concat(),
        ["compatibility", ..] => [compatibility::TOOLS, clients::TOOLS].concat(),
        ["redis-port"] => redis_port::TOOLS.to_vec(),
        ["redis-port", ..] => [redis_port::TOOLS, redis_port::ALL_LIBRARIES_TOOLS].concat(),
        ["dashboard"] => dashboard::TOOLS.to_vec(),
        ["features", ..] => features::TOOLS.to_vec(),
        ["linearizability", ..] => [clients::TOOLS, torture::NETWORK_TOOLS].concat(),
        ["database-faults", ..] => torture::DATABASE_TOOLS.to_vec(),
        ["openstack"] => openstack::TOOLS.to_vec(),
        ["newest"] => newest::TOOLS.to_vec(),
        ["packages"] => packages::TOOLS.to_vec(),
        _ => Vec::new(),
    };
    parts.iter().flat_map(of_command).collect()
}

pub(super) fn rust_tools(level: Level) -> Vec<Tool> {
    [rust_tests::MAIN_TOOLS, if level == Level::Test { &[] } else { rust_tests::TOOLS }].concat()
}

pub(super) fn linters() -> Vec<Part> {
    LINTERS.iter().map(|(name, sources)| part(SideBySide, Job::xtask(name), sources)).collect()
}

/// The parts that search with seeds which no other turn has.
pub(super) fn with_new_seeds(level: Level, programs: &[TestProgram], turn: usize) -> Vec<Part> {
    let (first, mut parts) = (turn * SEEDS_PER_TURN, Vec::new());
    for program in programs {
        let mut add = |mut job: Job| {
            job.name += " with new seeds";
            parts.push(Part { job, stage: Background, sources: program.sources() });
        };
        if program.is_simulation() && level != Level::Test {
            add(simulation(program, first, PLAN_SECONDS));
        } else if program.package == "tenure-core" && program.is_integration_test() {
            for (test, count, _) in rule_searches(level) {
                let mut job = Job { name: format!("tenure-core {test}"), ..program.job() };
                job.command.arg(test).env("TENURE_CASES", format!("{first}..{}", first + count));
                add(job);
            }
        }
    }
    parts
}

/// The parts that run the test programs, with fixed seeds.
pub(super) fn rust(
    level: Level,
    mut programs: Vec<TestProgram>,
    turn: usize,
) -> Result<Vec<Part>, String> {
    // Long jobs first, so that none of them runs alone at the end.
    programs.sort_by_key(|program| (!program.is_integration_test(), program.package.clone()));
    let mut parts = Vec::new();
    for program in programs {
        let part = |stage, job| Part { job, stage, sources: program.sources() };
        if program.is_simulation() {
            parts.push(part(Background, simulation(&program, 0, 0)));
            continue;
        }
        let (main, mut others): (Vec<_>, Vec<_>) =
            program.list()?.into_iter().partition(|test| program.is_main_test(test));
        if !main.is_empty() {
            let mut job = Job { name: format!("{} main tests", program.package), ..program.job() };
            job.command.arg("--exact").args(main).env(NO_DATABASES, "1");
            parts.push(part(SideBySide, job));
        }
        if !others.is_empty() && level != Level::Test {
            let (mut job, all) = (program.job(), others.len());
            if level == Level::Ci && program.is_integration_test() {
                take_turn(&mut others, turn);
            }
            // Such a pass does not count for the full check.
            job.name += if others.len() < all { " in turns" } else { "" };
            job.command.arg("--exact").args(others);
            parts.push(part(SideBySide, job));
        }
    }
    Ok(parts)
}

/// All other parts.
pub(super) fn others(root: &Path, level: Level) -> Vec<Part> {
    if level == Level::Test {
        return Vec::new();
    }
    let long = |job, sources| part(Alone, Job { time_limit: TIME_LIMIT_WITH_ALL, ..job }, sources);
    let mut parts = Vec::from_iter(CI.iter().map(|&(stage, command, sources)| {
        match command.strip_suffix(" [--all]") {
            Some(plain) if level == Level::All => {
                long(Job::xtask(&format!("{plain} --all")), sources)
            }
            plain => part(stage, Job::xtask(plain.unwrap_or(command)), sources),
        }
    }));
    parts.retain(|part| {
        let library = part.job.name.strip_prefix("compatibility ");
        !library.is_some_and(|library| compatibility::is_redundant(root, library))
    });
    let examples = cargo_with_clippy(root, &["test", "--locked", "--workspace", "--doc"]);
    let sources = "tenure-cli tenure-test-databases docs/program/library.md";
    parts.push(part(Background, Job::new("examples of rustdoc", examples), sources));
    if level == Level::All {
        let cargo =
            |name, words: &str| Job::new(name, cargo(root, &Vec::from_iter(words.split(' '))));
        let mut rustdoc = cargo("rustdoc", "doc --locked --workspace --no-deps --all-features");
        rustdoc.command.env("RUSTDOCFLAGS", "-Dwarnings");
        let small = cargo("small program", "check --locked --no-default-features");
        let seeds = cargo("all seeds", "test --locked --profile simulation -p tenure-sim --tests");
        parts.extend([
            long(rustdoc, "."),
            long(small, "tenure-cli"),
            long(seeds, "tenure-sim testing/sim/tests"),
        ]);
        parts.extend(ALL.iter().map(|(command, sources)| long(Job::xtask(command), sources)));
    }
    parts
}

fn part(stage: Stage, job: Job, sources: &str) -> Part {
    Part { job, stage, sources: sources.to_owned() }
}

fn rule_searches(level: Level) -> impl Iterator<Item = (&'static str, usize, Level)> {
    RULE_SEARCHES.into_iter().filter(move |&(_, _, lowest)| lowest <= level)
}

/// Each plan runs for `seconds`, but at least one seed, and until its frequent events have happened.
fn simulation(program: &TestProgram, first_seed: usize, seconds: u32) -> Job {
    let mut job = Job { name: "simulation".to_owned(), ..program.job() };
    // The tests that end so look for injected bugs, which takes all seeds.
    job.command.args(["--skip", "_found", "--show-output"]);
    job.command.env("TENURE_SIM_SECONDS", seconds.to_string());
    job.command.env("TENURE_SIM_FIRST_SEED", first_seed.to_string());
    job
}

fn take_turn(tests: &mut Vec<String>, turn: usize) {
    let mut places = (turn..).map(|place| place % TURNS);
    let takes_turns = |test: &str| TAKING_TURNS.iter().any(|name| test.starts_with(name));
    tests.retain(|test| !takes_turns(test) || places.next() == Some(0));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::levels::inputs::Inputs;
    use crate::root;
    use crate::tidy::Tree;

    #[test]
    fn each_costly_test_gets_its_turn() {
        let chosen = [7, 8, 9, 10].map(|turn| {
            let mut tests = ["vet::a", "always", "vet::b"].map(str::to_owned).to_vec();
            take_turn(&mut tests, turn);
            tests.join(" ")
        });
        assert_eq!(chosen, ["always vet::b", "vet::a always", "always", "always"]);
    }

    #[test]
    fn backends_are_compared_on_new_cases_only_in_the_full_check() {
        let tests = |level| Vec::from_iter(rule_searches(level).map(|(test, ..)| test));
        assert_eq!(tests(Level::Ci), ["properties"]);
        assert_eq!(tests(Level::All), ["properties", "both_backends::random"]);
    }

    #[test]
    fn scheduled_workflow_names_each_job_that_the_full_check_adds() {
        let workflow = include_str!("../../../.github/workflows/scheduled.yml");
        let lists = workflow.lines().filter_map(|line| line.trim().strip_prefix("- ci --all "));
        let names = Vec::from_iter(lists.flat_map(|list| list.split(' ')));
        let usual = others(&root(), Level::Ci);
        for Part { job, .. } in others(&root(), Level::All) {
            let is_usual = usual.iter().any(|part| part.job.name == job.name);
            assert!(is_usual || names.iter().any(|name| job.name.contains(name)), "{}", job.name);
        }
    }

    #[test]
    fn change_touches_the_jobs_that_read_it() {
        let tree = Tree::read_without_packages(&root()).unwrap();
        let parts = Vec::from_iter(linters().into_iter().chain(others(&root(), Level::All)));
        for source in parts.iter().flat_map(|part| part.sources.split(' ')) {
            let is_crate = tree.crates.iter().any(|it| it.name == source);
            assert!(is_crate || root().join(source).exists(), "{source}");
        }
        let inputs = |job| {
            Inputs::of(
                &tree,
                &parts.iter().find(|it| it.job.name.starts_with(job)).unwrap().sources,
            )
        };
        let [soak, go, tidy] = ["soak", "clients go", "tidy"].map(inputs);
        let store = Inputs::of(&tree, "crates/store");
        assert!(
            tree.pages().all(|page| !soak.contains(&page.path) || page.path.contains("/lease/"))
        );
        for (path, expected) in [
            ("Cargo.lock", [true, true, true]),
            ("crates/log/src/new.rs", [true, true, false]),
            ("crates/store/tests/drivers/main.rs", [false, false, true]),
            ("testing/databases/src/lib.rs", [true, false, true]),
            ("docs/moved/go.md", [false, true, false]),
            ("docs/design/clients.md", [false, false, false]),
            ("clients/java/pom.xml", [false, false, false]),
        ] {
            assert_eq!([&soak, &go, &store].map(|it| it.contains(path)), expected, "{path}");
            assert!(tidy.contains(path));
        }
    }
}
