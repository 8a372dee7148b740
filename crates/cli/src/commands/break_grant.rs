//! `tenure break`: ends a grant by force.

use clap::Args;
use tenure::{Error, Tenure, Whose};
use tenure_api::{BreakAnswer, Code, LockView, brief};
use tenure_core::{LockName, Reason, Token};

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::output::{clean, count, messages, terminal};

/// Take a lock from its holder by force
///
/// The next waiting client gets the lock at once. `tenure lock` stops the old command within a second, but a paused
/// process cannot be stopped: only the fencing token protects your data from it. To ask the holder instead: tenure
/// recall. On a terminal the holder is shown and you are asked for confirmation; a script gives --token or --any.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  tenure break deploy --token 17 --reason \"host died\"\n  tenure break nightly --any --reason \"run it again\""
)]
pub(crate) struct BreakArgs {
    /// The lock
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    name: LockName,
    /// The token of the holder, as shown by tenure who
    #[arg(long, value_name = "N", value_parser = arguments::token)]
    token: Option<Token>,
    /// End all current grants, and any delay that keeps the lock unavailable; allows a rerun of a scheduled job
    #[arg(long, conflicts_with = "token")]
    any: bool,
    /// Why; kept in the history of the lock
    #[arg(long, value_name = "TEXT", value_parser = arguments::reason)]
    reason: Reason,
}

impl BreakArgs {
    /// The grant that the command line names.
    fn whose(&self) -> Option<Whose> {
        if self.any { Some(Whose::Anyone) } else { self.token.map(Whose::Token) }
    }
}

/// Breaks it.
pub(crate) fn run(arguments: BreakArgs, global: &Global) -> Result<(), Failure> {
    let is_interactive = terminal::can_confirm();
    let whose = arguments.whose();
    if whose.is_none() && !is_interactive {
        let name = crate::output::shell_word(arguments.name.as_str());
        return Err(Failure::usage(format!(
            "without a terminal, you must choose the holder: give its --token N, or --any (see: tenure who {name})"
        )));
    }
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let BreakArgs { name, reason, .. } = arguments;
        let whose =
            if is_interactive { Some(confirm_break(&tenure, &name, whose).await?) } else { whose };
        let whose = whose.expect("without a terminal it was checked for");
        let answer = tenure.admin().break_grant(name.clone(), whose, reason.as_str()).await;
        let answer = answer.map_err(|error| not_broken(&name, whose, error))?;
        let out = connection.out();
        if out.json {
            return out.json(&answer);
        }
        if out.quiet {
            return Ok(());
        }
        out.line(&broken(&name, whose, &answer))
    })
}

fn not_broken(name: &LockName, whose: Whose, error: Error) -> Failure {
    match (error, whose) {
        (Error::Refused(refusal), Whose::Token(token)) if refusal.code == Code::Held => {
            let name = clean(name.as_str());
            let detail = clean(&refusal.detail);
            let why = format!(
                "{name}: token {token} does not hold the lock, so nothing was broken: {detail} (see: tenure who)"
            );
            Failure::new(Exit::No, why)
        }
        (other, _) => Failure::from(other),
    }
}

/// What was broken, and whether the lock has a new holder.
fn broken(name: &LockName, whose: Whose, answer: &BreakAnswer) -> String {
    let name = clean(name.as_str());
    let next = if answer.next_granted {
        "the next waiting client has the lock"
    } else {
        "the lock is not held now"
    };
    match (whose, answer.broken) {
        (Whose::Token(_), 0) => format!("{name}: there was nothing to break"),
        (Whose::Token(token), _) => format!("{name}: token {token} broken, {next}"),
        (Whose::Anyone, 0) if answer.next_granted => format!("{name}: {next}"),
        (Whose::Anyone, 0) if answer.opened => {
            format!("{name}: it was not held; its delay has ended")
        }
        (Whose::Anyone, 0) => format!(
            "{name}: nothing changed: no lock of this name is held or delayed (see: tenure ls)"
        ),
        (Whose::Anyone, holders) => format!("{name}: {} broken, {next}", count(holders, "grant")),
    }
}

/// Shows the holder and asks for confirmation, unless the lock is not held.
async fn confirm_break(
    tenure: &Tenure,
    name: &LockName,
    whose: Option<Whose>,
) -> Result<Whose, Failure> {
    let view = tenure.why(name.clone()).await?;
    let (meant, is) = match whose {
        Some(Whose::Anyone) if view.holders.is_empty() => return Ok(Whose::Anyone),
        Some(Whose::Anyone) => (Whose::Anyone, format!("is {}", messages::describe_holders(&view))),
        Some(Whose::Token(token)) => held_by(&view, which(&view, Some(token))?),
        None => held_by(&view, which(&view, None)?),
    };
    if terminal::confirm(&format!("{} {is}. Break it?", clean(name.as_str())))? {
        return Ok(meant);
    }
    Err(Failure::new(Exit::No, "not confirmed, so nothing was broken"))
}

/// The grant with this token, which exists, and a description of its holder.
fn held_by(view: &LockView, token: Token) -> (Whose, String) {
    let held = view.holders.iter().find(|held| held.holder.token == token);
    let holder = &held.expect("it was found there").holder;
    let who = messages::holder_name(holder.note.as_ref(), &holder.owner);
    let held_for = brief(holder.held_for.get());
    (Whose::Token(token), format!("is held by {who} for {held_for} (token {token})"))
}

/// The token of the grant to break: the given one, or that of the only holder.
fn which(view: &LockView, token: Option<Token>) -> Result<Token, Failure> {
    let name = clean(view.name.as_str());
    let held = |token: Token| view.holders.iter().any(|holder| holder.holder.token == token);
    match (token, view.holders.as_slice()) {
        (_, []) => {
            let why =
                format!("{name}: there is nothing to break ({})", messages::describe_holders(view));
            Err(Failure::new(Exit::No, why))
        }
        (Some(token), _) if held(token) => Ok(token),
        (Some(token), _) => {
            let why = format!(
                "{name}: token {token} does not hold the lock, so nothing was broken (see: tenure who)"
            );
            Err(Failure::new(Exit::No, why))
        }
        (None, [only]) => Ok(only.holder.token),
        (None, _) => Err(Failure::usage(format!(
            "{name} has several holders: give --token N (see: tenure who)"
        ))),
    }
}
