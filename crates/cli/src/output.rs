//! Output for people and programs: aligned tables, colours on a terminal only, and no control characters from foreign
//! text. The modules below make the sentences and help texts, and handle the terminal.

pub(crate) mod help;
pub(crate) mod messages;
pub(crate) mod reader;
pub(crate) mod status_line;
pub(crate) mod terminal;

use std::io::{self, IsTerminal, Write};

use rustix::termios::tcgetwinsize;
use serde::Serialize;
use tenure_core::Prefix;
pub(crate) use tenure_server::shell_word;
use unicode_width::UnicodeWidthStr;

use crate::failure::Failure;

/// How text is highlighted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    /// No highlighting.
    Plain,
    /// The subject of the line.
    Strong,
    /// Less important.
    Faint,
    /// A good state.
    Good,
    /// Needs attention.
    Alert,
}

impl Style {
    fn code(self) -> &'static str {
        match self {
            Style::Plain => "",
            Style::Strong => "\x1b[1m",
            Style::Faint => "\x1b[2m",
            Style::Good => "\x1b[32m",
            Style::Alert => "\x1b[33m",
        }
    }
}

/// Text with its style. Control characters are escaped on creation.
#[derive(Clone, Debug)]
pub(crate) struct Cell {
    text: String,
    style: Style,
}

impl Cell {
    /// Text of a style.
    pub(crate) fn new(text: impl AsRef<str>, style: Style) -> Self {
        Cell { text: clean(text.as_ref()), style }
    }

    /// The cell in at most `width` columns of a terminal.
    fn truncate(&self, width: usize) -> Self {
        self.shorten(width, 0)
    }

    /// Like [`Self::truncate`], but keeps the end, too, in which names often differ.
    fn shorten_middle(&self, width: usize) -> Self {
        self.shorten(width, width / 2)
    }

    fn shorten(&self, width: usize, end_width: usize) -> Self {
        let text = &self.text;
        if text.width() <= width {
            return self.clone();
        }
        let cuts = Vec::from_iter(text.char_indices().map(|(at, _)| at).chain([text.len()]));
        let start_width = width.saturating_sub(end_width + 1);
        let start = cuts[cuts.partition_point(|at| text[..*at].width() <= start_width) - 1];
        let end = cuts[cuts.partition_point(|at| text[*at..].width() > end_width)];
        Cell { text: format!("{}…{}", &text[..start], &text[end..]), style: self.style }
    }
}

impl<T: AsRef<str>> From<T> for Cell {
    fn from(text: T) -> Self {
        Cell::new(text, Style::Plain)
    }
}

/// Width of a terminal that does not report its own.
const DEFAULT_WIDTH: usize = 80;
/// A column is not narrowed further: its text would be useless.
const FLEXIBLE_WIDTH_MIN: usize = 12;

/// A line of a list: cells by the name of their column.
pub(crate) type Row = Vec<(&'static str, Cell)>;

/// The columns of a list. Programs may parse piped output line by line, so those columns stay as they are.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Columns<'a> {
    /// For a file or a pipe.
    pub(crate) piped: &'a [&'a str],
    /// For a terminal.
    pub(crate) shown: &'a [&'a str],
    /// How many of the last terminal columns are narrowed first. `--json` has the full text.
    pub(crate) flexible: usize,
}

/// Standard output, for people or as JSON.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    /// Print JSON.
    pub(crate) json: bool,
    /// Print only what was asked for.
    pub(crate) quiet: bool,
    /// Print more details.
    pub(crate) verbose: bool,
    colour: bool,
    /// Width of the terminal; `None` if the output is not a terminal.
    width: Option<usize>,
}

impl Output {
    /// Colours are used on a terminal unless `NO_COLOR` (no-color.org) or `TERM=dumb` is set.
    pub(crate) fn new(json: bool, quiet: bool, verbose: bool) -> Self {
        let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|value| value == "dumb");
        let width = io::stdout().is_terminal().then(terminal_width);
        Output { json, quiet, verbose, colour: width.is_some() && !refused, width }
    }

    /// Whether the output is text on a terminal. It may then have more details, and another form, than programs expect.
    pub(crate) fn is_interactive(&self) -> bool {
        self.width.is_some() && !self.json
    }

    /// Prints a hint on a terminal only, such as that a list is empty or what to do next.
    pub(crate) fn print_hint(&self, text: &str) -> Result<(), Failure> {
        if self.quiet || !self.is_interactive() {
            return Ok(());
        }
        text.lines().try_for_each(|line| self.cells(&[Cell::new(line, Style::Faint)]))
    }

    /// Prints one line as it is; the caller has escaped foreign text.
    pub(crate) fn line(&self, text: &str) -> Result<(), Failure> {
        let mut out = io::stdout().lock();
        let written = writeln!(out, "{text}").and_then(|()| out.flush());
        written.map_err(Failure::output)
    }

    /// Prints cells separated by spaces.
    pub(crate) fn cells(&self, cells: &[Cell]) -> Result<(), Failure> {
        let shown: Vec<_> = cells.iter().map(|cell| self.paint(cell, 0)).collect();
        self.line(&shown.join(" "))
    }

    /// Like [`Self::cells`], but shortens the widest until the line fits a terminal.
    pub(crate) fn fitted_cells(&self, cells: &[Cell]) -> Result<(), Failure> {
        let widths = cells.iter().map(|cell| cell.text.width()).collect();
        let widths = shrink_widths(widths, cells.len(), self.width.unwrap_or(usize::MAX));
        self.cells(&Vec::from_iter(cells.iter().zip(widths).map(|(cell, to)| cell.truncate(to))))
    }

    /// Prints a value as one line of JSON.
    pub(crate) fn json(&self, value: &impl Serialize) -> Result<(), Failure> {
        self.line(&one_line(value))
    }

    /// Prints a list with the columns for a pipe, or for the width of the terminal.
    pub(crate) fn list(&self, columns: Columns<'_>, rows: &[Row]) -> Result<(), Failure> {
        let heading = if self.width.is_some() { columns.shown } else { columns.piped };
        self.aligned(heading, &select_columns(heading, rows), columns.flexible)
    }

    /// Prints aligned rows under a heading, or nothing without rows. On a terminal the last column is truncated to fit.
    pub(crate) fn table(&self, heading: &[&str], rows: &[Vec<Cell>]) -> Result<(), Failure> {
        self.aligned(heading, rows, 1)
    }

    fn aligned(
        &self,
        heading: &[&str],
        rows: &[Vec<Cell>],
        flexible: usize,
    ) -> Result<(), Failure> {
        if rows.is_empty() {
            return Ok(());
        }
        let mut widths = self.widths(heading, rows);
        if let Some(room) = self.width {
            widths = fit_widths(heading, widths, flexible, room);
        }
        let heading: Vec<_> = heading.iter().map(|name| Cell::new(name, Style::Faint)).collect();
        for row in std::iter::once(&heading).chain(rows) {
            let last = row.len().saturating_sub(1);
            let padded = row.iter().zip(&widths).enumerate();
            // The last column is not padded, so that lines have no trailing spaces.
            let shown: Vec<_> = padded
                .map(|(at, (cell, width))| {
                    let cell = match self.width {
                        None => cell.clone(),
                        Some(_) if at + flexible >= widths.len() => cell.truncate(*width),
                        Some(_) => cell.shorten_middle(*width),
                    };
                    self.paint(&cell, if at == last { 0 } else { *width })
                })
                .collect();
            self.line(shown.join("  ").trim_end())?;
        }
        Ok(())
    }

    fn widths(&self, heading: &[&str], rows: &[Vec<Cell>]) -> Vec<usize> {
        let width = |at: usize, name: &str| {
            let cells = rows.iter().filter_map(|row| row.get(at));
            let widest = cells.map(|cell| self.width_of(&cell.text)).max().unwrap_or(0);
            widest.max(self.width_of(name))
        };
        heading.iter().enumerate().map(|(at, name)| width(at, name)).collect()
    }

    /// Columns on a terminal. In a pipe it counts characters, because programs may cut lines at a position.
    fn width_of(&self, text: &str) -> usize {
        if self.width.is_some() { text.width() } else { text.chars().count() }
    }

    fn paint(&self, cell: &Cell, width: usize) -> String {
        let padding = " ".repeat(width.saturating_sub(self.width_of(&cell.text)));
        if !self.colour || cell.style == Style::Plain || cell.text.is_empty() {
            return format!("{}{padding}", cell.text);
        }
        format!("{}{}\x1b[0m{padding}", cell.style.code(), cell.text)
    }
}

fn terminal_width() -> usize {
    let columns = tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_col));
    if columns == 0 { DEFAULT_WIDTH } else { columns }
}

/// The cells of these columns, in this order.
fn select_columns(columns: &[&str], rows: &[Row]) -> Vec<Vec<Cell>> {
    let cell = |row: &Row, column: &str| {
        let found = row.iter().find(|(name, _)| *name == column);
        found.map(|(_, cell)| cell.clone()).expect("a row has a cell in every column")
    };
    rows.iter().map(|row| columns.iter().map(|column| cell(row, column)).collect()).collect()
}

/// Shortens names only if the flexible columns are not enough, and tokens never, because `tenure break` needs them.
fn fit_widths(heading: &[&str], widths: Vec<usize>, flexible: usize, room: usize) -> Vec<usize> {
    let mut widths = shrink_widths(widths, flexible, room);
    let Some(at) = heading.iter().position(|name| *name == "TOKEN") else {
        return shrink_widths(widths, heading.len(), room);
    };
    let token = std::mem::take(&mut widths[at]);
    widths = shrink_widths(widths, heading.len(), room.saturating_sub(token));
    widths[at] = token;
    widths
}

/// Narrows the last `flexible` columns, the widest first, until a row fits.
fn shrink_widths(mut widths: Vec<usize>, flexible: usize, room: usize) -> Vec<usize> {
    let gaps = 2 * widths.len().saturating_sub(1);
    let mut excess = (widths.iter().sum::<usize>() + gaps).saturating_sub(room);
    let fixed = widths.len().saturating_sub(flexible);
    while excess > 0 {
        match widths[fixed..].iter_mut().max() {
            Some(widest) if *widest > FLEXIBLE_WIDTH_MIN => *widest -= 1,
            _ => break,
        }
        excess -= 1;
    }
    widths
}

/// Prints a message on standard error, after the name of the program.
pub(crate) fn print_message(text: &str) {
    status_line::clear();
    // If standard error is closed, there is no other place for the message.
    let _ = writeln!(io::stderr().lock(), "tenure: {text}");
}

/// Whether standard error is a terminal: its user can get hints there that scripts do not expect.
pub(crate) fn is_stderr_terminal() -> bool {
    io::stderr().is_terminal()
}

/// The prefixes of an API key; `None` if it covers all names.
pub(crate) fn join_prefixes(prefixes: &[Prefix], separator: &str) -> Option<String> {
    let texts: Vec<&str> = prefixes.iter().map(|prefix| prefix.as_str()).collect();
    (!texts.is_empty() && !texts.contains(&"")).then(|| texts.join(separator))
}

/// Escapes every character that could control a terminal or forge its content.
pub(crate) fn clean(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if is_terminal_control(c) {
            shown.extend(c.escape_unicode());
        } else {
            shown.push(c);
        }
    }
    shown
}

/// Escapes the same characters in JSON, which stays valid: they can occur only inside strings.
pub(crate) fn clean_json(json: &str) -> String {
    let mut shown = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\n' | '\t' => shown.push(c),
            '\r' => shown.push(' '),
            c if is_terminal_control(c) => shown.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => shown.push(c),
        }
    }
    shown
}

/// JSON that is safe for a terminal, on one line.
pub(crate) fn json_line(json: &str) -> String {
    clean_json(json).replace(['\n', '\t'], " ")
}

/// JSON on one line, because programs read it line by line. A stored value may contain line breaks.
fn one_line(value: &impl Serialize) -> String {
    json_line(&serde_json::to_string(value).expect("answers are JSON"))
}

fn is_terminal_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61C}' | '\u{200E}' | '\u{200F}' | '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}

/// `1st`, `2nd`, `3rd`, `4th`.
pub(crate) fn ordinal(number: usize) -> String {
    let ending = match (number % 10, number % 100) {
        (_, 11..=13) => "th",
        (1, _) => "st",
        (2, _) => "nd",
        (3, _) => "rd",
        _ => "th",
    };
    format!("{number}{ending}")
}

/// A number of things: `1 waiter`, `2 waiters`.
pub(crate) fn count(number: usize, thing: &str) -> String {
    if number == 1 { format!("1 {thing}") } else { format!("{number} {thing}s") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_controls_are_escaped() {
        assert_eq!(clean("a\x1b[2Jb\u{202e}c\rd\u{9b}"), r"a\u{1b}[2Jb\u{202e}c\u{d}d\u{9b}");
        assert_eq!(clean("ann@ci-3 – größe"), "ann@ci-3 – größe");
    }

    #[test]
    fn json_is_printed_on_one_line() {
        let written = "{\"a\":\r\n\t[1,\n2.50], \"b\":\"\u{202e}\"}".to_owned();
        let value = serde_json::value::RawValue::from_string(written).expect("it is JSON");
        assert_eq!(one_line(&[value]), r#"[{"a":   [1, 2.50], "b":"\u202e"}]"#);
    }

    #[test]
    fn ordinals_have_their_suffixes() {
        let formatted: Vec<_> =
            [1, 2, 3, 4, 11, 12, 13, 21, 112].into_iter().map(ordinal).collect();
        assert_eq!(
            formatted,
            ["1st", "2nd", "3rd", "4th", "11th", "12th", "13th", "21st", "112th"]
        );
    }

    #[test]
    fn widest_columns_shrink_until_a_row_fits() {
        assert_eq!(shrink_widths(vec![10, 20, 100], 1, 80), [10, 20, 46]);
        assert_eq!(shrink_widths(vec![10, 40, 100], 2, 80), [10, 33, 33]);
        assert_eq!(
            shrink_widths(vec![70, 5, 100], 1, 80),
            [70, 5, FLEXIBLE_WIDTH_MIN],
            "names stay whole"
        );
        assert_eq!(shrink_widths(vec![10, 20], 1, 80), [10, 20]);
        assert_eq!(Cell::from("größer als das").truncate(7).text, "größer…");
    }

    #[test]
    fn wide_characters_take_two_columns_only_on_a_terminal() {
        let rows = vec![vec![Cell::from("größe"), "数据库".into()], vec!["a".into(), "2".into()]];
        let widths =
            |width| Output { width, ..Output::new(false, false, false) }.widths(&["N", "T"], &rows);
        assert_eq!([widths(None), widths(Some(80))], [[5, 3], [5, 6]]);
    }

    #[test]
    fn shortened_cells_fit_their_columns() {
        let cell = Cell::from("数据库迁移任务");
        assert_eq!([cell.truncate(6).text, cell.shorten_middle(9).text], ["数据…", "数据…任务"]);
        assert_eq!(Cell::from("abcdefghij").shorten_middle(6).text, "ab…hij");
    }

    #[test]
    fn token_keeps_its_width() {
        let heading = ["TOKEN", "KEY", "HOLDER"];
        assert_eq!(fit_widths(&heading, vec![16, 17, 30], 1, 45), [16, 13, FLEXIBLE_WIDTH_MIN]);
    }
}
