//! The program that called this one. It counts as the holder of a lock taken with `tenure acquire`.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::getppid;
use tenure::config;
use tenure_core::Note;

/// What the system shows of a process.
#[derive(Debug, PartialEq, Eq)]
struct ProcessInfo {
    parent: u32,
    /// Without its directory.
    program: String,
    /// The arguments, separated by spaces.
    command_line: String,
}

/// Default note of a holder: `user@host:pid program` of the calling program.
pub(crate) fn note() -> Note {
    let called_by = getppid().and_then(|parent| {
        let holder = shell_of(parent.as_raw_nonzero().get().unsigned_abs());
        Some(config::note_of(holder, &describe(holder)?.program))
    });
    Note::cleaned(&called_by.unwrap_or_else(config::default_note))
}

/// The shell behind `$(tenure acquire …)`: command substitution may run in a copy of the shell that exits with it.
fn shell_of(process: u32) -> u32 {
    let parent = describe(process).filter(|own| {
        let is_copy = |parent: ProcessInfo| parent.command_line == own.command_line;
        own.parent != 0 && !own.command_line.is_empty() && describe(own.parent).is_some_and(is_copy)
    });
    parent.map_or(process, |own| shell_of(own.parent))
}

fn describe(process: u32) -> Option<ProcessInfo> {
    if cfg!(target_os = "linux") { read_proc(process) } else { run_ps(process) }
}

fn read_proc(process: u32) -> Option<ProcessInfo> {
    let read = |name| {
        let bytes = fs::read(format!("/proc/{process}/{name}")).ok()?;
        Some(String::from_utf8_lossy(&bytes).replace('\0', " ").trim_end().to_owned())
    };
    let status = read("status")?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()?;
    let command_line = read("cmdline").unwrap_or_default();
    Some(ProcessInfo { parent, program: read("comm")?, command_line })
}

/// Both the program and the arguments may contain spaces, so each is the last column of a call.
fn run_ps(process: u32) -> Option<ProcessInfo> {
    let show = |columns: &[&str]| {
        let mut ps = Command::new("/bin/ps");
        let shown = ps.args(["-ww", "-p", &process.to_string()]).args(columns).output().ok()?;
        shown.status.success().then(|| String::from_utf8_lossy(&shown.stdout).trim().to_owned())
    };
    let first = show(&["-o", "ppid=", "-o", "comm="])?;
    let (parent, path) = first.split_once(' ')?;
    // The name of a login shell begins with a dash.
    let program = Path::new(path.trim_start()).file_name()?.to_str()?.trim_start_matches('-');
    let command_line = show(&["-o", "args="])?;
    Some(ProcessInfo { parent: parent.parse().ok()?, program: program.to_owned(), command_line })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Read;
    use std::process::Stdio;

    use super::*;

    #[test]
    fn ps_shows_the_same_as_proc() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "echo; read line"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = shell.spawn().unwrap();
        shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let expected = Some(ProcessInfo {
            parent: std::process::id(),
            program: "sh".into(),
            command_line: "sh -c echo; read line".into(),
        });
        assert_eq!(read_proc(shell.id()), expected);
        assert_eq!(run_ps(shell.id()), expected);
        shell.wait().unwrap();
        assert_eq!(run_ps(shell.id()), None);
    }
}
