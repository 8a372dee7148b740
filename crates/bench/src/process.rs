//! Reads the processor time and the memory of another process.

use std::time::Duration;

/// Ticks of `/proc/PID/stat` in a second: fixed at 100 for every program that reads it.
const TICKS_PER_SECOND: u32 = 100;

/// A process on this machine, by its id.
#[derive(Debug, Clone, Copy)]
pub struct Process(pub u32);

impl Process {
    /// Processor time used so far, in user mode and in the kernel. `None` if there is no such process.
    pub fn cpu_time(self) -> Option<Duration> {
        cpu_time(&std::fs::read_to_string(format!("/proc/{}/stat", self.0)).ok()?)
    }

    /// Memory in use now, in bytes. `None` if there is no such process.
    pub fn resident_bytes(self) -> Option<u64> {
        bytes_in(&self.status()?, "VmRSS:")
    }

    /// The most memory that was in use at once, in bytes. `None` if there is no such process.
    pub fn peak_bytes(self) -> Option<u64> {
        bytes_in(&self.status()?, "VmHWM:")
    }

    fn status(self) -> Option<String> {
        std::fs::read_to_string(format!("/proc/{}/status", self.0)).ok()
    }
}

/// Fields 14 and 15 of the line. The name before them may contain blanks and brackets, so counting starts after it.
fn cpu_time(stat: &str) -> Option<Duration> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let user: u32 = fields.next()?.parse().ok()?;
    let system: u32 = fields.next()?.parse().ok()?;
    Some(Duration::from_secs(1) * (user + system) / TICKS_PER_SECOND)
}

fn bytes_in(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_brackets_does_not_shift_the_fields() {
        let stat = "7 (a ) b) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 4 0 9 1 2 3";
        assert_eq!(cpu_time(stat), Some(Duration::from_secs(3)));
    }

    #[test]
    fn this_process_has_memory_and_time() {
        let ourselves = Process(std::process::id());
        assert!(ourselves.resident_bytes().is_some_and(|bytes| bytes > 0));
        assert!(ourselves.cpu_time().is_some());
        assert_eq!(bytes_in("VmHWM:\t  20 kB\nVmRSS:\t  12 kB\n", "VmRSS:"), Some(12 * 1024));
    }
}
