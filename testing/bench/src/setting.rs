//! Describes where and when the figures were measured. Without that they mean nothing.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

/// The name of a database, and the program that prints its version.
type Versioned = (&'static str, &'static str);

pub(crate) const ETCD: Versioned = ("etcd", "etcd");
pub(crate) const REDIS: Versioned = ("Redis", "redis-server");
pub(crate) const POSTGRES: Versioned = ("PostgreSQL", "psql");
pub(crate) const DATABASES: [Versioned; 4] = [ETCD, POSTGRES, REDIS, ("MariaDB", "mariadbd")];

/// One sentence with the command, the date, the machine and the versions. Unknown parts are left out.
pub(crate) fn describe(
    command: &str,
    tenure: &Path,
    databases: &[Versioned],
    rounds: usize,
) -> String {
    let date = said("date", &["--utc", "+%F"]).unwrap_or_else(|| "an unknown day".to_owned());
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    let model = processor_model().map_or(String::new(), |model| format!(" ({model})"));
    let machine = [Some(format!("{processors} processors{model}")), kernel(), load()];
    let databases = databases.iter().map(|(name, program)| (*name, Path::new(program)));
    let versions = [("Tenure", tenure)].into_iter().chain(databases).map(|(name, program)| {
        Some(format!("{name} {}", version_number(&said(program, &["--version"])?)?))
    });
    let known: Vec<_> = machine.into_iter().chain(versions).flatten().collect();
    format!("Measured with `{command}` on {date}: {}; median of {rounds} rounds.", known.join(", "))
}

/// The first line that a program prints.
fn said(program: impl AsRef<OsStr>, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    String::from_utf8(output.stdout).ok()?.lines().next().map(str::to_owned)
}

fn processor_model() -> Option<String> {
    let text = std::fs::read_to_string("/proc/cpuinfo").ok()?;
    let line = text.lines().find(|line| line.starts_with("model name"))?;
    line.split_once(": ").map(|(_, model)| model.to_owned())
}

fn kernel() -> Option<String> {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").ok()?;
    Some(format!("Linux {}", release.trim()))
}

/// The load of the machine in the last minute. Above a few tenths, the figures are too low.
fn load() -> Option<String> {
    let text = std::fs::read_to_string("/proc/loadavg").ok()?;
    text.split(' ').next().map(|minute| format!("load average {minute}"))
}

/// The first number in the line, with its dots.
fn version_number(line: &str) -> Option<&str> {
    line.split(|c: char| !c.is_ascii_digit() && c != '.').find(|part| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_found_in_what_each_database_prints() {
        assert_eq!(version_number("Redis server v=7.0.15 sha=00000000:0"), Some("7.0.15"));
        assert_eq!(version_number("etcd Version: 3.4.23"), Some("3.4.23"));
        assert_eq!(version_number("psql (PostgreSQL) 15.18 (Debian 15.18-0)"), Some("15.18"));
        assert_eq!(version_number("mariadbd  Ver 10.11.19-MariaDB-0"), Some("10.11.19"));
    }

    #[test]
    fn this_machine_is_described() {
        assert!(describe("bench", "missing".as_ref(), &[], 5).contains("processors"));
    }
}
