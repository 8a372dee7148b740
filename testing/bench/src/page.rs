//! The page that shows the figures.

use crate::BenchError;

/// Where the figures stand, each table between two marks with its name.
const PAGE: &str = "docs/performance.md";

/// Puts figures between the marks of this name, in the page below the current directory.
///
/// # Errors
/// When the page cannot be read or written, or lacks the marks.
pub fn fill(name: &str, text: &str) -> Result<(), BenchError> {
    let page = std::fs::read_to_string(PAGE).map_err(BenchError::io(PAGE))?;
    let missing = || std::io::Error::other(format!("it lacks the marks of {name}"));
    let filled = filled(&page, name, text).ok_or_else(missing).map_err(BenchError::io(PAGE))?;
    std::fs::write(PAGE, filled).map_err(BenchError::io(PAGE))
}

fn filled(page: &str, name: &str, text: &str) -> Option<String> {
    let (begin, end) = (format!("<!-- {name}: begin -->\n"), format!("<!-- {name}: end -->\n"));
    let (before, rest) = page.split_once(&begin)?;
    let (_, after) = rest.split_once(&end)?;
    Some(format!("{before}{begin}{}\n{end}{after}", text.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "a\n<!-- one: begin -->\nold\n<!-- one: end -->\nb\n";

    #[test]
    fn only_what_stands_between_the_marks_is_replaced() {
        let filled = filled(PAGE, "one", "new\n").unwrap();
        assert_eq!(filled, "a\n<!-- one: begin -->\nnew\n<!-- one: end -->\nb\n");
    }

    #[test]
    fn a_page_without_the_marks_stays_as_it_is() {
        assert_eq!(filled(PAGE, "two", "new\n"), None);
    }
}
