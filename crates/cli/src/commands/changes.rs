//! `tenure changes`: prints changes of locks, rows and resources. Other commands use its output, too.

use clap::{Args, ValueEnum};
use tenure::{Changes, Cursor, Event, Tenure};
use tenure_api::{ActionName, ChangeEvent, ChangesSeen, RowActionName, StatusName};

use crate::arguments::Global;
use crate::connection::Connection;
use crate::failure::Failure;
use crate::output::{
    self, Cell, Output, Style, clean, format_duration, json_line, messages, reader,
};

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
    /// Continue after this cursor (printed by --json); 0: from the oldest stored change
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// Continue where this consumer stopped; its position is stored. For a new consumer --after sets the start
    #[arg(long, value_name = "NAME")]
    consumer: Option<String>,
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
        let changes = arguments.view(&tenure);
        match &arguments.consumer {
            Some(name) => {
                let begins_now = arguments.after.is_none();
                consume(changes, name, begins_now, connection.out()).await
            }
            None => follow(changes, connection.out()).await,
        }
    })
}

impl ChangesArgs {
    fn view(&self, tenure: &Tenure) -> Changes {
        let mut changes = after(tenure.changes(), self.after.clone()).prefix(&self.prefix);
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

/// The changes after a cursor, if there is one.
pub(super) fn after(changes: Changes, cursor: Option<String>) -> Changes {
    match cursor {
        Some(cursor) => changes.from(Cursor::from(cursor)),
        None => changes,
    }
}

/// Prints changes until it is interrupted.
pub(super) async fn follow(changes: Changes, out: &Output) -> Result<(), Failure> {
    let mut changes = changes.stream().await?;
    let showing = async {
        while let Some(event) = changes.next().await {
            show(event?, out)?;
        }
        Ok(())
    };
    reader::run_until_closed(showing).await
}

/// Prints changes for a consumer, and stores its position after each of them.
async fn consume(
    changes: Changes,
    name: &str,
    begins_now: bool,
    out: &Output,
) -> Result<(), Failure> {
    let mut changes = changes.consumer(name).await?;
    if changes.is_new() && begins_now && !out.quiet && output::is_stderr_terminal() {
        output::print_message(&format!(
            "{} is a new consumer and starts now (--after 0: with the oldest stored change)",
            clean(name)
        ));
    }
    let showing = async {
        while let Some(event) = changes.next().await {
            show(event?, out)?;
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

fn show(event: Event, out: &Output) -> Result<(), Failure> {
    show_behind(&[], event, out)
}

/// Prints an event after other cells, such as the time.
pub(super) fn show_behind(first: &[Cell], event: Event, out: &Output) -> Result<(), Failure> {
    let line = |cells: Vec<Cell>| out.cells(&[first, &cells].concat());
    match event {
        Event::Change { cursor, change } if out.json => {
            out.json(&ChangesSeen { cursor: cursor.to_string(), change })
        }
        Event::Change { change: change @ ChangeEvent::Lock { .. }, .. } => line(of_lock(&change)),
        Event::Change { change: change @ ChangeEvent::Row { .. }, .. } => line(of_row(&change)),
        Event::Change { change, .. } => line(of_resource(&change)),
        missing => {
            output::print_message(
                "changes are missing here, they are no longer stored (current state: tenure ls, tenure table rows)",
            );
            let cursor = missing.cursor().to_string();
            let answer = tenure_api::Changes { changes: Vec::new(), cursor, resync: true };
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
    line.extend(waited.map(|waited| {
        Cell::new(format!("waited {}", format_duration(waited.get())), Style::Faint)
    }));
    line.extend(
        held.map(|held| Cell::new(format!("held {}", format_duration(held.get())), Style::Faint)),
    );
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
    let ChangeEvent::Resource { resource, id, action, revision, owner, reason, value } = change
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
