//! The jobs of each level, when they run, and what they test.

use std::path::Path;
use std::time::Duration;

use tenure_test_databases::NO_DATABASES;

use self::Stage::{Alone, Background, SideBySide};
use super::Level;
use crate::jobs::Job;
use crate::rust_tests::{self, TestProgram};
use crate::tools::Tool;
use crate::{
    clients, compatibility, conformance, dashboard, features, newest, openstack, packages, python,
    redis_port, torture,
};

/// More than a plan runs, so that no two turns share a seed.
const SEEDS_PER_TURN: usize = 1_000_000;
/// The processor time for the new seeds of each plan of the simulation.
const PLAN_SECONDS: u32 = 4;
/// The tests of the rules that get new cases with each turn, how many, and from which level on. A new case of the
/// comparison can show a harmless difference that no change has caused.
const RULE_SEARCHES: [(&str, usize, Level); 2] =
    [("properties", 200, Level::Test), ("both_backends::random", 1000, Level::All)];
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
    /// Jobs that wait for much of their time.
    SideBySide,
    /// Afterwards, one at a time. Each runs many tests at once, and needs all processors to keep their time limits.
    Alone,
    /// Jobs that only compute. They use the processor time that the others leave.
    Background,
}

/// The commands of `ci` and their sources, in their order. With `[--all]`, the full check passes that option.
#[rustfmt::skip]
const CI: &[(Stage, &str, &str)] = &[
    (SideBySide, "python [--all]", "tenure-cli python testing/harness"),
    (SideBySide, "dashboard", "tenure-cli crates/server/dashboard"),
    (SideBySide, "tidy", "."),
    (SideBySide, "linearizability [--all]", "tenure-cli tenure-torture testing/linearizability clients/go/staticcheck"),
    (SideBySide, "compatibility typescript [--all]", "tenure-cli testing/compatibility clients/typescript"),
    (SideBySide, "compatibility java [--all]", "tenure-cli testing/compatibility clients/java"),
    // A keep-alive that arrives late gets a write of its own, so the counts depend on the load.
    (Alone, "bench --costs --check", "tenure-cli tenure-versus"),
    (Alone, "compatibility go [--all]", "tenure-cli testing/compatibility clients/go"),
    (Alone, "clients go", "tenure-cli clients/go"),
    (Alone, "clients typescript", "tenure-cli clients/typescript"),
    (Alone, "clients java", "tenure-cli clients/java"),
    (Alone, "conformance [--all]", "tenure-cli testing/conformance testing/harness clients python/src"),
    (Alone, "redis-port [--all]", "tenure-cli testing/redis-port testing/conformance/tests testing/harness testing/linearizability"),
    (Alone, "compatibility python [--all]", "tenure-cli testing/compatibility testing/harness python"),
    // Last, because cargo waits for `lint`.
    (Alone, "compatibility drivers [--all]", "tenure-cli testing/compatibility"),
    (Alone, "compatibility rust [--all]", "tenure-cli testing/compatibility tenure-stand-ins tenure-test-databases"),
    (Alone, "features", "tenure-cli tenure-test-databases testing/features"),
    (Background, "compatibility build", "tenure-cli testing/compatibility"),
    (Background, "features build", "tenure-cli tenure-test-databases testing/features"),
    (Background, "lint", "."),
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

pub(super) fn tools(level: Level) -> Vec<Tool> {
    let ci = [
        rust_tests::MAIN_TOOLS,
        rust_tests::TOOLS,
        python::TOOLS,
        clients::TOOLS,
        conformance::TOOLS,
        redis_port::TOOLS,
        dashboard::TOOLS,
        compatibility::TOOLS,
        features::TOOLS,
    ];
    let more = [
        redis_port::ALL_LIBRARIES_TOOLS,
        openstack::TOOLS,
        newest::TOOLS,
        packages::TOOLS,
        torture::NETWORK_TOOLS,
    ];
    match level {
        Level::Test => rust_tests::MAIN_TOOLS.to_vec(),
        Level::Ci => ci.concat(),
        Level::All => [ci.concat(), more.concat()].concat(),
    }
}

/// The parts that search with seeds which no other turn has.
pub(super) fn with_new_seeds(level: Level, programs: &[TestProgram], turn: usize) -> Vec<Part> {
    let (first, mut parts) = (turn * SEEDS_PER_TURN, Vec::new());
    for program in programs {
        let mut add = |mut job: Job| {
            job.name += " with new seeds";
            parts.push(Part { job, stage: Background, sources: program.sources() });
        };
        if program.is_simulation() {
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
    let part = |stage, job, sources: &str| Part { job, stage, sources: sources.to_owned() };
    let long = |job, sources| part(Alone, Job { time_limit: TIME_LIMIT_WITH_ALL, ..job }, sources);
    let mut parts = Vec::from_iter(CI.iter().map(|&(stage, command, sources)| {
        match command.strip_suffix(" [--all]") {
            Some(plain) if level == Level::All => {
                long(Job::xtask(&format!("{plain} --all")), sources)
            }
            plain => part(stage, Job::xtask(plain.unwrap_or(command)), sources),
        }
    }));
    let cargo = |name, arguments| Job::cargo(root, name, arguments);
    let examples = cargo("examples of rustdoc", "test --locked --workspace --doc");
    parts.push(part(
        Background,
        examples,
        "tenure-cli tenure-test-databases docs/program/library.md",
    ));
    if level == Level::All {
        // With the same features as clippy, whose metadata of the dependencies is reused.
        let mut rustdoc = cargo("rustdoc", "doc --locked --workspace --no-deps --all-features");
        rustdoc.command.env("RUSTDOCFLAGS", "-Dwarnings");
        let demo = cargo("program of the demo", "check --locked --no-default-features");
        let seeds = cargo("all seeds", "test --locked --profile simulation -p tenure-sim --tests");
        parts.extend([
            long(rustdoc, "."),
            long(demo, "tenure-cli"),
            long(seeds, "tenure-sim testing/sim/tests"),
        ]);
        parts.extend(ALL.iter().map(|(command, sources)| long(Job::xtask(command), sources)));
    }
    parts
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
        assert_eq!([Level::Test, Level::Ci].map(tests), [["properties"], ["properties"]]);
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
        let (tree, parts) =
            (Tree::read_without_packages(&root()).unwrap(), others(&root(), Level::All));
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
            ("clients/java/pom.xml", [false, false, false]),
        ] {
            assert_eq!([&soak, &go, &store].map(|it| it.contains(path)), expected, "{path}");
            assert!(tidy.contains(path));
        }
    }
}
