//! Why a program does not start, where the error of the system misleads: for a missing interpreter it reports that the
//! script does not exist.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

/// Bytes read of a file. The kernel reads no more of the first line of a script.
const HEAD_BYTES: u64 = 256;
/// The beginning of a compiled program.
const ELF: &[u8] = b"\x7fELF";
/// The `sed` of macOS needs an argument for `-i`.
const SED_IN_PLACE: &str = if cfg!(target_os = "linux") { "sed -i" } else { "sed -i ''" };

/// Why the program could not be executed.
pub(super) fn explain_exec_error(program: &OsStr, error: &io::Error) -> String {
    let path = find(program, std::env::var_os("PATH").as_deref());
    if path.is_none() && program.to_string_lossy().contains(' ') {
        return format!("{error}; if this is a shell command, put `sh -c` before it");
    }
    let known = path.and_then(|path| match error.kind() {
        ErrorKind::NotFound => missing_beside(&head(&path)?),
        ErrorKind::PermissionDenied if path.is_dir() => Some("it is a directory".to_owned()),
        _ => None,
    });
    known.unwrap_or_else(|| error.to_string())
}

/// Why no process of our own could be started.
pub(crate) fn explain_spawn_error(error: &io::Error) -> String {
    let lacks_proc = cfg!(target_os = "linux") && !Path::new("/proc/self/exe").exists();
    if error.kind() == ErrorKind::NotFound && lacks_proc {
        return "cannot run commands without /proc, which is not mounted (mount -t proc proc /proc)".to_owned();
    }
    format!("cannot start a process: {error}")
}

/// Whether the program exists and may be executed. Without `PATH`, one that the system would search for counts as such.
pub(crate) fn is_executable(program: &OsStr) -> bool {
    let path = std::env::var_os("PATH");
    match find(program, path.as_deref()) {
        Some(file) => file.is_file() && access(&file, Access::EXEC_OK).is_ok(),
        None => path.is_none() && !program.to_string_lossy().contains('/'),
    }
}

/// The file that is meant: what has no slash is looked for as the system does.
fn find(program: &OsStr, path: Option<&OsStr>) -> Option<PathBuf> {
    let named = Path::new(program);
    if program.to_string_lossy().contains('/') {
        return named.exists().then(|| named.to_owned());
    }
    std::env::split_paths(path?).map(|directory| directory.join(named)).find(|file| file.is_file())
}

fn head(path: &Path) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    File::open(path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    Some(head)
}

/// What the system did not find, according to the beginning of the file.
fn missing_beside(head: &[u8]) -> Option<String> {
    if head.starts_with(ELF) {
        return Some(
            "its program loader does not exist (was it built for another system?)".to_owned(),
        );
    }
    let line = head.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let line = String::from_utf8_lossy(line);
    let interpreter = line.trim_matches([' ', '\t']).split([' ', '\t']).next()?;
    let shown = interpreter.escape_debug();
    Some(if interpreter.ends_with('\r') {
        format!(
            "its interpreter is `{shown}`: the file has Windows line endings (remove them: {SED_IN_PLACE} 's/\\r$//')"
        )
    } else {
        format!("its interpreter `{shown}` does not exist")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_interpreter_is_named() {
        let message = |head: &str| missing_beside(head.as_bytes()).unwrap_or_default();
        assert_eq!(
            message("#! /usr/bin/python9 -u\nprint()"),
            "its interpreter `/usr/bin/python9` does not exist"
        );
        assert!(message("#!/bin/sh\r\necho\r\n").starts_with("its interpreter is `/bin/sh\\r`"));
        assert!(message("\u{7f}ELF\u{2}").contains("loader"));
        assert_eq!(message("echo"), "");
    }

    #[test]
    fn program_is_found_in_path() {
        let path = Some(OsStr::new("/no/such/place:/bin"));
        assert_eq!(find(OsStr::new("sh"), path), Some(PathBuf::from("/bin/sh")));
        assert_eq!(find(OsStr::new("/bin/sh"), None), Some(PathBuf::from("/bin/sh")));
        assert_eq!(find(OsStr::new("./sh"), path), None);
    }
}
