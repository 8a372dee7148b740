//! What the project wants to reach, and whether it does.

use std::fmt;

/// A figure that is wanted, beside the one that was measured. Prints as a row of a Markdown table.
pub(crate) struct Goal {
    subject: String,
    wanted: String,
    measured: String,
    is_reached: bool,
}

impl Goal {
    pub(crate) fn at_least(subject: impl Into<String>, measured: f64, wanted: f64) -> Self {
        let is_reached = measured >= wanted;
        Self {
            subject: subject.into(),
            wanted: format!("≥ {wanted:.2}"),
            measured: format!("{measured:.2}"),
            is_reached,
        }
    }

    pub(crate) fn at_most(subject: impl Into<String>, measured: f64, wanted: f64) -> Self {
        let is_reached = measured <= wanted;
        Self {
            subject: subject.into(),
            wanted: format!("≤ {wanted:.2}"),
            measured: format!("{measured:.2}"),
            is_reached,
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Goal { subject, wanted, measured, is_reached } = self;
        let mark = if *is_reached { "reached" } else { "**missed**" };
        writeln!(f, "| {subject} | {wanted} | {measured} | {mark} |")
    }
}

/// A table of goals.
pub(crate) fn goals_table(f: &mut fmt::Formatter<'_>, goals: &[Goal]) -> fmt::Result {
    writeln!(f, "| goal | wanted | measured | |")?;
    writeln!(f, "| --- | ---: | ---: | --- |")?;
    goals.iter().try_for_each(|goal| write!(f, "{goal}"))
}

/// A whole number with a comma every three digits.
pub(crate) fn grouped(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_grouped_from_the_right() {
        assert_eq!(grouped(37_123.4), "37,123");
        assert_eq!(grouped(999.0), "999");
        assert_eq!(grouped(1_000_000.0), "1,000,000");
    }

    #[test]
    fn a_goal_that_is_met_exactly_is_reached() {
        assert!(Goal::at_least("x", 8.0, 8.0).is_reached);
        assert!(Goal::at_most("x", 400.0, 400.0).is_reached);
        assert!(!Goal::at_most("x", 400.1, 400.0).is_reached);
    }
}
