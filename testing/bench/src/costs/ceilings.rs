//! The counts that CI accepts.

use super::figures::Quantity::{self, Bytes, Statements};
use super::figures::{Figure, rounded};
use super::options::{Group, Kind};

/// The groups that have ceilings.
pub(super) const GROUPS: &[Group] =
    &[Group::Cycle, Group::Waiters, Group::Shared, Group::Clients, Group::Sessions];

/// For PostgreSQL, MariaDB, Redis and etcd.
const CEILINGS: &[(&str, Quantity, [f64; 4])] = &[
    ("cycle with a request ID", Bytes, [3_900.0, 10_000.0, 6_500.0, 4_800.0]),
    ("cycle with a request ID", Statements, [4.2, 2.5, 5.2, 2.2]),
    ("cycle in a session", Bytes, [2_800.0, 6_800.0, 4_000.0, 3_200.0]),
    ("hand-over, 250 waiters", Bytes, [6_000.0, 18_000.0, 10_000.0, 10_000.0]),
    ("hand-over, 250 waiters", Statements, [7.0, 5.0, 9.0, 4.0]),
    ("hand-over, 250 shared holders", Bytes, [6_000.0, 18_000.0, 10_000.0, 10_000.0]),
    ("cycle, 64 HTTP clients", Statements, [1.6, 1.5, 4.5, 1.5]),
    ("250 idle sessions, each second", Bytes, [40_000.0, 80_000.0, 35_000.0, 30_000.0]),
    ("250 idle sessions, each second", Statements, [70.0, 90.0, 250.0, 40.0]),
];

/// Statements a second that a server sends by the clock. A slow machine has more of them for the same work.
const POLL_RATES_MAX: [f64; 4] = [20.0, 100.0, 128.0, 5.0];

/// Fails with a line for each figure that is above its ceiling, or was not measured.
pub(super) fn check(figures: &[Figure], kinds: &[Kind]) -> Result<(), String> {
    let mut failures = Vec::new();
    for &(work, quantity, ceilings) in CEILINGS {
        for &kind in kinds {
            let key = (work, quantity, kind);
            let figure = figures.iter().find(|it| (&*it.work, it.quantity, it.kind) == key);
            if let Err(failure) = compare(figure, ceilings[kind as usize]) {
                failures.push(format!("\n  {kind}, {work}, {}: {failure}", quantity.title()));
            }
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(format!("the ceilings in {} are not met:{}", file!(), failures.concat()))
}

fn compare(figure: Option<&Figure>, mut ceiling: f64) -> Result<(), String> {
    let figure = figure.ok_or("not measured")?;
    // Such a counter would meet any ceiling. In other groups, etcd can free as many pages as it fills.
    if figure.value == 0.0 && figure.group == Group::Cycle {
        return Err("the counter has not moved".to_owned());
    }
    // The figures of sessions are rates already.
    if figure.quantity == Statements && figure.group != Group::Sessions {
        ceiling += POLL_RATES_MAX[figure.kind as usize] * figure.seconds;
    }
    if figure.value > ceiling {
        return Err(format!("{} is above {}", rounded(figure.value), rounded(ceiling)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meets_ceiling(quantity: Quantity, value: f64, seconds: f64) -> bool {
        let (group, kind, work) = (Group::Cycle, Kind::Mariadb, String::new());
        compare(Some(&Figure { group, kind, work, quantity, value, seconds }), 4.0).is_ok()
    }

    #[test]
    fn slow_run_may_poll_more_but_not_write_more() {
        assert!(!meets_ceiling(Statements, 5.0, 0.001));
        assert!(meets_ceiling(Statements, 5.0, 1.0));
        assert!(!meets_ceiling(Bytes, 5.0, 1.0));
    }

    #[test]
    fn figure_that_was_not_measured_fails() {
        assert!(check(&[], &[Kind::Etcd]).unwrap_err().contains("not measured"));
        assert!(!meets_ceiling(Bytes, 0.0, 1.0));
    }
}
