//! Formats answers, outcomes and changes for scripts.

use std::time::Duration;

use tenure_core::*;

use super::world::{World, seconds};

impl World {
    pub(super) fn format_answer(&self, answer: &Answer) -> String {
        match answer {
            Answer::Done => "done".into(),
            Answer::Granted(granted) => self.format_granted(granted),
            Answer::Queued(queued) => format!(
                "queued {} of {}, waited {}, {} left",
                queued.position,
                queued.queue_length,
                seconds(queued.waited),
                seconds(queued.wait_left)
            ),
            Answer::Renewed(renewed) => {
                let recall = renewed.recall.as_ref().map(format_recall).unwrap_or_default();
                format!(
                    "renewed{}, ttl {}, {} left{recall}",
                    format_locks(&renewed.locks),
                    seconds(renewed.ttl),
                    seconds(renewed.expires_in)
                )
            }
            Answer::Released(released) => format_released(released),
            Answer::Opened(opened) => {
                format!("open, ttl {}, {} left", seconds(opened.ttl), seconds(opened.expires_in))
            }
            Answer::KeptAlive(kept) => format_kept_alive(kept),
            Answer::SessionEnded(ended) => {
                let rows =
                    if ended.rows > 0 { format!(", {} rows", ended.rows) } else { "".into() };
                format!("ended: {} released, {} cancelled{rows}", ended.released, ended.cancelled)
            }
            Answer::Recalled { asked } => format!("recalled: {asked} asked"),
            Answer::Broken { broken, next_granted, .. } => {
                format!("broken: {broken}, next granted: {next_granted}")
            }
            Answer::Resized { permits, granted } => {
                format!("resized to {}: {granted} granted", permits.get())
            }
            Answer::Written(RowWritten { revision, created: true }) => {
                format!("created @{}", revision.0)
            }
            Answer::Written(RowWritten { revision, created: false }) => {
                format!("written @{}", revision.0)
            }
            Answer::TableMade { created: true } => "made".into(),
            Answer::TableMade { created: false } => "was there".into(),
            Answer::TableDropped { deleted } => format!("dropped with {deleted} rows"),
            Answer::Start(_) | Answer::JobChanged { .. } => {
                panic!("scripts have no dates, and so no jobs")
            }
            Answer::Committed(_) => panic!("scripts have no Redis keys"),
            Answer::Ids(ids) => format!("ids {} to {}", ids.first, ids.first + ids.count - 1),
            Answer::Refused(refusal) => self.format_refusal(refusal),
        }
    }

    pub(super) fn format_granted(&self, granted: &Granted) -> String {
        let mut output = format!("granted{}", format_locks(&granted.locks));
        output.push_str(&format!(", {} left", seconds(granted.expires_in())));
        if !granted.waited.is_zero() {
            output.push_str(&format!(", waited {}", seconds(granted.waited)));
        }
        if granted.depth != 1 {
            output.push_str(&format!(", depth {}", granted.depth));
        }
        if !granted.request.as_str().starts_with("srv-") {
            output.push_str(&format!(", id {}", granted.request));
        }
        if granted.lease.is_none() {
            output.push_str(", lease hidden");
        }
        output
    }

    pub(super) fn format_refusal(&self, refusal: &Refusal) -> String {
        let output = match refusal {
            Refusal::Held(held) => format!("held{}", self.format_held(held)),
            Refusal::TimedOut(held) => {
                format!("timed out after {}{}", seconds(held.waited), self.format_held(held))
            }
            Refusal::Deadlock(cycle) => format!("deadlock: {}", self.format_cycle(cycle)),
            Refusal::AlreadyHeld { token } => format!("already held #{token}"),
            Refusal::CapacityMismatch { name, permits } => match permits {
                Some(permits) => format!("capacity mismatch: {name} has {} permits", permits.get()),
                None => format!("capacity mismatch: {name} is a plain lock"),
            },
            Refusal::RequestFinished { ended, token, force } => {
                let token = token.map(|token| format!(" #{token}")).unwrap_or_default();
                let force = force.as_ref().map(format_operator).unwrap_or_default();
                format!("request finished: {}{token}{force}", format_ended(*ended))
            }
            Refusal::RequestIdReused => "request id reused".into(),
            Refusal::LockChanged => "lock changed".into(),
            Refusal::DeadlineChanged => "deadline changed".into(),
            Refusal::Superseded => "superseded".into(),
            Refusal::Lost(lost) => {
                let token = lost.token.map(|token| format!(" #{token}")).unwrap_or_default();
                format!(
                    "lost{token} {} ago: {}",
                    seconds(lost.ended_ago),
                    format_reason(&lost.reason)
                )
            }
            Refusal::SessionEnded(end) => format!("session ended: {}", format_end(end)),
            Refusal::RowExists { revision } => format!("exists @{}", revision.0),
            Refusal::RowAbsent => "absent".into(),
            Refusal::RowConflict { revision } => format!("conflict: it is @{}", revision.0),
            Refusal::OutOfScope => "out of reach".into(),
            Refusal::NotFound { what } => format!("no such {what}"),
            Refusal::Limit(denied) => format!("limit: {} {}", denied.limit, denied.max),
            Refusal::DuplicateName(name) => format!("named twice: {name}"),
            Refusal::Invalid { field, why } => format!("invalid {field}: {why}"),
        };
        format!("refused: {output}")
    }

    fn format_held(&self, held: &HeldBy) -> String {
        let mut output = String::new();
        for holder in &held.holders {
            output.push_str(&format!(
                "{} {} #{}{}",
                if output.is_empty() { " by" } else { "," },
                self.owner(&holder.owner),
                holder.token,
                format_claim(holder.claim)
            ));
            if let Some(note) = &holder.note {
                output.push_str(&format!(" \"{note}\""));
            }
        }
        let blocked: Vec<&str> = held.blocked_by.iter().map(LockName::as_str).collect();
        output.push_str(&format!("; blocked by {}", blocked.join(", ")));
        if held.queue_length > 0 {
            output.push_str(&format!("; {} wait", held.queue_length));
        }
        if !held.opens_in.is_zero() {
            output.push_str(&format!("; opens in {}", seconds(held.opens_in)));
        }
        output.push_str(&format!("; retry in {}", seconds(held.retry_after)));
        output
    }

    fn format_cycle(&self, cycle: &Cycle) -> String {
        let member = |member: &CycleMember| {
            let note = member.note.as_ref().map(|note| format!(" \"{note}\"")).unwrap_or_default();
            let owner = self.owner(&member.owner);
            format!("{owner}{note} has {} wants {}", member.name, member.waits_for)
        };
        cycle.members.iter().map(member).collect::<Vec<_>>().join(" > ")
    }

    pub(super) fn format_change(&self, change: &Change) -> String {
        match change {
            Change::Row(change) => self.format_row_change(change),
            Change::SessionEnded { id, reason, .. } => {
                format!("session {} ended: {}", self.session_label(*id), format_end(reason))
            }
            Change::Lock(change) => {
                let mut output = format!("{} {}", change.name, format_action(change.action));
                if let Some(token) = change.token {
                    output.push_str(&format!(" #{token}"));
                }
                if let Some(by) = &change.by {
                    output.push_str(&format!(" by {by}"));
                }
                if let Some(reason) = &change.reason {
                    output.push_str(&format!(" \"{reason}\""));
                }
                output
            }
        }
    }

    pub(super) fn format_lock(&self, lock: &LockView) -> Vec<String> {
        let state = if lock.state == LockState::Held { "held" } else { "free" };
        let kind = match lock.kind {
            LockKind::Plain => "plain".to_owned(),
            LockKind::Semaphore => format!("{} permits", lock.permits.get()),
        };
        let latest = lock.latest_token.map_or("none".into(), |token| format!("#{token}"));
        let mut lines = vec![format!("{}: {state}, {kind}, latest {latest}", lock.name)];
        if !lock.opens_in.is_zero() {
            lines.push(format!("  opens in {}", seconds(lock.opens_in)));
        }
        for HolderView { holder, key, recall, .. } in &lock.holders {
            let note = holder.note.as_ref().map(|note| format!(" \"{note}\"")).unwrap_or_default();
            lines.push(format!(
                "  holds: {} #{}{}{note}, key {key}, held {}, {} left{}",
                self.owner(&holder.owner),
                holder.token,
                format_claim(holder.claim),
                seconds(holder.held_for),
                seconds(holder.expires_in),
                recall.as_ref().map(format_recall).unwrap_or_default()
            ));
        }
        for waiter in &lock.queue {
            let note = waiter.note.as_ref().map(|note| format!(" \"{note}\"")).unwrap_or_default();
            lines.push(format!(
                "  waits: {} {}{}{note}, waited {}, {} left{}",
                waiter.position,
                self.owner(&waiter.owner),
                format_claim(waiter.claim),
                seconds(waiter.waited),
                seconds(waiter.wait_left),
                if waiter.absent { ", absent" } else { "" }
            ));
        }
        lines
    }

    pub(super) fn format_history(&self, lock: &LockView) -> Vec<String> {
        let mut lines = vec![format!("{}: {} in history", lock.name, lock.history.len())];
        for entry in lock.history.iter().take(5) {
            let token = entry.token.map(|token| format!("#{token} ")).unwrap_or_default();
            let note = entry.note.as_ref().map(|note| format!(" \"{note}\"")).unwrap_or_default();
            let by = entry.by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default();
            let why = entry.why.as_ref().map(|why| format!(" \"{why}\"")).unwrap_or_default();
            lines.push(format!(
                "  {token}{}{note}: waited {}, held {}, {}{by}{why} {} ago",
                self.owner(&entry.owner),
                seconds(entry.waited),
                seconds(entry.held),
                format_ended(entry.ended),
                seconds(entry.ended_ago)
            ));
        }
        lines
    }

    pub(super) fn format_session(&self, session: Option<&SessionView>) -> String {
        let Some(session) = session else { return "no such session".into() };
        let grants: Vec<String> =
            session.grants.iter().map(|(name, token)| format!("{name} #{token}")).collect();
        let waits: Vec<&str> = session.waits.iter().map(LockName::as_str).collect();
        format!(
            "{}: idle {}, {} left, holds [{}], waits [{}]",
            self.session_label(session.id),
            seconds(session.idle_for),
            seconds(session.expires_in),
            grants.join(", "),
            waits.join(", ")
        )
    }
}

fn format_locks(locks: &[GrantedLock]) -> String {
    let output: Vec<String> = locks
        .iter()
        .map(|lock| format!(" {} #{}{}", lock.name, lock.token, format_claim(lock.claim)))
        .collect();
    output.join(",")
}

fn format_claim(claim: Claim) -> String {
    match claim {
        Claim::Exclusive => String::new(),
        Claim::Shared => " shared".into(),
        Claim::Permits { permits, weight } => format!(" {} of {}", weight.get(), permits.get()),
    }
}

fn format_recall(recall: &Recall) -> String {
    format!(", recalled within {} by {} \"{}\"", seconds(recall.within), recall.by, recall.reason)
}

fn format_released(released: &Released) -> String {
    let mut output = match (released.released, released.cancelled) {
        (true, true) => "released and cancelled".to_owned(),
        (true, false) => "released".to_owned(),
        (false, true) => "cancelled".to_owned(),
        (false, false) => "nothing released".to_owned(),
    };
    output.push_str(&format_locks(&released.locks));
    if released.held_for > Duration::ZERO {
        output.push_str(&format!(", held {}", seconds(released.held_for)));
    }
    if released.depth > 0 {
        output.push_str(&format!(", depth {}", released.depth));
    }
    output
}

fn format_kept_alive(kept: &KeptAlive) -> String {
    let mut output = format!("kept alive, ttl {}", seconds(kept.ttl));
    for lost in &kept.lost {
        output.push_str(&format!(
            "; lost {} #{} {}",
            lost.name,
            lost.token,
            format_reason(&lost.reason)
        ));
    }
    for recalled in &kept.recalled {
        let recall = format_recall(&recalled.recall);
        output.push_str(&format!("; {} #{}{recall}", recalled.name, recalled.token));
    }
    output
}

fn format_reason(reason: &LostReason) -> String {
    match reason {
        LostReason::Expired => "expired".into(),
        LostReason::SessionEnded(None) => "session ended".into(),
        LostReason::SessionEnded(Some(force)) => format!("session ended{}", format_operator(force)),
        LostReason::Broken(force) => format!("broken{}", format_operator(force)),
        LostReason::HandedOver => "handed over".into(),
        LostReason::Unknown => "unknown".into(),
    }
}

fn format_operator(force: &OperatorAction) -> String {
    format!(" by {} \"{}\"", force.by, force.reason)
}

fn format_ended(ended: Ended) -> &'static str {
    match ended {
        Ended::Released => "released",
        Ended::Cancelled => "cancelled",
        Ended::TimedOut => "timed out",
        Ended::Expired => "expired",
        Ended::SessionEnded => "session ended",
        Ended::Broken => "broken",
        Ended::HandedOver => "handed over",
        Ended::Over => "over",
    }
}

fn format_end(end: &SessionEnd) -> String {
    match end {
        SessionEnd::Expired => "expired".into(),
        SessionEnd::Closed => "closed".into(),
        SessionEnd::Broken(force) => format!("broken{}", format_operator(force)),
        SessionEnd::Unknown => "unknown".into(),
    }
}

fn format_action(action: Action) -> &'static str {
    match action {
        Action::Granted => "granted",
        Action::Queued => "queued",
        Action::Left => "left",
        Action::Released => "released",
        Action::Expired => "expired",
        Action::SessionEnded => "session ended",
        Action::Broken => "broken",
        Action::Recalled => "recalled",
        Action::HandedOver => "handed over",
        Action::Converted => "converted",
        Action::Resized => "resized",
        Action::Opened => "opened",
    }
}
