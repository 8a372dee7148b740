//! Wakes the schedulers of a job when a run ends or a rerun is allowed. One reader of the feed serves all of them, so a
//! change costs the same beside any number.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_core::{Action, Change, LockName, Purpose};
use tenure_runtime::Runtime;
use tokio::sync::watch;

use crate::{Backend, Event, Subscription};

/// The jobs that are waited for; `None` while no task reads the feed.
#[derive(Debug, Default)]
pub(crate) struct JobSignals(Mutex<Option<BTreeMap<LockName, watch::Sender<()>>>>);

/// The first change of a job after [`JobSignals::subscribe`].
pub(crate) struct JobSignal<'a> {
    signals: &'a JobSignals,
    name: &'a LockName,
    /// `None` only while it is dropped.
    receiver: Option<watch::Receiver<()>>,
}

impl JobSignals {
    pub(crate) fn subscribe<'a>(
        self: &'a Arc<Self>,
        name: &'a LockName,
        backend: &dyn Backend,
        runtime: &dyn Runtime,
    ) -> JobSignal<'a> {
        let mut jobs = self.0.lock();
        let jobs = jobs.get_or_insert_with(|| {
            runtime.spawn(Box::pin(self.clone().read_feed(backend.changes(None))));
            BTreeMap::new()
        });
        let receiver = Some(jobs.entry(name.clone()).or_default().subscribe());
        JobSignal { signals: self, name, receiver }
    }

    /// Ends when no job is waited for, or changes are missing. A sender that is dropped wakes its receivers.
    async fn read_feed(self: Arc<Self>, mut feed: Subscription) {
        loop {
            let event = feed.next().await;
            let mut all = self.0.lock();
            match (event, all.as_mut()) {
                (Event::Changes(changes), Some(jobs)) if !jobs.is_empty() => {
                    for name in changes.iter().filter_map(|(_, change)| changed_job(change)) {
                        jobs.remove(name);
                    }
                }
                _ => return *all = None,
            }
        }
    }
}

impl JobSignal<'_> {
    pub(crate) async fn changed(&mut self) {
        if let Some(receiver) = &mut self.receiver {
            let _closed = receiver.changed().await;
        }
    }
}

impl Drop for JobSignal<'_> {
    fn drop(&mut self) {
        self.receiver = None;
        if let Some(jobs) = self.signals.0.lock().as_mut()
            && jobs.get(self.name).is_some_and(watch::Sender::is_closed)
        {
            jobs.remove(self.name);
        }
    }
}

fn changed_job(change: &Change) -> Option<&LockName> {
    let Change::Lock(change) = change else { return None };
    let matters = match change.action {
        Action::Opened => true,
        Action::Queued | Action::Granted | Action::Left => false,
        _ => change.attributes.as_ref().is_some_and(|it| it.purpose == Some(Purpose::Job)),
    };
    matters.then_some(&change.name)
}
