//! Describes answers as text, both those of the model and those of the machine.

use tenure_core::job::{StartAnswer, Warning};

use super::*;

impl Naive {
    pub(super) fn describe_grant(&self, id: TicketId) -> String {
        self.describe_grant_as(id, None)
    }

    /// A grant or a place in the queue.
    pub(super) fn describe_ticket(&self, id: TicketId, text: Option<&RequestId>) -> String {
        match self.ticket(id).granted {
            Some(_) => self.describe_grant_as(id, text),
            None => self.describe_queued(id),
        }
    }

    /// A grant, with the request id of the current request.
    pub(super) fn describe_grant_as(&self, id: TicketId, text: Option<&RequestId>) -> String {
        let ticket = self.ticket(id);
        let lock =
            |it: &Part| GrantedLock { name: it.name.clone(), claim: it.claim, token: it.token };
        let generated = RequestId::new("srv-generated").expect("valid request id");
        granted_text(&Granted {
            ticket: id,
            locks: ticket.parts.iter().map(lock).collect(),
            lease: ticket.lease.plain(),
            owner: ticket.shown_owner(),
            session: ticket.session(),
            request: text.or(ticket.text.as_ref()).cloned().unwrap_or(generated),
            ttl: self.ttl(id),
            expires_at: self.until(id),
            now: self.now,
            waited: ticket.granted.expect("it is granted").since(ticket.arrived),
            depth: ticket.depth,
            was_standby: self.is_standby(id),
        })
    }

    /// The refusal for an unavailable lock. An `opens_in` other than zero replaces its delay.
    pub(super) fn describe_held(&self, name: &LockName, opens_in: Duration) -> String {
        let opens_in = if opens_in.is_zero() { self.opens(name).since(self.now) } else { opens_in };
        let (holders, names) = (self.shown_holders(name), std::slice::from_ref(name));
        format!("held {}", describe_blockers(&holders, names, self.queue_length(name), opens_in))
    }

    pub(super) fn describe_queued(&self, id: TicketId) -> String {
        let ticket = self.ticket(id);
        let places = ticket.parts.iter().map(|part| {
            let ahead = self.queue(&part.name).iter().filter(|(other, _)| *other < id).count();
            let upgrade = usize::from(self.upgrade_at(&part.name).is_some());
            (ahead + upgrade + 1, self.queue_length(&part.name))
        });
        let (place, length) = places.max().expect("a ticket has locks");
        let waited = self.now.since(ticket.arrived).as_micros();
        let left = ticket.wait_until.since(self.now).as_micros();
        format!("queued {} {place} of {length} waited {waited} left {left}", id.0)
    }
}

pub(super) fn parts(parts: &[Part]) -> String {
    let part = |part: &Part| format!("{} {:?} {}", part.name, part.claim, part.token);
    format!("{:?}", parts.iter().map(part).collect::<Vec<_>>())
}

fn locks(locks: &[GrantedLock]) -> Vec<Part> {
    let part =
        |lock: &GrantedLock| Part { name: lock.name.clone(), claim: lock.claim, token: lock.token };
    locks.iter().map(part).collect()
}

pub(crate) fn answer_text(answer: &Answer) -> String {
    match answer {
        Answer::Done => "done".into(),
        Answer::Granted(granted) => granted_text(granted),
        Answer::Queued(queued) => format!(
            "queued {} {} of {} waited {} left {}",
            queued.ticket.0,
            queued.position,
            queued.queue_length,
            queued.waited.as_micros(),
            queued.wait_left.as_micros()
        ),
        Answer::Renewed(renewed) => format!(
            "renewed {} {} {} {:?}",
            parts(&locks(&renewed.locks)),
            renewed.ttl.as_micros(),
            renewed.expires_in.as_micros(),
            renewed.recall
        ),
        Answer::Released(Released { released, cancelled, depth, held_for, locks: ended }) => {
            describe_release(*released, *cancelled, *depth, *held_for, &locks(ended))
        }
        Answer::Opened(opened) => format!(
            "opened {} {} {}",
            opened.session.id,
            opened.ttl.as_micros(),
            opened.expires_in.as_micros()
        ),
        Answer::KeptAlive(kept) => {
            let lost = kept.lost.iter().map(|lost| {
                let force = describe_operator(lost.reason.force());
                format!("{} {}{force}", lost.name, lost.token)
            });
            let lost: Vec<String> = lost.collect();
            format!("kept alive {} lost {lost:?} {:?}", kept.ttl.as_micros(), kept.recalled)
        }
        Answer::SessionEnded(ended) => {
            format!("session ended {} {} {}", ended.released, ended.cancelled, ended.rows)
        }
        Answer::Recalled { asked } => format!("recalled {asked}"),
        Answer::Broken { broken, next_granted, opened } => {
            format!("broken {broken} next {next_granted} opened {opened}")
        }
        Answer::Resized { permits, granted } => {
            format!("resized {} granted {granted}", permits.get())
        }
        Answer::Written(it) => format!("written {} created {}", it.revision.0, it.created),
        Answer::TableMade { created } => format!("table made {created}"),
        Answer::TableDropped { deleted } => format!("table dropped {deleted}"),
        Answer::Ids(ids) => format!("ids {} from {}", ids.count, ids.first),
        Answer::Start(start) => start_text(start),
        Answer::Committed(all) => {
            format!("committed {:?}", Vec::from_iter(all.iter().map(answer_text)))
        }
        Answer::JobChanged { is_accepted } => format!("job changed {is_accepted}"),
        Answer::Refused(refusal) => format!("refused: {}", refusal_text(refusal)),
    }
}

pub(crate) fn outcome_text(settled: &Settled) -> String {
    match settled {
        Settled::Granted(granted) => granted_text(granted),
        Settled::Refused(refusal) => format!("refused: {}", refusal_text(refusal)),
    }
}

fn granted_text(granted: &Granted) -> String {
    let Granted { ticket, owner, session, ttl, waited, depth, was_standby, .. } = granted;
    let (parts, left) = (parts(&locks(&granted.locks)), granted.expires_in());
    let id = Some(granted.request.as_str()).filter(|id| !id.starts_with("srv-"));
    let lease = granted.lease.as_ref().map(Lease::as_str);
    format!(
        "granted {} {parts} to {owner} {session:?} {lease:?} ttl {ttl:?} left {left:?} waited {waited:?} \
         depth {depth} id {id:?} standby {was_standby}",
        ticket.0
    )
}

fn start_text(answer: &StartAnswer) -> String {
    let warning = match &answer.warning {
        Some(Warning::OtherSchedule(other)) => {
            describe_other_schedule(&other.schedule, other.host.as_ref())
        }
        Some(warning) => format!("{warning:?}"),
        None => String::new(),
    };
    match &answer.result {
        Ok((granted, run)) => {
            format!("started {} {:?} {warning}", granted_text(granted), schedule::Run::of(run))
        }
        Err(skipped) => {
            let failure = skipped.failure.as_ref().map(schedule::Run::of);
            let rest = job::Skipped { failure: None, ..skipped.clone() };
            format!("{rest:?} after {failure:?} {warning}")
        }
    }
}

pub(super) fn describe_other_schedule(schedule: &job::Schedule, host: Option<&Note>) -> String {
    format!("OtherSchedule {schedule:?} {host:?}")
}

fn refusal_text(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Held(held) => format!("held {}", held_text(held)),
        Refusal::TimedOut(held) => {
            format!("timed out {} {}", held.waited.as_micros(), held_text(held))
        }
        Refusal::Deadlock(cycle) => {
            let next = |place: usize| &cycle.members[(place + 1) % cycle.members.len()].name;
            let closed = |(place, member): (usize, &CycleMember)| member.waits_for == *next(place);
            assert!(cycle.members.iter().enumerate().all(closed), "a cycle is closed: {cycle:?}");
            "deadlock".into()
        }
        Refusal::AlreadyHeld { token } => format!("already held {token}"),
        Refusal::CapacityMismatch { name, permits } => {
            super::acquire::mismatch(name, permits.map(Permits::get))
        }
        Refusal::RequestFinished { ended, token, .. } => super::acquire::finished(*ended, *token),
        Refusal::RequestIdReused => "request id reused".into(),
        Refusal::LockChanged => "lock changed".into(),
        Refusal::DeadlineChanged => "deadline changed".into(),
        Refusal::Superseded => "superseded".into(),
        Refusal::Lost(lost) => {
            let reason = match &lost.reason {
                LostReason::Expired => "Expired",
                LostReason::SessionEnded(_) => "SessionEnded",
                LostReason::HandedOver => "HandedOver",
                LostReason::Broken(_) => "Broken",
                LostReason::Unknown => "Unknown",
            };
            let force = describe_operator(lost.reason.force());
            format!("lost {reason}{force} {:?} {}", lost.token, lost.ended_ago.as_micros())
        }
        Refusal::SessionEnded(end) => format!("session ended {end:?}"),
        Refusal::OutOfScope => "out of reach".into(),
        Refusal::NotFound { what } => format!("not found {what}"),
        Refusal::Limit(denied) => format!("limit {} {}", denied.limit, denied.max),
        Refusal::DuplicateName(name) => format!("named twice {name}"),
        Refusal::RowExists { revision } => format!("row exists {}", revision.0),
        Refusal::RowAbsent => "row absent".into(),
        Refusal::RowConflict { revision } => format!("row conflict {}", revision.0),
        Refusal::Invalid { field, .. } => format!("invalid {field}"),
    }
}

pub(super) fn describe_operator(force: Option<&OperatorAction>) -> String {
    force.map(|force| format!(" by {} {:?}", force.by, force.reason)).unwrap_or_default()
}

fn held_text(held: &HeldBy) -> String {
    describe_blockers(&held.holders, &held.blocked_by, held.queue_length, held.opens_in)
}

/// What blocks a request. Which lock it is does not matter if nothing blocks it.
pub(super) fn describe_blockers(
    holders: &[Holder],
    blocked: &[LockName],
    queue: usize,
    opens: Duration,
) -> String {
    if holders.is_empty() && queue == 0 && opens.is_zero() {
        return "by no holder".into();
    }
    format!("by {holders:?} {blocked:?} queue {queue} opens {}", opens.as_micros())
}

pub(super) fn describe_release(
    released: bool,
    cancelled: bool,
    depth: u32,
    held: Duration,
    locks: &[Part],
) -> String {
    let locks = text::parts(locks);
    format!(
        "released {released} cancelled {cancelled} depth {depth} held {} {locks}",
        held.as_micros()
    )
}
