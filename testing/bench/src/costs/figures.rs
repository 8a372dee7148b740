//! The results, and their tables.

use std::collections::{BTreeMap, BTreeSet};

use super::options::{Group, Kind};
use crate::markdown::{self, grouped};

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quantity {
    Bytes,
    Statements,
    Commits,
    /// What the database has sent to its clients.
    Returned,
    Pages,
    Space,
    ServerTime,
    Milliseconds,
    Rate,
}

/// A database lacks the quantities that it does not count.
pub(super) type Counts = BTreeMap<Quantity, f64>;

/// One cell of the table.
#[derive(Clone, Debug)]
pub(super) struct Figure {
    pub(super) group: Group,
    pub(super) kind: Kind,
    pub(super) work: String,
    pub(super) quantity: Quantity,
    pub(super) value: f64,
    /// The time in which the counter rose by `value`.
    pub(super) seconds: f64,
}

impl Quantity {
    pub(super) fn title(self) -> &'static str {
        match self {
            Quantity::Bytes => "bytes written",
            Quantity::Statements => "statements",
            Quantity::Commits => "commits",
            Quantity::Returned => "rows (SQL) or kB returned",
            Quantity::Pages => "pages read",
            Quantity::Space => "bytes stored",
            Quantity::ServerTime => "server's CPU, ms",
            Quantity::Milliseconds => "duration, ms",
            Quantity::Rate => "cycles/s",
        }
    }
}

/// The table for a terminal of 80 columns.
pub(super) fn as_text(figures: &[Figure]) -> String {
    let line = |row: &Vec<String>| {
        let work = if row[0].is_empty() { String::new() } else { format!("{}\n", row[0]) };
        let values: Vec<_> = row[2..].iter().map(|cell| format!("{cell:>12}")).collect();
        format!("{work}  {:<28}{}", row[1], values.concat())
    };
    rows(figures, ["", ""]).iter().map(line).collect::<Vec<_>>().join("\n")
}

pub(super) fn as_markdown(figures: &[Figure]) -> String {
    let mut rows = rows(figures, ["work", "cost"]);
    let heading = rows.remove(0);
    markdown::table(&heading.iter().map(String::as_str).collect::<Vec<_>>(), 2, rows)
}

pub(super) fn rounded(value: f64) -> String {
    match value {
        100.0.. => grouped(value),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// The heading, then the work, the quantity and a value for each database. Only the first row of a work names it.
fn rows(figures: &[Figure], heading: [&str; 2]) -> Vec<Vec<String>> {
    let kinds: BTreeSet<Kind> = figures.iter().map(|it| it.kind).collect();
    let heading = heading.map(str::to_owned).into_iter().chain(kinds.iter().map(Kind::to_string));
    let (mut rows, mut seen) = (vec![heading.collect()], BTreeSet::new());
    for work in figures.iter().map(|it| &it.work).filter(|work| seen.insert(*work)) {
        let of_work = || figures.iter().filter(|it| it.work == *work);
        let mut title = work.clone();
        for quantity in of_work().map(|it| it.quantity).collect::<BTreeSet<_>>() {
            let mut row = vec![std::mem::take(&mut title), quantity.title().to_owned()];
            row.extend(kinds.iter().map(|kind| {
                let figure = of_work().find(|it| it.quantity == quantity && it.kind == *kind);
                figure.map_or("–".to_owned(), |it| rounded(it.value))
            }));
            rows.push(row);
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_counter_does_not_shift_the_columns() {
        let figures = [
            (Kind::Etcd, Quantity::Commits, 2.0),
            (Kind::Etcd, Quantity::Bytes, 1234.4),
            (Kind::Redis, Quantity::Bytes, 56.0),
        ];
        let figures = figures.map(|(kind, quantity, value)| {
            let (group, work) = (Group::Cycle, "cycle".to_owned());
            Figure { group, kind, work, quantity, value, seconds: 0.0 }
        });
        let expected = "| work | cost | Redis | etcd |\n| --- | --- | ---: | ---: |\n\
            | cycle | bytes written | 56.0 | 1,234 |\n|  | commits | – | 2.00 |";
        assert_eq!(as_markdown(&figures), expected);
    }
}
