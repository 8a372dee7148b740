//! Which replies and outcomes the clients of this node get from an applied batch.

use tenure_core::{Answer, Command, Ended, Machine, Refusal, Settled, TicketId};

use crate::monitor::Monitor;
use crate::outcome::{Reply, Waiters};

/// Builds the reply to a command, with an [`Outcome`](crate::Outcome) if the request was queued.
pub(super) fn reply(answer: Answer, waiters: &mut Waiters, monitor: &Monitor) -> Reply {
    let outcome = match &answer {
        Answer::Queued(queued) => Some(waiters.attach(queued.ticket, &monitor.queue)),
        Answer::Granted(granted) => {
            waiters.note_delivered(granted.ticket);
            None
        }
        _ => None,
    };
    Reply { answer, outcome }
}

/// Whether a client that missed the reply can repeat the request and keep its queue position. That needs a request id.
pub(super) fn can_be_repeated(command: &Command) -> bool {
    match command {
        Command::Acquire(acquire) => acquire.is_named(),
        _ => true,
    }
}

/// Withholds grants whose waiter has no known listener, because they may still be revoked, and delivers them once a node
/// announces a listener. An announcement that comes too late is answered with the end of the request.
pub(super) fn withhold_unconfirmed(
    machine: &Machine,
    commands: &[Command],
    settled: &mut Vec<(TicketId, Settled)>,
) {
    settled.retain(|(ticket, settled)| {
        !matches!(settled, Settled::Granted(_)) || !machine.has_no_listener(*ticket)
    });
    for command in commands {
        let Command::AnnounceListeners { tickets, open: true } = command else { continue };
        settled.extend(tickets.iter().filter_map(|id| match machine.granted_to(*id) {
            Some(grant) => Some((*id, Settled::Granted(Box::new(grant)))),
            None => machine.is_granted(*id).is_none().then(|| (*id, request_gone())),
        }));
    }
}

fn request_gone() -> Settled {
    let (ended, token, force) = (Ended::Cancelled, None, None);
    Settled::Refused(Box::new(Refusal::RequestFinished { ended, token, force }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tenure_core::{Acquire, Applied, Batch, Lease, LeaseRecord, RequestId, RequestName, Time};

    use super::*;

    fn applied(machine: &mut Machine, at: Duration, commands: Vec<Command>) -> Applied {
        let batch = Batch::at(Time::ZERO + at, commands);
        let mut applied = machine.apply(&batch);
        withhold_unconfirmed(machine, &batch.commands, &mut applied.settled);
        applied
    }

    #[test]
    fn grant_is_delivered_once_a_node_announces_a_listener() {
        let seconds = Duration::from_secs;
        let mut machine = Machine::new();
        let holder = Acquire::exclusive("deploy", seconds(5));
        let request = RequestName::Client(RequestId::new("request-1").unwrap());
        let lease = LeaseRecord::Plain(Lease::from_random([1; 32]));
        let waiter = Acquire { wait: seconds(60), request, lease, ..holder.clone() };
        let both = [holder, waiter].map(|acquire| Command::Acquire(Box::new(acquire)));
        let answers = applied(&mut machine, seconds(0), both.to_vec()).answers;
        let Answer::Queued(queued) = &answers[1] else { panic!("{answers:?}") };
        let announces =
            |open| vec![Command::AnnounceListeners { tickets: vec![queued.ticket], open }];
        applied(&mut machine, seconds(1), announces(false));
        let settled = applied(&mut machine, seconds(6), vec![Command::Tick]).settled;
        assert!(settled.is_empty(), "it may still be revoked: {settled:?}");
        let settled = applied(&mut machine, seconds(7), announces(true)).settled;
        assert!(matches!(settled[..], [(ticket, Settled::Granted(_))] if ticket == queued.ticket));
    }
}
