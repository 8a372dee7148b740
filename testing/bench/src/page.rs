//! The page that shows the figures.

use std::fmt;

use crate::BenchError;

/// Where the figures stand, each section between two marks with its name.
const PAGE: &str = "docs/performance.md";

/// Figures for one place of the page. Prints as Markdown.
#[derive(Debug, Clone)]
pub struct Section {
    /// The name in its marks.
    pub(crate) name: &'static str,
    pub(crate) paragraphs: Vec<String>,
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.paragraphs.join("\n\n"))
    }
}

/// Puts a section between its marks, in the page below the current directory.
///
/// # Errors
/// When the page cannot be read or written, or lacks the marks.
pub fn fill(section: &Section) -> Result<(), BenchError> {
    let page = std::fs::read_to_string(PAGE).map_err(BenchError::io(PAGE))?;
    let missing = || std::io::Error::other(format!("it lacks the marks of {}", section.name));
    let filled = filled(&page, section).ok_or_else(missing).map_err(BenchError::io(PAGE))?;
    std::fs::write(PAGE, filled).map_err(BenchError::io(PAGE))
}

fn filled(page: &str, section: &Section) -> Option<String> {
    let name = section.name;
    let (begin, end) = (format!("<!-- {name}: begin -->\n"), format!("<!-- {name}: end -->\n"));
    let (before, rest) = page.split_once(&begin)?;
    let (_, after) = rest.split_once(&end)?;
    // Without the empty line, the mark would be read as a row of a table.
    Some(format!("{before}{begin}{section}\n\n{end}{after}"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{Cycles, HandOver, Latency};

    const MANUAL: &str = include_str!("../../../docs/performance.md");
    const PAGE: &str = "a\n<!-- one: begin -->\nold\n<!-- one: end -->\nb\n";

    pub(crate) const LATENCY: Latency =
        Latency { p50_us: 500.0, p99_us: 900.0, p999_us: 2e3, max_us: 3e3 };
    pub(crate) const HAND_OVER: HandOver =
        HandOver { waiters: 32, per_second: 1e3, latency: LATENCY };

    pub(crate) fn cycles(clients: usize) -> Cycles {
        Cycles { clients, per_second: 2e3, latency: LATENCY, cpu_seconds_per_10000: Some(1.0) }
    }

    /// Panics if writing the section would change more in the manual than numbers and the description of the machine.
    pub(crate) fn assert_only_figures_change(section: &Section) {
        let written = filled(MANUAL, section).expect("the page has the marks");
        for (before, after) in MANUAL.lines().zip(written.lines()) {
            assert_eq!(
                without_figures(before),
                without_figures(after),
                "page (left) and `--write` (right) differ"
            );
        }
    }

    fn without_figures(line: &str) -> String {
        let command = line.split_once("` on ").filter(|_| line.starts_with("Measured with "));
        let line = command.map_or(line, |(command, _)| command);
        line.replace(|c: char| c.is_ascii_digit() || c == ',', "")
    }

    fn section(name: &'static str) -> Section {
        Section { name, paragraphs: vec!["new".to_owned()] }
    }

    #[test]
    fn only_what_stands_between_the_marks_is_replaced() {
        let filled = filled(PAGE, &section("one")).unwrap();
        assert_eq!(filled, "a\n<!-- one: begin -->\nnew\n\n<!-- one: end -->\nb\n");
    }

    #[test]
    fn a_page_without_the_marks_stays_as_it_is() {
        assert_eq!(filled(PAGE, &section("two")), None);
    }
}
