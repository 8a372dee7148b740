//! What clients of tables request besides commands: a row, a whole table, and the feed of changes.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{RowName, RowView, RowsPage, TableName};
use tenure_service::{Backend, Cursor, Event};
use tokio::sync::mpsc;

use super::Deployment;
use super::table_state::TableState;
use crate::world::Node;

/// How long a client waits for a read.
const PATIENCE: Duration = Duration::from_secs(10);
/// Events on their way to a reader. The others wait at the server, which disconnects readers that fall behind.
const ON_THE_WAY_MAX: usize = 2;

impl Deployment {
    /// Reads a row. Returns `None` if there was no response.
    pub(crate) async fn read_row(
        &self,
        from: &Node,
        to: usize,
        name: &RowName,
    ) -> Option<Option<RowView>> {
        let (deployment, name) = (self.clone(), name.clone());
        let reading = move |_: Node, backend: Arc<dyn Backend>| async move {
            let began = deployment.world.now();
            let row = backend.row(&name).await.ok()?;
            deployment.checker.row_read(&name, row.as_ref(), began);
            Some(row)
        };
        self.visit(from, to, PATIENCE, reading).await.ok().flatten()
    }

    /// Reads a table in pages of `limit` rows. Returns `None` if one of them could not be read.
    pub(crate) async fn read_table(
        &self,
        from: &Node,
        to: usize,
        table: &TableName,
        limit: usize,
    ) -> Option<TableState> {
        let (deployment, table) = (self.clone(), table.clone());
        let reading = move |_: Node, backend: Arc<dyn Backend>| async move {
            let began = deployment.world.now();
            let rows = all_rows(&*backend, &table, limit).await?;
            let state = TableState { table, span: began..=deployment.world.now(), rows };
            deployment.checker.table_read(&state);
            Some(state)
        };
        self.visit(from, to, PATIENCE, reading).await.ok().flatten()
    }

    /// Opens a stream of changes after a position, or from now on. Returns where it begins, and its events. The stream
    /// ends when a message is lost, and when either side ends.
    pub(crate) async fn follow(
        &self,
        from: &Node,
        to: usize,
        after: Option<Cursor>,
    ) -> Option<(Cursor, mpsc::Receiver<Event>)> {
        let (deployment, far) = (self.clone(), !self.is_at(from, to));
        let opening = move |node: Node, backend: Arc<dyn Backend>| async move {
            let after = after.unwrap_or_else(|| backend.cursor());
            let (sender, receiver) = mpsc::channel(ON_THE_WAY_MAX);
            let telling = deployment.send_changes(to, backend, after.clone(), sender, far);
            node.spawn(Box::pin(telling));
            Some((after, receiver))
        };
        self.visit(from, to, PATIENCE, opening).await.ok().flatten()
    }

    async fn send_changes(
        self,
        server: usize,
        backend: Arc<dyn Backend>,
        after: Cursor,
        sender: mpsc::Sender<Event>,
        far: bool,
    ) {
        let mut changes = backend.changes(Some(after));
        drop(backend);
        loop {
            let event = tokio::select! {
                biased;
                () = sender.closed() => return,
                event = changes.next() => event,
            };
            let is_last = matches!(event, Event::Slow | Event::Stopping);
            let arrives = !far || self.travel(server).await;
            if !arrives || sender.send(event).await.is_err() || is_last {
                return;
            }
        }
    }
}

async fn all_rows(backend: &dyn Backend, table: &TableName, limit: usize) -> Option<Vec<RowView>> {
    let (mut rows, mut after) = (Vec::new(), String::new());
    loop {
        let page = RowsPage { table, prefix: "", topic: None, after: &after, limit };
        let view = backend.rows(&page, &[String::new()]).await.ok()?;
        rows.extend(view.rows);
        match view.next {
            Some(next) => after = next.as_str().to_owned(),
            None => return Some(rows),
        }
    }
}
