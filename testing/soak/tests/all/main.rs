//! Gives the checks of the soak test curves and results that are known to be good or bad.

use tenure_soak::checks::Checks;
use tenure_soak::curves::{Curves, Quantity};

/// Four rounds with two values each.
fn check_level(quantity: Quantity, values: &[u32]) -> Result<(), String> {
    let mut curves = Curves { rounds: vec![0.0, 2.0, 4.0, 6.0], ..Curves::default() };
    for (at, value) in values.iter().enumerate() {
        curves.add(quantity, 0, (at as f64, f64::from(*value)));
    }
    curves.check_level(quantity, 1.0)
}

#[test]
fn steady_growth_does_not_level_off() {
    let level = check_level(Quantity::Memory, &[50, 60, 70, 80, 90, 100, 110, 120]);
    assert_eq!(level.unwrap_err(), "rose from 80 to 120");
}

#[test]
fn memory_may_stay_at_an_earlier_peak() {
    assert_eq!(check_level(Quantity::Memory, &[50, 20, 90, 20, 90, 90, 95, 95]), Ok(()));
}

#[test]
fn peaks_of_an_overload_hide_no_leaked_descriptors() {
    assert!(check_level(Quantity::Descriptors, &[400, 20, 400, 30, 400, 40, 400, 50]).is_err());
    assert!(check_level(Quantity::Descriptors, &[400, 20, 400, 20, 400, 40, 400, 21]).is_ok());
}

#[test]
fn curve_that_ends_early_fails() {
    assert!(check_level(Quantity::Watches, &[2, 2, 2, 2, 2]).is_err());
}

#[test]
fn later_success_does_not_undo_a_failure() {
    let mut checks = Checks::default();
    for failure in [None, Some("lost"), Some("lost"), None] {
        checks.record("holders", failure.map(str::to_owned));
    }
    assert_eq!(checks.failures().collect::<Vec<_>>(), ["FAILED  holders: lost"]);
}
