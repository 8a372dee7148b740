//! The layout of help texts, and usage errors in the style of all other messages.

use std::fmt::Write;
use std::sync::LazyLock;

use clap::builder::Styles;
use clap::error::ContextKind;
use clap::{Arg, Args, Command, Subcommand};
use tenure_store::redaction::shown_value;

use crate::arguments::Global;
use crate::output;

/// The commands that `tenure --help` shows, each as an example and what it does.
const EVERYDAY: [(&str, &str); 10] = [
    ("serve", "Run a server"),
    ("keys add web --role lock --invite", "Create an API key for a machine"),
    ("login -", "Paste that invitation there"),
    ("lock deploy -- ./deploy.sh", "Run a command under a lock"),
    ("schedule sync '0 3 * * *' -- ./sync", "Run a job on one of your machines"),
    ("jobs", "List jobs and their last runs"),
    ("ls", "List locks"),
    ("why deploy", "Show a lock's holder and queue"),
    ("break deploy --reason 'host died'", "Take a lock from its holder"),
    ("status", "Show the state of the server"),
];

/// The commands that it only names.
const OTHERS: [(&str, &str); 5] = [
    ("Locks", "once elect acquire renew release hand-over check guard"),
    ("Inspect", "who incidents watch changes sessions health version"),
    ("Data", "table resource rowlock publish subscribe"),
    ("Operate", "cluster drain recall resize vet bench doubledutch"),
    ("Set up", "self-sign env completions man-pages"),
];

/// Heading of the flags that locate the server.
const CONNECTION: &str = "Connection";

/// Template of `tenure --help`, whose text is the [`overview`].
pub(crate) const TEMPLATE: &str = "{about}\n\n{usage-heading} {usage}{after-help}";

/// A command has its examples in `after_help`, and the further paragraphs of its description in `before_help`.
const COMMAND_TEMPLATE: &str =
    "{about}{after-help}\n\n{usage-heading} {usage}\n\n{all-args}\n\n{before-help}";
const CONNECTION_HINT: &str = "For --url and the other connection flags, see: tenure login --help";

/// Lets the help of a command and its subcommands begin with the examples, and end with the details.
pub(crate) fn arrange(mut command: Command) -> Command {
    let description = command.get_long_about().map(ToString::to_string).unwrap_or_default();
    if let Some((_, details)) = description.split_once("\n\n") {
        // With a long description, clap would use three lines for each flag.
        command = command.before_help(details.to_owned()).long_about(None::<&str>);
    }
    match command.get_name() {
        "login" => command.help_template(COMMAND_TEMPLATE),
        _ => hide_connection(command).mut_subcommands(arrange),
    }
}

fn hide_connection(command: Command) -> Command {
    // Each start of the program passes here for each of its commands.
    static HIDDEN_FLAGS: LazyLock<Vec<Arg>> = LazyLock::new(|| {
        let global = Global::augment_args(Command::new("global"));
        let flags =
            global.get_arguments().filter(|flag| flag.get_help_heading() == Some(CONNECTION));
        flags.map(|flag| flag.clone().hide(true)).collect()
    });
    // clap does not pass a global flag to a command that has an argument with the same id.
    let has = |flag: &Arg| command.get_arguments().any(|own| own.get_id() == flag.get_id());
    let hidden: Vec<_> = HIDDEN_FLAGS.iter().filter(|flag| !has(flag)).collect();
    let has_own_url = command.get_arguments().any(|own| own.get_id() == "url");
    let hint = if has_own_url { "" } else { CONNECTION_HINT };
    command.args(hidden).help_template(format!("{COMMAND_TEMPLATE}{hint}"))
}

/// The everyday commands, and the names of the others.
pub(crate) fn overview<Commands: Subcommand>() -> String {
    let heading = *Styles::default().get_header();
    let mut text = String::new();
    for (example, purpose) in EVERYDAY {
        let _ = writeln!(text, "  tenure {example:<36} {purpose}");
    }
    let _ = writeln!(text, "\n{heading}Other commands:{heading:#}");
    for (group, names) in OTHERS {
        // Some commands exist only if their databases are built in.
        let names = names.split(' ').filter(|name| Commands::has_subcommand(name));
        let _ = writeln!(text, "  {group:<8} {}", Vec::from_iter(names).join(", "));
    }
    text + "\nFor the examples and flags of a command, see: tenure COMMAND --help"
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
    let mut text = error.render().to_string();
    for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand]
    {
        if let Some(written) = error.get(kind).map(ToString::to_string) {
            text = text.replace(&written, shown_value(&written));
        }
    }
    let text = text.strip_prefix("error: ").unwrap_or(&text);
    // An unknown flag is far more often a slip than a value, so clap's tip would mislead.
    let is_useful =
        |line: &&str| !line.trim().is_empty() && !line.contains("' as a value, use '--");
    let lines = text.lines().filter(is_useful).map(output::clean);
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::commands::CommandLine;

    #[test]
    fn overview_fits_one_screen_and_names_each_command_once() {
        let mut line = CommandLine::command().disable_help_subcommand(true);
        let help = line.render_long_help().to_string();
        assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() <= 80), "{help}");
        let everyday = EVERYDAY.iter().filter_map(|(example, _)| example.split(' ').next());
        let named = everyday.chain(OTHERS.iter().flat_map(|(_, names)| names.split(' ')));
        for name in line.get_subcommands().map(Command::get_name) {
            assert_eq!(named.clone().filter(|it| *it == name).count(), 1, "{name}");
        }
    }

    #[test]
    fn help_of_each_command_begins_with_an_example() {
        let mut line = CommandLine::command().disable_help_subcommand(true);
        line.build();
        let mut commands = Vec::from_iter(line.get_subcommands().cloned());
        while let Some(mut command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            let help = command.render_help().to_string();
            let examples = help.split("\n\n").nth(1).unwrap();
            assert!(
                examples.starts_with("Example") && examples.contains(command.get_name()),
                "{help}"
            );
        }
    }

    #[test]
    fn unlock_leads_to_release_and_break() {
        let error = CommandLine::command().try_get_matches_from(["tenure", "unlock"]).unwrap_err();
        assert!(format_error(&error).contains("'release' ends your own grant, 'break'"));
    }

    #[test]
    #[cfg(feature = "sql")]
    fn command_with_its_own_url_does_not_point_to_login() {
        let words = ["tenure", "guard", "sql", "--help"];
        let help = CommandLine::command().try_get_matches_from(words).unwrap_err().to_string();
        assert!(help.contains("--url") && !help.contains("login"), "{help}");
    }

    #[test]
    fn connection_flags_are_shown_once_and_work_everywhere() {
        let mut line = CommandLine::command();
        line.build();
        let put = line.find_subcommand_mut("table").unwrap().find_subcommand_mut("put").unwrap();
        let help = put.render_long_help().to_string();
        assert!(help.contains("--json") && !help.contains("--cert"), "{help}");
        assert!(help.contains("tenure login --help"), "{help}");
        let help = line.find_subcommand_mut("login").unwrap().render_help().to_string();
        assert!(help.contains("--cert"), "{help}");
        let words = ["tenure", "table", "get", "t", "a", "--url", "http://127.0.0.1:1"];
        let found = CommandLine::command().try_get_matches_from(words).unwrap();
        assert_eq!(found.get_one::<String>("url").unwrap(), "http://127.0.0.1:1");
    }
}
