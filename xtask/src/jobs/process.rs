//! What Linux tells about a process and those that it has started.

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// The unit of times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// The processor time of a process, and of all that it has waited for. It can be read until the process is reaped.
pub(super) fn processor_time(process: Pid) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    // utime, stime, cutime and cstime.
    let fields = after_name.split_whitespace().skip(11).take(4);
    TICK * fields.filter_map(|ticks| ticks.parse::<u32>().ok()).sum()
}

/// A job has no process group of its own, because Ctrl-C would not reach that.
pub(super) fn kill_with_descendants(process: Pid) {
    // A stopped process starts no other. A signal fails if the process has ended.
    let _ = kill_process(process, Signal::STOP);
    for thread in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
        let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        let children = children.split(' ').filter_map(|child| Pid::from_raw(child.parse().ok()?));
        children.for_each(kill_with_descendants);
    }
    let _ = kill_process(process, Signal::KILL);
}
