//! Checks whether SQLite's file locks work where a file is stored, and creates the file.

#[cfg(not(unix))]
compile_error!("the driver for SQLite needs Unix: turn off the feature `sqlite`");

use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::redaction::without_passwords;

/// Network and cluster file systems, by their `statfs` numbers. Their file locks are unreliable, and machines do not
/// share the memory that SQLite's processes use.
const REMOTE: [(u64, &str); 21] = [
    (0x6969, "NFS"),
    (0x517b, "SMB"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB2"),
    (0x0102_1997, "9p"),
    (0x00c3_6400, "Ceph"),
    (0x5346_414f, "AFS"),
    (0x6b41_4653, "AFS"),
    (0x7375_7245, "Coda"),
    (0x0bd0_0bd0, "Lustre"),
    (0x0116_1970, "GFS2"),
    (0x7461_636f, "OCFS2"),
    (0x4750_4653, "GPFS"),
    (0x1983_0326, "BeeGFS"),
    (0xaad7_aaea, "PanFS"),
    (0xbeef_dead, "StorNext"),
    (0x6163_6673, "ACFS"),
    (0x0131_11a8, "IBRIX"),
    (0x786f_4256, "a shared folder of VirtualBox"),
    (0xbacb_acbc, "a shared folder of VMware"),
    (0x7c7c_6673, "a shared folder of Parallels"),
];
/// FUSE, including virtiofs.
const FUSE: u64 = 0x6573_5546;
/// From `sys/mount.h`.
#[cfg(target_os = "macos")]
const MNT_LOCAL: u32 = 0x1000;
/// The list of mounts on Linux.
const MOUNTS: &str = "/proc/self/mountinfo";

#[derive(Clone, Copy, Debug)]
struct FileLocation {
    /// The `statfs` number of the file system.
    kind: u64,
    /// The number of hard links; 0: the file does not exist yet.
    names: u64,
    /// The file itself is a mount point, without its directory.
    is_mounted_alone: bool,
}

/// Why a file cannot be used.
pub(super) enum LocationError {
    /// The location cannot be read.
    Unreadable(String),
    /// SQLite's locks do not work there.
    Unfit(String),
}

/// Rejects a file if its users may not see each other's locks. Returns a warning if that depends on the server of the
/// file system.
pub(super) fn check_location(path: &Path) -> Result<Option<String>, LocationError> {
    let file = resolved(path);
    let unseen = |of: &Path, error: &dyn std::fmt::Display| {
        LocationError::Unreadable(without_passwords(&format!("`{}`: {error}", of.display())))
    };
    let names = match file.metadata() {
        Ok(found) => found.nlink(),
        Err(error) if error.kind() == ErrorKind::NotFound => 0,
        Err(error) => return Err(unseen(&file, &error)),
    };
    let directory = match file.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let there = if names > 0 { &*file } else { directory };
    let found = rustix::fs::statfs(there).map_err(|error| unseen(there, &error))?;
    // macOS has no fixed numbers for file systems, but marks the local ones.
    #[cfg(target_os = "macos")]
    if found.f_flags & MNT_LOCAL == 0 {
        let why =
            "it is not on a local file system, so file locks are unreliable: use a local disk";
        return Err(LocationError::Unfit(why.into()));
    }
    // Other systems than Linux have no such list.
    let mounts = std::fs::read(MOUNTS).unwrap_or_default();
    evaluate(FileLocation {
        kind: u64::try_from(found.f_type).unwrap_or(0) & 0xffff_ffff,
        names,
        is_mounted_alone: names > 0 && is_mounted(&mounts, file.as_os_str().as_bytes()),
    })
    .map_err(LocationError::Unfit)
}

/// Creates a missing file for its owner alone, because it will contain leases. SQLite gives its other files the same
/// mode.
pub(super) fn create_private(path: &Path) {
    // Closing a file ends all locks of this process on it, so no other thread may connect before that.
    static CREATION: Mutex<()> = Mutex::new(());
    let _creation = CREATION.lock();
    // SQLite reads such a name as a URI.
    if !path.as_os_str().as_bytes().starts_with(b"file:") {
        // If the file is still missing, SQLite reports the reason.
        drop(OpenOptions::new().write(true).create_new(true).mode(0o600).open(resolved(path)));
    }
}

/// Resolves symbolic links as SQLite does, also if the file does not exist yet.
fn resolved(path: &Path) -> PathBuf {
    match path.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let directory = path.parent().unwrap_or(Path::new(""));
            path.read_link().map_or_else(|_| path.into(), |to| resolved(&directory.join(to)))
        }
        found => found.unwrap_or_else(|_| path.into()),
    }
}

/// SQLite finds its log and its shared memory by the name and the directory of the file. Processes that use different
/// names do not see each other's locks.
fn evaluate(location: FileLocation) -> Result<Option<String>, String> {
    if let Some((_, name)) = REMOTE.iter().find(|(remote, _)| *remote == location.kind) {
        return Err(format!("it is on {name}, where file locks are unreliable: use a local disk"));
    }
    if location.names > 1 {
        return Err(format!(
            "the file has {} names (hard links), so programs that use different ones do not see \
            each other's locks: delete the other names (`find -samefile` shows them), or copy the \
            file",
            location.names
        ));
    }
    if location.is_mounted_alone {
        let why = "the file is mounted without its directory, so programs that open it elsewhere \
            do not see each other's locks: mount its directory";
        return Err(why.into());
    }
    Ok((location.kind == FUSE).then(|| {
        "the file is on FUSE (sshfs, GlusterFS, a folder shared by Docker Desktop): servers on \
        different machines, or on a file system without shared memory, can grant the same lock \
        twice; use a local disk"
            .into()
    }))
}

/// Whether this path is a mount point. The path is the fifth word of each line, with spaces, line ends and
/// backslashes as octal numbers.
fn is_mounted(mounts: &[u8], path: &[u8]) -> bool {
    let escaped = path.iter().flat_map(|byte| match byte {
        b' ' | b'\t' | b'\n' | b'\\' => format!("\\{byte:03o}").into_bytes(),
        other => vec![*other],
    });
    let escaped: Vec<u8> = escaped.collect();
    let mut lines = mounts.split(|byte| *byte == b'\n');
    lines.any(|line| line.split(|byte| *byte == b' ').nth(4) == Some(&escaped))
}

/// The identity of the file that a path leads to; `None`: there is none.
pub(super) fn identity(path: &Path) -> Option<(u64, u64)> {
    path.metadata().ok().map(|found| (found.dev(), found.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXT4: u64 = 0xef53;

    #[test]
    fn file_locations_without_reliable_locks_are_refused() {
        let location = FileLocation { kind: EXT4, names: 1, is_mounted_alone: false };
        assert_eq!(evaluate(location), Ok(None));
        assert_eq!(evaluate(FileLocation { names: 0, ..location }), Ok(None));
        let why = |location| evaluate(location).unwrap_err();
        assert!(why(FileLocation { names: 2, ..location }).contains("2 names"));
        assert!(
            why(FileLocation { is_mounted_alone: true, ..location })
                .contains("mount its directory")
        );
        assert!(why(FileLocation { kind: 0x0bd0_0bd0, ..location }).contains("Lustre"));
        assert!(
            evaluate(FileLocation { kind: FUSE, ..location }).unwrap().unwrap().contains("FUSE")
        );
    }

    #[test]
    fn a_file_mount_is_found_in_mountinfo() {
        let mounts = b"22 1 254:0 / / rw,relatime - ext4 /dev/vda rw\n\
                       36 22 254:0 /srv/my\\040locks.db /data/my\\040locks.db rw - ext4 /dev/vda rw\n";
        assert!(is_mounted(mounts, b"/data/my locks.db"));
        assert!(!is_mounted(mounts, b"/srv/my locks.db"));
        assert!(!is_mounted(b"", b"/data/my locks.db"));
    }
}
