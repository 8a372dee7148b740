//! Environment variables in place of flags, such as `TENURE_WAIT` for `--wait`, for every command at once.
//!
//! An empty variable counts as unset, because compose files and CI templates write `TENURE_WAIT=${WAIT}` even if `WAIT`
//! is not set. A flag on the command line overrides its variable, and also the variable of a flag that it conflicts
//! with.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};

use clap::builder::{FalseyValueParser, Resettable, TypedValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command, Parser};

/// Names of variables to ignore.
type Ignored = BTreeSet<OsString>;

/// Parses the command line and the variables of this process.
pub(crate) fn parse<Line: Parser>() -> Result<Line, clap::Error> {
    parse_words(&std::env::args_os().collect::<Vec<_>>())
}

/// Parses a command line with the variables of this process.
pub(crate) fn parse_words<Line: Parser>(words: &[OsString]) -> Result<Line, clap::Error> {
    let mut ignored = Ignored::new();
    loop {
        let error = match read::<Line>(words, &ignored) {
            Ok(line) => return Ok(line),
            Err(error) => error,
        };
        let causes = causes::<Line>(words, &ignored, &error);
        match &causes[..] {
            // The conflicting flag is on the command line, so it wins.
            [(_, variable)] if error.kind() == ErrorKind::ArgumentConflict => {
                ignored.insert(variable.clone());
            }
            _ => return Err(name_variables(error, &causes)),
        }
    }
}

/// The variable that sets this server setting (`drain`, `tls.cert`), if it is set and no flag overrides it.
pub(crate) fn variable_of_setting(setting: &str) -> Option<String> {
    let flag = format!("--{}", setting.replace(['.', '_'], "-"));
    let is_flag = |word: OsString| {
        let word = word.to_string_lossy();
        word.strip_prefix(&flag).is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
    };
    let variable = format!("TENURE_{}", setting.replace(['.', '-'], "_").to_uppercase());
    let is_set = std::env::var_os(&variable).is_some_and(|value| !value.is_empty());
    (is_set && !std::env::args_os().any(is_flag)).then_some(variable)
}

fn read<Line: Parser>(words: &[OsString], ignored: &Ignored) -> Result<Line, clap::Error> {
    let mut command = without_variables(Line::command(), ignored);
    let mut found = command.try_get_matches_from_mut(words)?;
    Line::from_arg_matches_mut(&mut found).map_err(|error| error.format(&mut command))
}

/// Removes these variables, and those that are unset, from the command and its subcommands.
fn without_variables(command: Command, ignored: &Ignored) -> Command {
    let heeded = |arg: Arg| match arg.get_env() {
        Some(variable) if ignored.contains(variable) || is_unset(&arg, variable) => {
            arg.env(Resettable::Reset)
        }
        _ => arg,
    };
    command.mut_args(heeded).mut_subcommands(|below| without_variables(below, ignored))
}

fn is_unset(arg: &Arg, variable: &OsStr) -> bool {
    let Some(value) = std::env::var_os(variable) else { return false };
    let is_switch = matches!(arg.get_action(), ArgAction::SetTrue);
    let is_off = || {
        let read = FalseyValueParser::new().parse_ref(&Command::new(""), None, &value);
        read.is_ok_and(|is_on| !is_on)
    };
    value.is_empty() || is_switch && is_off()
}

/// The flags named in the error whose value came from a variable, with that variable.
fn causes<Line: Parser>(
    words: &[OsString],
    ignored: &Ignored,
    error: &clap::Error,
) -> Vec<(String, OsString)> {
    let mut command = without_variables(Line::command(), ignored);
    command.build();
    let mut causes = variables_of(&command, &flags_in(error));
    causes.retain(|(_, variable)| {
        let mut ignored = ignored.clone();
        ignored.insert(variable.clone());
        let other = read::<Line>(words, &ignored).err();
        other
            .is_none_or(|other| other.kind() != error.kind() || flags_in(&other) != flags_in(error))
    });
    causes
}

/// The flags that the error names.
fn flags_in(error: &clap::Error) -> Vec<String> {
    let named = [ContextKind::InvalidArg, ContextKind::PriorArg].map(|kind| error.get(kind));
    named
        .into_iter()
        .flatten()
        .flat_map(|named| match named {
            ContextValue::String(one) => vec![one.clone()],
            ContextValue::Strings(all) => all.clone(),
            _ => Vec::new(),
        })
        .collect()
}

/// The variables that stand for these flags, here or in a subcommand.
fn variables_of(command: &Command, flags: &[String]) -> Vec<(String, OsString)> {
    let mut found: Vec<(String, OsString)> = command
        .get_arguments()
        .filter_map(|arg| Some((arg.to_string(), arg.get_env()?.to_owned())))
        .filter(|(flag, variable)| flags.contains(flag) && std::env::var_os(variable).is_some())
        .collect();
    found.extend(command.get_subcommands().flat_map(|below| variables_of(below, flags)));
    found.sort();
    found.dedup();
    found
}

/// The error with the name of the variable in place of the flag, which the user did not type.
fn name_variables(mut error: clap::Error, causes: &[(String, OsString)]) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::PriorArg] {
        let Some(ContextValue::String(flag)) = error.get(kind) else { continue };
        if let Some((_, variable)) = causes.iter().find(|(cause, _)| cause == flag) {
            let variable = variable.to_string_lossy().into_owned();
            error.insert(kind, ContextValue::String(variable));
        }
    }
    error
}
