//! A database can start a TTL again where the machine does not. After a renewal at both, the same time is left.

use tenure_core::job::JobAction;
use tenure_core::*;

use super::differences::{grant_of, session_of};

/// What a database may just have extended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extended {
    Lease([u8; 32]),
    Session(SessionId),
}

/// `machine` has executed the command.
pub(super) fn extended_by(machine: &Machine, command: &Command, answer: &Answer) -> Vec<Extended> {
    let lease = match command {
        Command::Convert(it) => Some(it.lease),
        // A database renews the grant with this request ID before it finds that the request is another one.
        Command::Acquire(it)
            if let (RequestName::Client(id), Answer::Refused(_)) = (&it.request, answer) =>
        {
            lease_of_request(machine, id)
        }
        _ => grant_of(answer).and_then(|it| Some(it.lease?.hash())),
    };
    let session = match answer {
        Answer::Opened(opened) => Some(opened.session.id),
        _ => session_of_command(machine, command),
    };
    lease.map(Extended::Lease).into_iter().chain(session.map(Extended::Session)).collect()
}

pub(super) fn renewal(lease: [u8; 32]) -> Command {
    let caller = Caller::new(KeyName::new("local").expect("valid key name"));
    let (target, (name, ttl, note, attributes)) = (Target::Lease(lease), Default::default());
    Command::Renew(Renew { caller, target, name, ttl, note, attributes }.into())
}

fn lease_of_request(machine: &Machine, request: &RequestId) -> Option<[u8; 32]> {
    let state = RecordState::of(machine);
    let mut grants = state.ids().filter_map(|id| machine.granted_to(id));
    Some(grants.find(|grant| grant.request == *request)?.lease?.hash())
}

fn session_of_command(machine: &Machine, command: &Command) -> Option<SessionId> {
    let of_target = |target: &Target| match target {
        Target::Lease(lease) => RecordState::of(machine).ticket_of_lease(lease)?.session(),
        Target::Session(handle) => Some(handle.id),
    };
    let handle = match command {
        Command::Renew(it) => return of_target(&it.target),
        Command::Release(it) => return of_target(&it.target),
        Command::Convert(it) => return of_target(&Target::Lease(it.lease)),
        Command::Acquire(it) => session_of(it.life),
        Command::HandOver(it) => it.life.and_then(session_of),
        Command::Cancel(it) => it.session,
        Command::Job(it) if let JobAction::Finish(finish) = &it.action => Some(finish.session),
        Command::WriteRow(it) if let Put::Value { session, .. } = it.put => session,
        _ => None,
    };
    handle.map(|handle| handle.id)
}
