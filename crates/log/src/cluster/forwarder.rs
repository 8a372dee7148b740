//! Forwards the commands of this node's clients to the leader, in batches.
//!
//! A command must be applied at most once, although connections break and leaders change. So each batch has a sequence
//! number, and is valid for one Raft term only. It is repeated until the leader of that term has accepted it, or the
//! term is over. The leader accepts each number once and in order. Batches are pipelined, and after a failure all that
//! are not yet accepted are sent again (go-back-N).
//!
//! The leader's acceptance does not mean that a batch is committed. The replies come from this node's own state machine
//! when it applies the batch, so what a node has acknowledged can also be read there. Until then, the callers wait in
//! `forwarded_batches`.
//!
//! For example, this node sends batch 7 for term 3, and the leader crashes. The batch is not sent to the next leader.
//! If it has survived in the log, this node applies it and replies as usual. If this node first applies an entry of
//! term 4, batch 7 can never take effect, because terms in a log never decrease. Its callers are then told for certain
//! that their commands were not executed, and can safely send them again.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_core::{Command, Unready};

use super::context::{ClusterContext, LEADER_RETRY_DELAY, NO_QUORUM_AFTER};
use super::membership::Leadership;
use super::message::{ForwardedBatch, Request};
use super::peer_connection::{PIPELINED_CALLS_MAX, PeerConnection};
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
    // When commands began to wait for a connection to the leader. This needs its own timer: if only this direction is
    // broken, heartbeats still arrive, and the node seems healthy.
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
            // The node is stopping, but a forwarded batch still has no result.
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

// Called only when the leader can be reached. Until then commands stay in the queue, where they are known not to have
// been executed.
async fn forward_next(context: &ClusterContext, leadership: Leadership) {
    if context.state_machine.term() > leadership.term {
        // This node has applied an entry of a newer term than openraft reports. The batches of the old term were failed
        // at that entry, so one that is added now would get no result.
        return sleep(LEADER_RETRY_DELAY).await;
    }
    if !context.queue().can_forward() {
        // Too much is in flight. The wait has a limit, because a new term or a snapshot makes room without waking this
        // task.
        return timeout(LEADER_RETRY_DELAY, context.queue().woken()).await.unwrap_or_default();
    }
    let Some(batch) = take_batch(context, leadership) else { return };
    if leadership.leader == Some(context.membership.node) {
        forward_to_self(context, batch).await;
    } else {
        forward_to_peer(context, leadership, batch).await;
    }
}

fn take_batch(context: &ClusterContext, leadership: Leadership) -> Option<ForwardedBatch> {
    let drained = drain_queue(&context.state_machine, disconnect_command);
    if drained.commands.is_empty() {
        return None;
    }
    let (id, commands) = context.queue().forward(leadership.term, drained);
    Some(ForwardedBatch { term: leadership.term, id, commands })
}

// The command for a waiter whose connection has closed. A client that can return may already be at another node, so its
// request is not cancelled: that node gets time to announce in the log that it has the client.
fn disconnect_command(disconnect: &Disconnect, in_session: bool) -> Command {
    match disconnect.returning {
        true if in_session && disconnect.is_connection_lost() => disconnect.absent(false),
        true => Command::AnnounceListeners { tickets: vec![disconnect.ticket], open: false },
        false => Command::Detach(disconnect.detach()),
    }
}

/// Waits for a leader that can be reached.
async fn reachable_leader(context: &ClusterContext) -> Leadership {
    while context.has_old_format() {
        sleep(LEADER_RETRY_DELAY).await;
    }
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

async fn forward_to_self(context: &ClusterContext, mut batch: ForwardedBatch) {
    while context.membership.leadership().term == batch.term
        && let Err(rejected) = context.inbox.receive(batch)
    {
        batch = rejected;
        sleep(LEADER_RETRY_DELAY).await;
    }
}

/// Forwards this batch and further ones, until the leader has accepted all or its term has ended.
async fn forward_to_peer(context: &ClusterContext, leadership: Leadership, first: ForwardedBatch) {
    let mut unaccepted = VecDeque::from([first]);
    while context.membership.leadership().term == leadership.term {
        if let Some(connection) = leadership.leader.and_then(|leader| context.connection(leader)) {
            tokio::select! {
                biased;
                () = context.membership.changed() => {}
                () = send_batches(context, leadership, &connection, &mut unaccepted) => {}
            }
        }
        if unaccepted.is_empty() {
            return;
        }
        sleep(LEADER_RETRY_DELAY).await;
    }
}

/// Sends the batches in order, adds new ones, and removes those that the leader accepts. Ends at the first failure.
async fn send_batches(
    context: &ClusterContext,
    leadership: Leadership,
    connection: &PeerConnection,
    unaccepted: &mut VecDeque<ForwardedBatch>,
) {
    let mut calls = VecDeque::new();
    while !unaccepted.is_empty() {
        let has_room = calls.len() < PIPELINED_CALLS_MAX;
        if has_room && let Some(batch) = unaccepted.get(calls.len()) {
            // The leader accepts `ForwardNext` only if it has accepted the batch before it.
            let request = if calls.is_empty() { Request::Forward } else { Request::ForwardNext };
            let Ok(call) = connection.send(&request(Cow::Borrowed(batch))).await else { return };
            calls.push_back(call);
            continue;
        }
        tokio::select! {
            biased;
            is_accepted = calls[0].reply() => {
                if is_accepted != Ok(true) {
                    return;
                }
                calls.pop_front();
                unaccepted.pop_front();
            }
            () = more_commands(context, leadership.term), if has_room => {
                unaccepted.extend(take_batch(context, leadership));
            }
        }
    }
}

/// Resolves when another batch should follow those in flight.
async fn more_commands(context: &ClusterContext, term: u64) {
    let queue = context.queue();
    while !queue.has_urgent_commands()
        || !queue.can_forward()
        || context.state_machine.term() > term
    {
        queue.woken().await;
    }
}
