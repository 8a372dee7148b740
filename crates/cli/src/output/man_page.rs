//! The help of a command in the format of man(7).

use clap::builder::StyledStr;
use clap::{Arg, Command};

use crate::output::help;

/// The files on the page of the program itself.
const FILES: [(&str, &str); 3] = [
    ("/etc/tenure/tenure.toml", "Settings of the server"),
    ("~/.config/tenure/client.toml, /etc/tenure/client.toml", "Settings of clients"),
    ("/var/lib/tenure", "Data and API key of the system service"),
];

/// The name of the page, such as `tenure-table-put`. The command must have been built.
pub(crate) fn name(command: &Command) -> &str {
    command.get_display_name().unwrap_or(command.get_name())
}

/// The page of a command that has been built.
pub(crate) fn render(command: &Command) -> String {
    let about = plain(command.get_about());
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    let arguments = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let mut sections = vec![
        ("NAME", lines(&format!("{} - {}", name(command), help::summary(&about)))),
        ("SYNOPSIS", lines(&usage.join("\n"))),
        ("DESCRIPTION", lines(&plain(command.get_long_about().or(command.get_about())))),
        ("COMMANDS", command.get_subcommands().map(command_item).collect()),
        ("OPTIONS", arguments.map(argument_item).collect()),
    ];
    if name(command) == "tenure" {
        sections.push(("FILES", FILES.map(|(path, content)| item(path, content)).concat()));
    } else {
        sections.push(("EXAMPLES", examples(command)));
        sections.push(("SEE ALSO", lines("tenure(1) describes the connection flags.")));
    }
    let (title, version) = (name(command).to_uppercase(), env!("CARGO_PKG_VERSION"));
    // Without hyphenation and justification, which would change flags and URLs.
    let mut page = format!(".TH {title} 1 \"\" \"tenure {version}\"\n.nh\n.ad l\n");
    for (heading, text) in sections.iter().filter(|(_, text)| !text.is_empty()) {
        page.extend([".SH ", *heading, "\n", text.as_str()]);
    }
    page
}

fn command_item(command: &Command) -> String {
    item(&format!("{}(1)", name(command)), &plain(command.get_about()))
}

fn argument_item(arg: &Arg) -> String {
    let label = match (arg.get_short(), arg.get_long()) {
        (Some(short), Some(_)) => format!("-{short}, {arg}"),
        _ => arg.to_string(),
    };
    let mut text = plain(arg.get_long_help().or(arg.get_help()));
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set());
        text += &note("possible values", values.map(|value| value.get_name()));
        let defaults = arg.get_default_values().iter().filter(|_| !arg.is_hide_default_value_set());
        text += &note("default", defaults.filter_map(|value| value.to_str()));
    }
    let variable = arg.get_env().and_then(|name| name.to_str()).filter(|name| !text.contains(name));
    text += &note("env", variable.into_iter());
    item(&label, &text)
}

/// ` [label: a, b]`, as in the help; empty without values.
fn note<'a>(label: &str, values: impl Iterator<Item = &'a str>) -> String {
    let values = values.collect::<Vec<_>>().join(", ");
    if values.is_empty() { values } else { format!(" [{label}: {values}]") }
}

fn examples(command: &Command) -> String {
    let text = plain(command.get_after_help());
    let text = text.trim_end_matches(help::CONNECTION_HINT).trim_end();
    let text = text.lines().filter(|line| !matches!(*line, "Example:" | "Examples:"));
    let text: Vec<_> = text.map(|line| line.strip_prefix("  ").unwrap_or(line)).collect();
    lines(&text.join("\n"))
}

fn item(label: &str, text: &str) -> String {
    format!(".TP\n\\fB{}\\fR\n{}", escape(label), lines(text))
}

fn plain(text: Option<&StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default()
}

/// Keeps line breaks and empty lines.
fn lines(text: &str) -> String {
    let line = |line: &str| match line {
        "" => ".sp\n".to_owned(),
        // A full stop at the start of a line would begin a request.
        _ if line.starts_with('.') => format!("\\&{}\n", escape(line)),
        _ => format!("{}\n", escape(line)),
    };
    text.lines().map(line).collect::<Vec<_>>().join(".br\n")
}

/// Prevents typographic hyphens and quotes, so that commands can be copied from the page.
fn escape(text: &str) -> String {
    let character = |character: char| match character {
        '\\' => r"\e".to_owned(),
        '-' => r"\-".to_owned(),
        '\'' => r"\(aq".to_owned(),
        '`' => r"\(ga".to_owned(),
        '~' => r"\(ti".to_owned(),
        '^' => r"\(ha".to_owned(),
        _ if character.is_ascii() => character.to_string(),
        _ => format!(r"\[u{:04X}]", u32::from(character)),
    };
    text.chars().map(character).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_not_read_as_requests_or_escapes() {
        assert_eq!(lines("./run -n\n'a\\b'…"), "\\&./run \\-n\n.br\n\\(aqa\\eb\\(aq\\[u2026]\n");
    }
}
