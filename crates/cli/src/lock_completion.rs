//! Completes the names of locks in a shell. The completion scripts call this program for them.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, Command};
use tenure_api::LocksQuery;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::arguments::{Global, LOCK_NAMES};
use crate::connection::Connection;
use crate::output::shell_word;

/// Name of the internal command that prints names.
pub(crate) const NAME: &str = "__locks";
/// The user waits for the list, so a server that is slow or away is given up soon.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Most names in a list.
const NAMES_MAX: usize = 100;

/// Completes names before the generated function completes flags. `--` ends the names, and bash splits a word at a
/// colon, so that only a part of the name would be known.
const BASH: &str = r#"
_tenure_locks() {
    _tenure "$@"
    local word command=
    case "$2" in -*) return ;; esac
    case "$3" in OPTIONS) return ;; esac
    for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
        case "$word" in
            --) return ;;
            COMMANDS) command=$word ;;
        esac
    done
    [[ -n $command && "${COMP_LINE:0:COMP_POINT}" == *[[:space:]]"$2" ]] || return
    local IFS=$'\n'
    local locks=( $("$1" __locks "$2" 2>/dev/null) )
    [[ ${#locks[@]} -eq 0 ]] || COMPREPLY=( "${locks[@]}" )
}
complete -F _tenure_locks -o bashdefault -o default tenure
"#;
const ZSH: &str = r#"
_tenure_locks() {
    local -a locks
    locks=(${(f)"$(tenure __locks "$PREFIX" 2>/dev/null)"})
    compadd "$@" -a locks
}
"#;
const FISH: &str = r#"
function __fish_tenure_locks
    tenure __locks (commandline -ct) 2>/dev/null
end
complete -c tenure -n "__fish_tenure_using_subcommand COMMANDS; and not contains -- -- (commandline -opc)" -f -a "(__fish_tenure_locks)"
"#;

/// The script for bash with names of locks.
pub(crate) fn for_bash(script: &str, program: &Command) -> String {
    let options: Vec<_> = with_locks(program).flat_map(options_with_values).collect();
    let added = BASH.replace("OPTIONS", &options.join("|"));
    format!("{script}{}", added.replace("COMMANDS", &names(program, "|")))
}

/// The script for zsh with names of locks.
pub(crate) fn for_zsh(script: &str) -> String {
    let (first, rest) = script.split_once('\n').unwrap_or((script, ""));
    format!("{first}\n{ZSH}{}", rest.replace(":_users'", ":_tenure_locks'"))
}

/// The script for fish with names of locks.
pub(crate) fn for_fish(script: &str, program: &Command) -> String {
    let script = script.replace("__fish_complete_users", "__fish_tenure_locks");
    format!("{script}{}", FISH.replace("COMMANDS", &names(program, " ")))
}

fn is_lock(arg: &Arg) -> bool {
    arg.get_value_hint() == LOCK_NAMES
}

/// The commands with the name of a lock as an argument.
fn with_locks(program: &Command) -> impl Iterator<Item = &Command> {
    program.get_subcommands().filter(|command| command.get_positionals().any(is_lock))
}

fn names(program: &Command, separator: &str) -> String {
    with_locks(program).map(Command::get_name).collect::<Vec<_>>().join(separator)
}

/// The flags that a value follows, unless it is the name of a lock.
fn options_with_values(command: &Command) -> Vec<String> {
    let options = command.get_opts().filter(|arg| arg.get_action().takes_values() && !is_lock(arg));
    let long = |arg: &Arg| arg.get_long().map(|long| format!("--{long}"));
    let short = |arg: &Arg| arg.get_short().map(|short| format!("-{short}"));
    options.flat_map(|arg| long(arg).into_iter().chain(short(arg))).collect()
}

/// Prints names that begin with the argument, one per line. Without a server there are none, and no message.
pub(crate) fn print_names(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let prefix = arguments.next().and_then(|word| word.into_string().ok()).unwrap_or_default();
    for name in find(&prefix).unwrap_or_default() {
        println!("{name}");
    }
    ExitCode::SUCCESS
}

fn find(prefix: &str) -> Option<Vec<String>> {
    let settings = Global { connect_timeout: Some(RESPONSE_TIMEOUT), ..Global::default() };
    let connection = Connection::new(&settings).ok()?;
    // A database would have to be opened, and a data directory locked.
    if !connection.uses_server() {
        return None;
    }
    let runtime = Builder::new_current_thread().enable_all().build().ok()?;
    let list = async {
        let mut query = LocksQuery::default();
        query.limit = Some(NAMES_MAX);
        connection.connect().await.ok()?.list(prefix, query).await.ok()
    };
    let listed = runtime.block_on(async { timeout(RESPONSE_TIMEOUT, list).await });
    // A name lookup that still runs must not delay the exit.
    runtime.shutdown_background();
    let names = listed.ok()??.locks.into_iter().map(|lock| lock.name.to_string());
    // Bash inserts a name as it is: special characters could run a command, and a hyphen would begin a flag.
    Some(names.filter(|name| !name.starts_with('-') && shell_word(name) == *name).collect())
}
