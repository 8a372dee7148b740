//! `tenure sessions`: connected clients.

use clap::{Args, Subcommand};
use tenure::{Error, Refusal};
use tenure_api::{Code, SessionView, SessionsQuery, brief};
use tenure_core::{Reason, SessionId};

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::{Cell, Columns, Output, Row, Style, count, messages};

/// Sessions in one response.
const PAGE: usize = 1_000;

/// List, show or end sessions (connected clients)
#[derive(Subcommand, Debug)]
#[command(
    after_help = "Examples:\n  tenure sessions ls\n  tenure sessions end s-Hk2v9 --reason \"host died\""
)]
pub(crate) enum SessionsCommand {
    /// List all sessions
    #[command(after_help = "Example:\n  tenure sessions ls")]
    Ls,
    /// Show the locks that a session holds or waits for
    #[command(after_help = "Example:\n  tenure sessions show s-1")]
    Show(Show),
    /// End a session and release all its locks
    #[command(after_help = "Example:\n  tenure sessions end s-1 --reason 'host died'")]
    End(End),
}

/// Which session to show.
#[derive(Args, Debug)]
pub(crate) struct Show {
    /// Its id
    #[arg(value_name = "ID", value_parser = id)]
    id: SessionId,
}

/// Which session to end, and why.
#[derive(Args, Debug)]
pub(crate) struct End {
    /// Its id
    #[arg(value_name = "ID", value_parser = id)]
    id: SessionId,
    /// Why; kept in the history of its locks
    #[arg(long, value_name = "TEXT", value_parser = arguments::reason)]
    reason: Reason,
}

fn id(text: &str) -> Result<SessionId, String> {
    // A session secret is `ID.SECRET`. The id is enough, and the secret must not appear in an error message.
    let id = text.split('.').next().unwrap_or_default();
    id.parse()
        .map_err(|_| "a session ID must look like s-Hk2v9 (see: tenure sessions ls)".to_owned())
}

/// Runs the subcommand.
pub(crate) fn run(arguments: SessionsCommand, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let out = connection.out();
        match arguments {
            SessionsCommand::Ls => list(connection, out).await,
            SessionsCommand::Show(show) => {
                let view = connection.connect().await?.admin().session(show.id).await?;
                if out.json { out.json(&view) } else { describe(&view, out) }
            }
            SessionsCommand::End(end) => {
                let tenure = connection.connect().await?;
                // The API accepts that a session has ended already; here it is probably a wrong id.
                if let Err(error @ Error::Refused(Refusal { code: Code::NotFound, .. })) =
                    tenure.admin().session(end.id).await
                {
                    return Err(error.into());
                }
                let ended = tenure.admin().end_session(end.id, end.reason.as_str()).await?;
                if out.json {
                    return out.json(&ended);
                }
                let released = count(ended.released, "lock");
                let cancelled = count(ended.cancelled, "waiting request");
                out.line(&format!("{}: {released} released, {cancelled} cancelled", end.id))
            }
        }
    })
}

async fn list(connection: &Connection, out: &Output) -> Result<(), Failure> {
    let tenure = connection.connect().await?;
    let mut query = SessionsQuery::default();
    query.limit = Some(PAGE);
    let mut sessions: Vec<SessionView> = Vec::new();
    loop {
        let page = tenure.admin().sessions(query.clone()).await?;
        sessions.extend(page.sessions);
        match page.next {
            Some(next) => query.after = Some(next),
            None => break,
        }
    }
    if out.json {
        return out.json(&sessions);
    }
    let rows: Vec<_> = sessions.iter().map(row).collect();
    if rows.is_empty() {
        return out.print_hint("no session is open");
    }
    let piped = &["SESSION", "NOTE", "KEY", "IDLE", "EXPIRES", "HOLDS", "WAITS"];
    let shown: &[_] = if messages::have_different_values(sessions.iter().map(|view| &view.key)) {
        &["SESSION", "IDLE", "EXPIRES", "HOLDS", "WAITS", "KEY", "NOTE"]
    } else {
        &["SESSION", "IDLE", "EXPIRES", "HOLDS", "WAITS", "NOTE"]
    };
    out.list(Columns { piped, shown, flexible: 1 }, &rows)
}

fn row(view: &SessionView) -> Row {
    vec![
        ("SESSION", Cell::new(view.id.to_string(), Style::Strong)),
        ("NOTE", view.note.as_ref().map_or("-", |note| note.as_str()).into()),
        ("KEY", view.key.as_str().into()),
        ("IDLE", brief(view.idle_for.get()).into()),
        ("EXPIRES", brief(view.expires_in.get()).into()),
        ("HOLDS", view.grant_count.to_string().into()),
        ("WAITS", view.wait_count.to_string().into()),
    ]
}

fn describe(view: &SessionView, out: &Output) -> Result<(), Failure> {
    let expires = format!("expires in {} unless kept alive", brief(view.expires_in.get()));
    out.cells(&[
        Cell::new(view.id.to_string(), Style::Strong),
        view.note.as_ref().map_or("", |note| note.as_str()).into(),
        Cell::new(format!("(key {}, {expires})", view.key), Style::Faint),
    ])?;
    for grant in &view.grants {
        out.cells(&[
            "holds".into(),
            Cell::new(grant.name.as_str(), Style::Strong),
            format!("token {}", grant.token).into(),
        ])?;
    }
    for name in &view.waits {
        out.cells(&["waits for".into(), Cell::new(name.as_str(), Style::Strong)])?;
    }
    let left_out = [
        ("holds", view.grant_count.saturating_sub(view.grants.len())),
        ("waits for", view.wait_count.saturating_sub(view.waits.len())),
    ];
    for (verb, more) in left_out.into_iter().filter(|(_, more)| *more > 0) {
        out.cells(&[Cell::new(format!("and {verb} {more} more (tenure ls)"), Style::Faint)])?;
    }
    Ok(())
}
