//! The marks file: a heading, then one line for each raise of a mark. The last line of a lock counts.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::{directory, unavailable, write_temporary_file};
use crate::{LockName, NotAccepted, Token};

const HEADING: &str = "tenure marks 1\n";
/// How long another process may keep the file locked before a call fails.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(5);
/// Locks in one file.
const MARKS_MAX: usize = 1_000_000;
/// The file is rewritten when it has more lines than this for each lock …
const LINES_PER_MARK_MAX: usize = 4;
/// … and more lines than this in total.
const LINES_MIN: usize = 256;

#[derive(Debug)]
pub(super) struct MarksFile {
    path: PathBuf,
    /// While this handle is open the inode number is not reused, so it tells whether the file was replaced.
    file: File,
    read_bytes: u64,
    lines: usize,
    marks: HashMap<LockName, Token>,
    /// A write failed, so the content on disk may differ from what was read.
    needs_rewrite: bool,
}

impl MarksFile {
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        let file = open(&path)?;
        let marks = HashMap::new();
        let mut marks_file =
            MarksFile { path, file, read_bytes: 0, lines: 0, marks, needs_rewrite: false };
        marks_file.lock()?;
        marks_file.file.unlock()?;
        Ok(marks_file)
    }

    /// Runs `act` while the file is locked against other processes.
    pub(super) fn with_lock<T>(
        &mut self,
        act: impl FnOnce(&mut Self) -> Result<T, NotAccepted>,
    ) -> Result<T, NotAccepted> {
        self.lock().map_err(unavailable)?;
        let done = act(self);
        // If this fails, the file stays locked by this process, which does not hinder its next lock.
        let _ = self.file.unlock();
        done
    }

    /// Compares a token with the mark, and raises the mark on disk. Call it only inside
    /// [`MarksFile::with_lock`].
    pub(super) fn accept(&mut self, lock: &LockName, token: Token) -> Result<(), NotAccepted> {
        match self.marks.get(lock) {
            Some(highest) if token < *highest => Err(NotAccepted::stale(lock, token)),
            Some(highest) if token == *highest => Ok(()),
            None if self.marks.len() >= MARKS_MAX => {
                let full = format!(
                    "{} already has the tokens of {MARKS_MAX} locks, the maximum: use \
                     another marks file for new lock names",
                    self.path.display()
                );
                Err(unavailable(io::Error::other(full)))
            }
            _ => self.raise(lock, token).map_err(unavailable),
        }
    }

    fn raise(&mut self, lock: &LockName, token: Token) -> io::Result<()> {
        let line = line(lock, token);
        // Until the sync has succeeded, the content on disk is unknown.
        self.needs_rewrite = true;
        self.file.seek(SeekFrom::Start(self.read_bytes))?;
        self.file.write_all(line.as_bytes())?;
        self.file.sync_data()?;
        self.needs_rewrite = false;
        self.read_bytes += line.len() as u64;
        self.lines += 1;
        self.marks.insert(lock.clone(), token);
        if self.lines > LINES_MIN.max(self.marks.len() * LINES_PER_MARK_MAX) {
            self.rewrite()?;
        }
        Ok(())
    }

    /// Locks the file that is at the path now, and reads the lines that other processes appended.
    fn lock(&mut self) -> io::Result<()> {
        let started = Instant::now();
        loop {
            match self.file.try_lock() {
                Ok(()) if is_current_file(&self.file, &self.path)? => break,
                // Another process rewrote the file.
                Ok(()) => self.reopen()?,
                Err(TryLockError::WouldBlock) if started.elapsed() < LOCK_WAIT_MAX => {
                    sleep(LOCK_RETRY_DELAY)
                }
                Err(TryLockError::WouldBlock) => {
                    let why = format!(
                        "another process keeps {} locked: try again, or stop that process if \
                         it hangs",
                        self.path.display()
                    );
                    return Err(io::Error::new(io::ErrorKind::TimedOut, why));
                }
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        let read = self.read();
        if read.is_err() {
            self.file.unlock()?;
        }
        read
    }

    /// Opens the file that is at the path now. The marks in memory are kept, and written again if the file
    /// was deleted.
    fn reopen(&mut self) -> io::Result<()> {
        self.file = open(&self.path)?;
        (self.read_bytes, self.lines) = (0, 0);
        Ok(())
    }

    fn read(&mut self) -> io::Result<()> {
        let mut appended = Vec::new();
        self.file.seek(SeekFrom::Start(self.read_bytes))?;
        self.file.read_to_end(&mut appended)?;
        if self.read_bytes == 0 && appended.is_empty() {
            return self.rewrite();
        }
        let mut rest = &*appended;
        if self.read_bytes == 0 {
            rest = rest.strip_prefix(HEADING.as_bytes()).ok_or_else(|| self.wrong_format())?;
            self.read_bytes = HEADING.len() as u64;
        }
        for line in rest.split_inclusive(|byte| *byte == b'\n') {
            let Some((lock, token)) = parse_line(line) else {
                self.truncate_torn_line(line.len())?;
                break;
            };
            self.read_bytes += line.len() as u64;
            self.lines += 1;
            let mark = self.marks.entry(lock).or_insert(token);
            *mark = token.max(*mark);
        }
        if self.needs_rewrite { self.rewrite() } else { Ok(()) }
    }

    /// An incomplete last line is left by a crash. It was never acknowledged, so it is dropped.
    fn truncate_torn_line(&mut self, bytes: usize) -> io::Result<()> {
        if self.read_bytes + bytes as u64 != self.file.metadata()?.len() {
            let why = format!(
                "the marks file {} is damaged at byte {}: repair that line (with a new file, \
                 the guard would accept stale tokens)",
                self.path.display(),
                self.read_bytes
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        self.file.set_len(self.read_bytes)
    }

    fn wrong_format(&self) -> io::Error {
        let why = format!(
            "{} is not a marks file, in which a guard stores tokens: use a path that does \
             not exist yet",
            self.path.display()
        );
        io::Error::new(io::ErrorKind::InvalidData, why)
    }

    /// Writes a new file with one line for each lock and renames it to the path. It is locked before the
    /// rename.
    fn rewrite(&mut self) -> io::Result<()> {
        let marks = self.marks.iter().map(|(lock, token)| line(lock, *token));
        let text: String = std::iter::once(HEADING.to_owned()).chain(marks).collect();
        let new = write_temporary_file(&self.path, directory(&self.path), text.as_bytes())?;
        new.as_file().lock()?;
        self.file = new.persist(&self.path).map_err(|failed| failed.error)?;
        (self.read_bytes, self.lines) = (text.len() as u64, self.marks.len());
        File::open(directory(&self.path))?.sync_all()?;
        self.needs_rewrite = false;
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)
}

/// Whether this file is still the one at the path.
fn is_current_file(file: &File, path: &Path) -> io::Result<bool> {
    let number = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
    match fs::metadata(path) {
        Ok(there) => Ok(number(there) == number(file.metadata()?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn line(lock: &LockName, token: Token) -> String {
    format!("{token} {:08x} {lock}\n", checksum(lock.as_str(), token))
}

fn parse_line(line: &[u8]) -> Option<(LockName, Token)> {
    let line = std::str::from_utf8(line).ok()?.strip_suffix('\n')?;
    let (token, rest) = line.split_once(' ')?;
    let (sum, name) = rest.split_once(' ')?;
    let token = Token::new(token.parse().ok()?);
    let is_whole = u32::from_str_radix(sum, 16).ok()? == checksum(name, token);
    if is_whole { Some((LockName::new(name).ok()?, token)) } else { None }
}

fn checksum(name: &str, token: Token) -> u32 {
    crc32fast::hash(format!("{token} {name}").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(name: &str) -> LockName {
        LockName::new(name).unwrap()
    }

    fn accept(marks_file: &mut MarksFile, name: &str, token: u64) -> Result<(), NotAccepted> {
        marks_file.with_lock(|marks_file| marks_file.accept(&lock(name), Token::new(token)))
    }

    #[test]
    fn marks_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("marks");
        let mut marks_file = MarksFile::open(path.clone()).unwrap();
        accept(&mut marks_file, "a b", 17).unwrap();
        drop(marks_file);
        let mut again = MarksFile::open(path).unwrap();
        assert!(matches!(accept(&mut again, "a b", 16), Err(NotAccepted::Stale { .. })));
        accept(&mut again, "a b", 17).unwrap();
        accept(&mut again, "a", 1).unwrap();
    }

    #[test]
    fn marks_of_another_process_count_also_after_a_rewrite() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("marks");
        let mut one = MarksFile::open(path.clone()).unwrap();
        let mut other = MarksFile::open(path.clone()).unwrap();
        accept(&mut one, "a", 5).unwrap();
        assert!(matches!(accept(&mut other, "a", 4), Err(NotAccepted::Stale { .. })));
        one.with_lock(|marks_file| marks_file.rewrite().map_err(unavailable)).unwrap();
        accept(&mut one, "a", 7).unwrap();
        assert!(matches!(accept(&mut other, "a", 6), Err(NotAccepted::Stale { .. })));
    }

    #[test]
    fn deleted_file_is_written_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("marks");
        let mut marks_file = MarksFile::open(path.clone()).unwrap();
        accept(&mut marks_file, "a", 5).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(matches!(accept(&mut marks_file, "a", 4), Err(NotAccepted::Stale { .. })));
        let mut again = MarksFile::open(path).unwrap();
        assert!(matches!(accept(&mut again, "a", 4), Err(NotAccepted::Stale { .. })));
    }

    #[test]
    fn a_torn_last_line_is_dropped_and_any_other_damage_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("marks");
        let mut marks_file = MarksFile::open(path.clone()).unwrap();
        for token in [5, 6] {
            accept(&mut marks_file, "a", token).unwrap();
        }
        let whole = fs::read(&path).unwrap();
        let last = line(&lock("a"), Token::new(6)).len();
        for cut in 1..=last {
            fs::write(&path, &whole[..whole.len() - cut]).unwrap();
            let mut torn = MarksFile::open(path.clone()).unwrap();
            assert!(matches!(accept(&mut torn, "a", 4), Err(NotAccepted::Stale { .. })), "{cut}");
            accept(&mut torn, "a", 5).unwrap();
        }
        let mut damaged = whole;
        damaged[HEADING.len()] ^= 1;
        fs::write(&path, damaged).unwrap();
        assert_eq!(MarksFile::open(path).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn file_of_another_format_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("letter");
        fs::write(&path, "Dear Ann").unwrap();
        assert_eq!(MarksFile::open(path.clone()).unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(fs::read(path).unwrap(), b"Dear Ann");
    }

    #[test]
    fn the_file_stays_small() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("marks");
        let mut marks_file = MarksFile::open(path.clone()).unwrap();
        for token in 0..3 * LINES_MIN as u64 {
            accept(&mut marks_file, "a", token).unwrap();
        }
        let lines = fs::read_to_string(path).unwrap().lines().count();
        assert!(lines <= LINES_MIN + 1, "{lines} lines");
    }
}
