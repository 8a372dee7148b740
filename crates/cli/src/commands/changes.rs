//! `tenure changes`: prints changes of locks, rows and resources. Other commands use its output, too.

use std::time::{Duration, SystemTime};

use clap::{Args, ValueEnum};
use tenure::{ChangeStream, Changes, Cursor, Event, Tenure};
use tenure_api::{ActionName, ChangeEvent, ChangesSeen, RowActionName, StatusName, brief};

use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::Failure;
use crate::local_time;
use crate::output::{self, Cell, Output, Style, clean, json_line, messages, reader};

/// The stream does not mark the end of the stored changes, so `--until` also ends after this long without one.
const QUIET_TIME_MAX: Duration = Duration::from_secs(2);

/// Print changes of locks, rows and resources in order
#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  tenure --json changes --table invoice --consumer billing | ./bill\n\
                        prints each change of an invoice at least once, however often it is started."
)]
pub(crate) struct ChangesArgs {
    /// Only these kinds, separated by commas [default: all, or rows with --table or --topic]
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    kind: Vec<Kind>,
    /// Only rows of this table
    #[arg(long, value_name = "TABLE")]
    table: Option<String>,
    /// Only rows with this topic
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only lock names, row keys and resource ids with this prefix
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    /// Include the previous value of each row
    #[arg(long)]
    previous: bool,
    #[command(flatten)]
    start: Start,
    /// Continue where this consumer stopped; its position is stored. For a new consumer --after or --since sets the start
    #[arg(long, value_name = "NAME", conflicts_with = "until")]
    consumer: Option<String>,
}

/// Where the changes begin, and whether they are printed with their times.
#[derive(Args, Debug)]
pub(super) struct Start {
    /// Continue after this cursor (printed by --json); 0: from the oldest stored change
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// Begin in the past: 10m, 03:12 or 2026-12-26T03:12, in local time unless it has an offset. Implies --times
    #[arg(long, value_name = "TIME", value_parser = local_time::parse, conflicts_with = "after")]
    since: Option<SystemTime>,
    /// End at this time. For breaks, losses and bad waits only, see: tenure incidents
    #[arg(long, value_name = "TIME", value_parser = local_time::parse, requires = "since")]
    until: Option<SystemTime>,
    /// Begin each piped line with its time in UTC. A terminal always shows the local time
    #[arg(long)]
    times: bool,
}

impl Start {
    pub(super) fn is_now(&self) -> bool {
        self.after.is_none() && self.since.is_none()
    }

    /// The changes from this start on. Prints a message if they are no longer stored.
    pub(super) async fn apply(
        &self,
        changes: Changes,
        tenure: &Tenure,
    ) -> Result<Changes, Failure> {
        local_time::check_order(self.since, self.until)?;
        let Some(since) = self.since else {
            return Ok(match &self.after {
                Some(cursor) => changes.from(Cursor::from(cursor.clone())),
                None => changes,
            });
        };
        let stored = tenure.admin().info().await?.changes_since;
        let stored =
            SystemTime::from(stored.ok_or_else(|| Failure::usage(tenure::SERVER_TOO_OLD))?);
        if stored > since {
            output::print_message(&format!(
                "--since is too early: changes are stored since {}, so earlier ones are not shown",
                local_time::format(stored)
            ));
        }
        Ok(changes.from(Cursor::before(since)))
    }

    /// The next event, unless `--until` is reached.
    async fn next(&self, changes: &mut ChangeStream) -> Result<Option<Event>, Failure> {
        let Some(until) = self.until else { return Ok(changes.next().await.transpose()?) };
        let left = until.duration_since(SystemTime::now()).unwrap_or_default();
        let event = tokio::time::timeout(left + QUIET_TIME_MAX, changes.next()).await;
        Ok(event.ok().flatten().transpose()?.filter(|event| match event {
            Event::Change { change, .. } => change.at().map(SystemTime::from) <= Some(until),
            _ => true,
        }))
    }

    /// The time before the line of a change. Programs may read piped lines, so those get it only on request.
    fn time_of(&self, change: &ChangeEvent, out: &Output) -> Option<Cell> {
        let time = match out.is_interactive() {
            true => change.at().map(|at| local_time::format(at.into())),
            false if self.times || self.since.is_some() => change.at().map(|at| at.to_string()),
            false => return None,
        };
        Some(Cell::new(time.as_deref().unwrap_or("-"), Style::Faint))
    }
}

/// Kinds of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Lock,
    Row,
    Resource,
}

/// Prints changes until it is interrupted.
pub(crate) fn run(arguments: ChangesArgs, global: &Global) -> Result<(), Failure> {
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let (start, out) = (&arguments.start, connection.out());
        let changes = start.apply(arguments.view(&tenure), &tenure).await?;
        match &arguments.consumer {
            Some(name) => consume(changes, name, start, out).await,
            None => follow(changes.stream().await?, start, out).await,
        }
    })
}

impl ChangesArgs {
    fn view(&self, tenure: &Tenure) -> Changes {
        let mut changes = tenure.changes().prefix(&self.prefix);
        if self.kind.contains(&Kind::Lock) {
            changes = changes.locks();
        }
        if self.kind.contains(&Kind::Row) {
            changes = changes.rows();
        }
        if self.kind.contains(&Kind::Resource) {
            changes = changes.resources();
        }
        if let Some(table) = &self.table {
            changes = changes.table(table);
        }
        if let Some(topic) = &self.topic {
            changes = changes.topic(topic);
        }
        if self.previous { changes.previous() } else { changes }
    }
}

/// Prints changes until it is interrupted.
pub(super) async fn follow(
    mut changes: ChangeStream,
    start: &Start,
    out: &Output,
) -> Result<(), Failure> {
    let showing = async {
        while let Some(event) = start.next(&mut changes).await? {
            show(event, start, out)?;
        }
        Ok(())
    };
    reader::run_until_closed(showing).await
}

/// Prints changes for a consumer, and stores its position after each of them.
async fn consume(changes: Changes, name: &str, start: &Start, out: &Output) -> Result<(), Failure> {
    let mut changes = changes.consumer(name).await?;
    if changes.is_new() && start.is_now() && !out.quiet && output::is_stderr_terminal() {
        output::print_message(&format!(
            "{} is a new consumer and starts now (with --after 0, a new consumer starts at the oldest stored change)",
            clean(name)
        ));
    }
    let showing = async {
        while let Some(event) = changes.next().await {
            show(event?, start, out)?;
            changes.commit();
        }
        Ok(())
    };
    let shown = reader::run_until_closed(showing).await;
    // Also if the pipe was closed: the position must still be stored.
    let closed = changes.close().await;
    shown?;
    Ok(closed?)
}

fn show(event: Event, start: &Start, out: &Output) -> Result<(), Failure> {
    match event {
        Event::Change { cursor, change } if out.json => {
            out.json(&ChangesSeen::builder().cursor(cursor.to_string()).change(change).build())
        }
        Event::Change { change, .. } => {
            let cells = match change {
                ChangeEvent::Lock { .. } => of_lock(&change),
                ChangeEvent::Row { .. } => of_row(&change),
                ChangeEvent::Resource { .. } => of_resource(&change),
            };
            out.cells(&Vec::from_iter(start.time_of(&change, out).into_iter().chain(cells)))
        }
        missing => {
            output::print_message(
                "changes are missing here, they are no longer stored (current state: tenure ls, tenure table rows)",
            );
            let cursor = missing.cursor().to_string();
            let answer = tenure_api::Changes::builder()
                .changes(Vec::new())
                .cursor(cursor)
                .resync(true)
                .build();
            if out.json { out.json(&answer) } else { Ok(()) }
        }
    }
}

fn of_lock(change: &ChangeEvent) -> Vec<Cell> {
    let ChangeEvent::Lock { name, action, token, owner, note, by, reason, waited, held, .. } =
        change
    else {
        return Vec::new();
    };
    let style = match action {
        ActionName::Granted => Style::Good,
        ActionName::Queued | ActionName::Released | ActionName::Left => Style::Plain,
        _ => Style::Alert,
    };
    let mut line = vec![
        Cell::new(format!("{:<13}", action.as_str()), style),
        Cell::new(name.as_str(), Style::Strong),
    ];
    line.extend(token.map(|token| Cell::new(format!("token {token}"), Style::Faint)));
    line.extend(owner.as_ref().map(|owner| messages::holder_name(note.as_ref(), owner).into()));
    line.extend(
        waited.map(|waited| Cell::new(format!("waited {}", brief(waited.get())), Style::Faint)),
    );
    line.extend(held.map(|held| Cell::new(format!("held {}", brief(held.get())), Style::Faint)));
    line.extend(by.as_ref().map(|by| Cell::new(format!("by {by}"), Style::Alert)));
    line.extend(reason.as_ref().map(|reason| Cell::from(format!("\"{reason}\""))));
    line
}

fn of_row(change: &ChangeEvent) -> Vec<Cell> {
    let ChangeEvent::Row { table, key, action, revision, topic, value, previous, .. } = change
    else {
        return Vec::new();
    };
    let style = match action {
        RowActionName::Create => Style::Good,
        RowActionName::Delete => Style::Alert,
        _ => Style::Plain,
    };
    let mut line = vec![
        Cell::new(format!("{:<13}", action.as_str()), style),
        Cell::new(format!("{table}/{key}"), Style::Strong),
        Cell::new(format!("revision {revision}"), Style::Faint),
    ];
    line.extend(topic.as_ref().map(|topic| Cell::new(format!("about {topic}"), Style::Faint)));
    line.extend(value.as_ref().map(|value| json_line(value.as_str()).into()));
    let previous = previous.iter().flatten();
    line.extend(
        previous.map(|was| Cell::new(format!("was {}", json_line(was.as_str())), Style::Faint)),
    );
    line
}

fn of_resource(change: &ChangeEvent) -> Vec<Cell> {
    let ChangeEvent::Resource { resource, id, action, revision, owner, reason, value, .. } = change
    else {
        return Vec::new();
    };
    let style = match action {
        StatusName::Active => Style::Good,
        StatusName::Error | StatusName::Gone => Style::Alert,
        _ => Style::Plain,
    };
    let mut line = vec![
        Cell::new(format!("{:<13}", action.as_str()), style),
        Cell::new(format!("{resource}/{id}"), Style::Strong),
        Cell::new(format!("revision {revision}"), Style::Faint),
    ];
    line.extend(owner.map(|owner| Cell::new(format!("by {owner}"), Style::Faint)));
    line.extend(value.as_ref().map(|value| json_line(value.as_str()).into()));
    line.extend(reason.as_ref().map(|reason| Cell::from(format!("\"{reason}\""))));
    line
}
