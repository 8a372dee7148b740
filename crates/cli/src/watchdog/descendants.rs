//! All descendants of a process, whatever their process group or session.
//!
//! The watchdog is a subreaper: a process that loses its parent becomes a child of the watchdog and not of process 1.
//! So every process that the command starts, daemons included, is found through the parents in /proc.

use std::collections::{HashMap, HashSet};

use rustix::process::{
    Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, getpid, pidfd_open, pidfd_send_signal,
    set_child_subreaper, waitid,
};

use crate::grant_variables::{LEASE, TOKENS};

/// Consecutive scans that must find no process: a single one can miss a process that changes its parent meanwhile.
const EMPTY_SCANS: u32 = 2;
/// Most scans of one attempt to kill. Processes that are left then (of another user) are scanned again later.
const SCANS_MAX: u32 = 50;

/// A line of /proc/PID/stat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stat {
    parent: i32,
    group: i32,
    is_dead: bool,
}

/// Makes this process the parent of orphaned descendants.
pub(super) fn adopt_orphans() {
    // Fails only on kernels older than any supported one; then only the process group is ended.
    let _ = set_child_subreaper(Some(getpid()));
}

/// Reaps dead adopted processes, but not `kept`, for which the caller waits.
pub(super) fn reap_orphans(kept: Option<Pid>) {
    let own = getpid().as_raw_nonzero().get();
    for (id, stat) in processes() {
        if let Some(pid) = Pid::from_raw(id)
            && stat.is_dead
            && stat.parent == own
            && Some(pid) != kept
        {
            // It is dead, and no other code waits for it.
            let _ = waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOHANG);
        }
    }
}

/// Whether no descendant of `ancestor` runs any more.
pub(super) fn are_gone(ancestor: Pid) -> bool {
    (0..EMPTY_SCANS).all(|_| living(&processes(), ancestor).is_empty())
}

/// Signals all descendants of `ancestor` outside of `group`, whose members are signalled together.
pub(super) fn signal_outside(group: Pid, ancestor: Pid, signal: Signal) {
    let all = processes();
    for id in living(&all, ancestor) {
        if all[&id].group != group.as_raw_nonzero().get() {
            signal_one(id, all[&id].parent, signal);
        }
    }
}

/// Signals the descendants of `ancestor` that are not detached.
pub(super) fn signal_attached(ancestor: Pid, signal: Signal) {
    let all = processes();
    attached(&all, ancestor).into_iter().for_each(|id| signal_one(id, all[&id].parent, signal));
}

/// Whether a descendant of `ancestor` runs that is not detached.
pub(super) fn has_attached(ancestor: Pid) -> bool {
    (0..EMPTY_SCANS).any(|_| !attached(&processes(), ancestor).is_empty())
}

/// The running descendants, without detached processes and their own descendants.
fn attached(all: &HashMap<i32, Stat>, ancestor: Pid) -> Vec<i32> {
    let (mut ids, mut detached) = (living(all, ancestor), HashSet::new());
    ids.retain(|id| {
        !((detached.contains(&all[id].parent) || is_detached(*id)) && detached.insert(*id))
    });
    ids
}

/// Whether a process has the variables of a grant, but not its lease. One with an empty environment is not detached.
fn is_detached(id: i32) -> bool {
    let environment = std::fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
    let has = |name: &str| {
        let prefix = format!("{name}=");
        environment.split(|byte| *byte == 0).any(|it| it.starts_with(prefix.as_bytes()))
    };
    has(TOKENS) && !has(LEASE)
}

/// Kills all descendants of `ancestor`, including those that they start meanwhile.
pub(super) fn end(ancestor: Pid) {
    let mut empty = 0;
    for _ in 0..SCANS_MAX {
        let all = processes();
        let left = living(&all, ancestor);
        empty = if left.is_empty() { empty + 1 } else { 0 };
        if empty == EMPTY_SCANS {
            return;
        }
        for id in left {
            signal_one(id, all[&id].parent, Signal::KILL);
        }
    }
}

/// Signals one process. Its id may have been reused: the process is opened first, and its parent compared.
fn signal_one(id: i32, parent: i32, signal: Signal) {
    let Some(pid) = Pid::from_raw(id) else { return };
    let Ok(process) = pidfd_open(pid, PidfdFlags::empty()) else { return };
    let is_it = stat_of(id).is_some_and(|stat| stat.parent == parent && !stat.is_dead);
    if is_it {
        // It may exit at this moment or belong to another user; the caller scans again.
        let _ = pidfd_send_signal(&process, signal);
    }
}

/// All processes of the machine.
fn processes() -> HashMap<i32, Stat> {
    let Ok(listed) = std::fs::read_dir("/proc") else { return HashMap::new() };
    let ids = listed.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter_map(|id| Some((id, stat_of(id)?))).collect()
}

fn stat_of(id: i32) -> Option<Stat> {
    parse(&std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?)
}

/// Parses `pid (comm) state ppid pgrp …`. The name in brackets may contain any character.
fn parse(stat: &str) -> Option<Stat> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let mut fields = rest.split_ascii_whitespace();
    let is_dead = matches!(fields.next()?, "Z" | "X");
    let mut number = || fields.next()?.parse().ok();
    Some(Stat { parent: number()?, group: number()?, is_dead })
}

/// The running descendants of `ancestor`, without itself. Dead processes that are still listed count as links.
///
/// Parents come before their children, so that no parent can restart a killed child.
fn living(all: &HashMap<i32, Stat>, ancestor: Pid) -> Vec<i32> {
    let mut children: HashMap<i32, Vec<i32>> = HashMap::new();
    for (id, stat) in all {
        children.entry(stat.parent).or_default().push(*id);
    }
    let ancestor = ancestor.as_raw_nonzero().get();
    let mut found = HashSet::from([ancestor]);
    let mut ordered = vec![ancestor];
    let mut looked_at = 0;
    while let Some(id) = ordered.get(looked_at) {
        let children = children.get(id).into_iter().flatten();
        // The files are read one after the other, so the links may even form a cycle.
        ordered.extend(children.filter(|child| found.insert(**child)));
        looked_at += 1;
    }
    ordered.retain(|id| *id != ancestor && !all[id].is_dead);
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_are_found_through_dead_parents() {
        let stat = |parent, is_dead| Stat { parent, group: 10, is_dead };
        let all = HashMap::from([
            (10, stat(1, false)),
            (11, stat(10, true)),
            (12, stat(11, false)),
            (13, stat(12, false)),
            (20, stat(1, false)),
        ]);
        assert_eq!(living(&all, Pid::from_raw(10).unwrap()), [12, 13]);
    }

    #[test]
    fn parents_come_before_children() {
        let all = (11..100).map(|id| (id, Stat { parent: id - 1, group: 10, is_dead: false }));
        let found = living(&all.collect(), Pid::from_raw(10).unwrap());
        assert!(found.len() == 89 && found.is_sorted());
    }

    #[test]
    fn process_name_may_contain_brackets() {
        assert_eq!(
            parse("12 (a) b) S 7 10 10 0"),
            Some(Stat { parent: 7, group: 10, is_dead: false })
        );
        assert_eq!(
            parse("12 (sh) Z 7 10 10 0"),
            Some(Stat { parent: 7, group: 10, is_dead: true })
        );
        assert_eq!(parse("12"), None);
    }
}
