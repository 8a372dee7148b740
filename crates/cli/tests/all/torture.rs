//! A short fault-injection test, like `cargo xtask torture` but on loopback only.

use tenure_torture::fault::Fault;
use tenure_torture::linearizability::build_checker;
use tenure_torture::trial::{Plan, run};

use crate::server::TENURE;

/// On a busy machine a run may be void; then the next seed is used.
const SEEDS: std::ops::Range<u64> = 1..5;

#[test]
fn cluster_keeps_its_guarantees_when_the_leader_is_killed() {
    for seed in SEEDS {
        let work = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let plan = Plan {
            seed,
            fault: Fault::KillLeader,
            nodes: 3,
            seconds: 16,
            program: TENURE.into(),
            old_program: None,
            injected_bug: None,
            checker: build_checker(work.path()).unwrap(),
            work: work.path().to_owned(),
            apart: false,
        };
        let outcome = run(&plan).unwrap();
        println!("{outcome:#?}");
        assert!(outcome.violations.is_empty(), "the history is in {}", work.keep().display());
        if outcome.void.is_none() {
            return;
        }
    }
    panic!("nothing happened in any of these histories");
}
