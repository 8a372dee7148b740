//! Formats figures as Markdown.

/// A table. The first `text_columns` are aligned to the left, the others to the right.
pub(crate) fn table(
    heading: &[&str],
    text_columns: usize,
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let alignment = |column| if column < text_columns { "---" } else { "---:" };
    let alignments: Vec<_> = (0..heading.len()).map(alignment).collect();
    let top = [heading.join(" | "), alignments.join(" | ")];
    let lines = top.into_iter().chain(rows.into_iter().map(|row| row.join(" | ")));
    lines.map(|line| format!("| {line} |")).collect::<Vec<_>>().join("\n")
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

/// Microseconds as milliseconds, without the unit.
pub(crate) fn milliseconds(us: f64) -> String {
    format!("{:.2}", us / 1e3)
}

/// The name of the database that is measured with this driver.
pub(crate) fn database_name(driver: &str) -> String {
    let name = match driver {
        "mysql" => "MariaDB",
        "postgres" => "PostgreSQL",
        "redis" => "Redis",
        other => other,
    };
    name.to_owned()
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
}
