//! Forwards the commands of this node's clients to the leader, one batch after the other. The replies come from this
//! node's own state machine when it applies the batch, so what a node has acknowledged can also be read there.
//!
//! A batch is for one term. It is sent until the leader of that term has it. When the term is over, the log shows
//! whether the batch was committed; if not, it never will be.

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_core::{Command, Unready};

use super::context::{ClusterContext, LEADER_RETRY_DELAY, NO_QUORUM_AFTER};
use super::membership::Leadership;
use super::message::{ForwardedBatch, Request};
use crate::proposal::for_format;
use crate::proposer::drain_queue;
use crate::queue::Disconnect;
use crate::runtime::{Instant, sleep, timeout};

/// How often the forwarder checks whether the node is stopping.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a stopping node goes on to forward commands that it had accepted.
const STOP_FORWARDING_MAX: Duration = Duration::from_secs(1);

/// Forwards commands until the node stops.
pub(super) async fn run(context: &ClusterContext, stopping: &AtomicBool) {
    // Without the limit a node that is cut off would send its last batch forever: it learns of no other term.
    tokio::select! {
        biased;
        () = forward_batches(context, stopping) => {}
        () = stop_deadline(stopping) => {}
    }
}

async fn forward_batches(context: &ClusterContext, stopping: &AtomicBool) {
    // Since when commands wait although the leader cannot be reached. The node may still receive its heartbeats.
    let mut stuck: Option<Instant> = None;
    loop {
        if !context.queue().is_empty() {
            context.queue().collect_keep_alives(|| context.state_machine.session_count()).await;
            if let Ok(leadership) = timeout(STOP_CHECK_INTERVAL, reachable_leader(context)).await {
                stuck = None;
                forward_next(context, leadership).await;
            } else if stuck.get_or_insert_with(Instant::now).elapsed() >= NO_QUORUM_AFTER {
                context.queue().fail_pending(Unready::NoQuorum);
            }
        } else if !stopping.load(Ordering::Acquire) {
            stuck = None;
            context.queue().woken().await;
        } else if context.queue().forwarded_for(Instant::now()).is_some() {
            sleep(LEADER_RETRY_DELAY).await;
        } else {
            return;
        }
    }
}

async fn stop_deadline(stopping: &AtomicBool) {
    while !stopping.load(Ordering::Acquire) {
        sleep(STOP_CHECK_INTERVAL).await;
    }
    sleep(STOP_FORWARDING_MAX).await;
}

// Commands in the queue have not been sent. They stay there until a leader can be reached.
async fn forward_next(context: &ClusterContext, leadership: Leadership) {
    if context.state_machine.term() > leadership.term {
        // openraft has not reported the new leader yet. A batch for the old one would never be settled.
        return sleep(LEADER_RETRY_DELAY).await;
    }
    if !context.queue().can_forward() {
        // A new term or a snapshot also makes room, and does not wake this task.
        return timeout(LEADER_RETRY_DELAY, context.queue().woken()).await.unwrap_or_default();
    }
    let mut drained = drain_queue(&context.state_machine, disconnect_command);
    if drained.commands.is_empty() {
        return;
    }
    // An older leader must be able to decode the batch. Each leader converts it to the format of the log.
    if let Some(known) =
        leadership.leader.and_then(|leader| context.versions().format_max_of(leader))
    {
        drained.commands = for_format(drained.commands, known);
    }
    let (id, commands) = context.queue().forward(leadership.term, drained);
    forward(context, ForwardedBatch { term: leadership.term, id, commands }).await;
}

// The client may have connected to another node by now, which then announces it.
fn disconnect_command(disconnect: &Disconnect, in_session: bool) -> Command {
    match disconnect.returning {
        true if in_session && disconnect.is_connection_lost() => disconnect.absent(false),
        true => Command::AnnounceListeners { tickets: vec![disconnect.ticket], open: false },
        false => Command::Detach(disconnect.detach()),
    }
}

/// Waits for a leader that can be reached.
async fn reachable_leader(context: &ClusterContext) -> Leadership {
    loop {
        let leadership = context.membership.leadership();
        match leadership.leader {
            Some(leader) if leader == context.membership.node => return leadership,
            Some(leader) => {
                if let Some(connection) = context.connection(leader) {
                    tokio::select! {
                        biased;
                        () = connection.connected() => return leadership,
                        () = context.membership.changed() => {}
                    }
                } else {
                    context.membership.changed().await;
                }
            }
            None => context.membership.changed().await,
        }
    }
}

async fn forward(context: &ClusterContext, mut batch: ForwardedBatch) {
    loop {
        let leadership = context.membership.leadership();
        if leadership.term != batch.term {
            return;
        }
        if leadership.leader == Some(context.membership.node) {
            match context.inbox.receive(batch) {
                Ok(()) => return,
                Err(rejected) => batch = rejected,
            }
        } else if let Some(connection) =
            leadership.leader.and_then(|leader| context.connection(leader))
        {
            let request = Request::Forward(Cow::Borrowed(&batch));
            let sending = async {
                tokio::select! {
                    biased;
                    accepted = connection.call(&request) => accepted == Ok(true),
                    () = context.membership.changed() => false,
                }
            };
            if sending.await {
                return;
            }
        }
        sleep(LEADER_RETRY_DELAY).await;
    }
}
