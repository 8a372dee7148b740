//! Help texts: commands in groups, the connection flags shown once, and usage errors in the style of all other
//! messages.

use std::fmt::Write;

use clap::error::ContextKind;
use clap::{Arg, Args, Command};

use crate::arguments::Global;
use crate::output;

/// Commands by purpose, in the order in which they are shown.
const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Locks",
        &["lock", "schedule", "once", "elect", "acquire", "renew", "release", "hand-over", "check"],
    ),
    ("Inspect", &["who", "why", "ls", "jobs", "incidents", "watch", "changes", "status", "health"]),
    ("Data", &["table", "resource", "rowlock", "publish", "subscribe"]),
    (
        "Operate",
        &[
            "recall",
            "break",
            "resize",
            "sessions",
            "keys",
            "login",
            "env",
            "self-sign",
            "serve",
            "drain",
            "cluster",
            "doubledutch",
            "guard",
            "vet",
            "bench",
            "completions",
            "man-pages",
            "version",
        ],
    ),
];

/// Heading of the flags that locate the server.
const CONNECTION: &str = "Connection";

/// Last line of the help of each command.
pub(crate) const CONNECTION_HINT: &str = "Connection flags: tenure --help";

/// Template of `tenure --help`: commands in groups, then the common flags.
pub(crate) const TEMPLATE: &str =
    "{about-with-newline}\n{usage-heading} {usage}{after-help}\n\n{options}";

fn is_connection_flag(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(CONNECTION)
}

/// Shows the connection flags in `--help` only; `-h` is an overview.
pub(crate) fn hide_in_short_help(arg: Arg) -> Arg {
    if is_connection_flag(&arg) { arg.hide_short_help(true) } else { arg }
}

/// Adds the connection flags to a command and its subcommands, and hides them from their help.
pub(crate) fn hide_connection(command: Command) -> Command {
    let global = Global::augment_args(Command::new("global"));
    // clap does not pass a global flag to a command that has an argument with the same id.
    let has = |flag: &Arg| command.get_arguments().any(|own| own.get_id() == flag.get_id());
    let missing = global.get_arguments().filter(|flag| is_connection_flag(flag) && !has(flag));
    let hidden: Vec<_> = missing.map(|flag| flag.clone().hide(true)).collect();
    let examples = command.get_after_help().map(|own| format!("{}\n\n", own.ansi()));
    let after = examples.unwrap_or_default() + CONNECTION_HINT;
    command.args(hidden).after_help(after).mut_subcommands(hide_connection)
}

/// The commands in groups, one line each.
pub(crate) fn groups(commands: &Command) -> String {
    let heading = commands.get_styles().get_header();
    let mut text = String::new();
    for (group, names) in GROUPS {
        let _ = writeln!(text, "{heading}{group}:{heading:#}");
        // Some commands exist only if their databases are built in.
        for below in names.iter().filter_map(|name| commands.find_subcommand(name)) {
            let about = below.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(text, "  {:<12} {}", below.get_name(), summary(&about));
        }
        text.push('\n');
    }
    text + "Flags of a command: tenure COMMAND --help. Connection flags: tenure --help"
}

/// The part of a description before its details.
pub(crate) fn summary(about: &str) -> &str {
    let ends = [" (", ": ", "; "].into_iter().filter_map(|end| about.find(end));
    &about[..ends.min().unwrap_or(about.len())]
}

/// The text of a usage error, with clap's suggestion.
pub(crate) fn format_error(error: &clap::Error) -> String {
    // By spelling alone, clap would suggest the opposite: `lock`.
    if let Some(word) = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string)
        && ["unlock", "force-unlock"].contains(&word.as_str())
    {
        return format!(
            "unrecognized subcommand '{word}'\n  tip: 'release' ends your own grant, 'break' that of another client"
        );
    }
    let text = error.render().to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text);
    let lines = text.lines().filter(|line| !line.trim().is_empty()).map(output::clean);
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::commands::CommandLine;

    #[test]
    fn every_command_is_in_one_group_and_fits_80_columns() {
        let mut line = CommandLine::command();
        line.build();
        for command in line.get_subcommands().filter(|command| command.get_name() != "help") {
            let name = command.get_name();
            let groups = GROUPS.iter().filter(|(_, names)| names.contains(&name));
            assert_eq!(groups.count(), 1, "{name}");
        }
        let help = line.render_help().to_string();
        for line in help.lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
        assert!(!help.contains("--url"), "{help}");
        assert!(line.render_long_help().to_string().contains("--url"));
    }

    #[test]
    fn unlock_leads_to_release_and_break() {
        let error = CommandLine::command().try_get_matches_from(["tenure", "unlock"]).unwrap_err();
        assert!(format_error(&error).contains("'release' ends your own grant, 'break'"));
    }

    #[test]
    fn connection_flags_are_shown_once_and_work_everywhere() {
        let mut line = CommandLine::command();
        line.build();
        let put = line.find_subcommand_mut("table").unwrap().find_subcommand_mut("put").unwrap();
        let help = put.render_long_help().to_string();
        assert!(help.contains("--json") && !help.contains("--url"), "{help}");
        assert!(help.contains("Connection flags: tenure --help"), "{help}");
        let words = ["tenure", "table", "get", "t", "a", "--url", "http://127.0.0.1:1"];
        let found = CommandLine::command().try_get_matches_from(words).unwrap();
        assert_eq!(found.get_one::<String>("url").unwrap(), "http://127.0.0.1:1");
    }
}
