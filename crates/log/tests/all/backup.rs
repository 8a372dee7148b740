//! Backups, and logs that are restored from them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use tenure_core::{Command, Settled, limits};
use tenure_log::{Backup, Cursor, Event, Log, OpenError, Options, RestoreError, restore};

use crate::commands::{acquire, granted, name, open, queued, release, submit, waiting};

/// Writes a backup of a log into a directory.
pub(crate) async fn back_up(log: &Log, dir: &Path) -> PathBuf {
    let backup = log.backup().await.unwrap();
    let (file, bytes) = (dir.join("tenure.backup"), backup.bytes());
    fs::write(&file, backup.into_pieces().concat()).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().len(), bytes);
    file
}

#[tokio::test]
async fn restored_log_keeps_the_locks_and_issues_higher_tokens() {
    let dir = tempfile::tempdir().unwrap();
    let old = open(&dir.path().join("old")).await;
    let held = granted(submit(&old, acquire("deploy", 1)).await).token();
    // Dropping a waiting request cancels it.
    let waiter = submit(&old, waiting("deploy", 2)).await;
    queued(&waiter);
    let cursor = old.cursor();
    let file = back_up(&old, dir.path()).await;
    drop(waiter);
    let later = granted(submit(&old, acquire("later", 3)).await).token();
    old.stop().await;

    let restored = restore(&file, &dir.path().join("new"), None).unwrap();
    assert_eq!((restored.epoch, restored.stats.grants, restored.stats.waiters), (1, 1, 1));
    let new = open(&dir.path().join("new")).await;
    let holders = new.read(|machine| machine.lock(&name("deploy")).holders).await.unwrap();
    assert_eq!(holders[0].holder.token, held);
    let waiter = submit(&new, waiting("deploy", 2)).await;
    new.submit(release(1)).await.unwrap();
    let settled = waiter.outcome.unwrap().await.unwrap();
    let Settled::Granted(grant) = settled else { panic!("{settled:?}") };
    assert!(grant.token() > later);
    let event = new.changes(Some(cursor)).next().await;
    assert!(matches!(event, Event::Resync(_)), "{event:?}");
    assert!(new.changes(Some(Cursor::OLDEST)).next().await != Event::Stopping);
    new.stop().await;
    drop(new);
    let again = open(&dir.path().join("new")).await;
    assert_eq!(again.read(|machine| (machine.epoch(), machine.grants().len())).await, Ok((1, 1)));
    again.stop().await;
}

#[tokio::test]
async fn second_restore_of_a_backup_repeats_no_token_or_revision() {
    let dir = tempfile::tempdir().unwrap();
    let old = open(&dir.path().join("old")).await;
    granted(submit(&old, acquire("first", 1)).await);
    let file = back_up(&old, dir.path()).await;
    old.stop().await;
    let mut last = None;
    for copy in ["one", "other"] {
        restore(&file, &dir.path().join(copy), None).unwrap();
        let log = open(&dir.path().join(copy)).await;
        let token = granted(submit(&log, acquire("deploy", 2)).await).token();
        let revision = log.read(|machine| machine.revision()).await.unwrap();
        assert!(last.is_none_or(|last: (_, _)| token > last.0 && revision > last.1), "{last:?}");
        last = Some((token, revision));
        log.stop().await;
    }
}

#[tokio::test]
async fn backup_is_consistent_under_load() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(&dir.path().join("old")).await;
    let take = |lock: &str, random| Command::Acquire(Box::new(acquire(lock, random)));
    let writer = async {
        for pair in 0..100 {
            let (one, other) =
                (take(&format!("a{pair}"), pair), take(&format!("b{pair}"), 1000 + pair));
            log.submit_all(vec![one, other]).await.unwrap();
        }
    };
    let reader = async {
        let mut seen = Vec::new();
        while seen.last() != Some(&200) {
            let known = log.read(|machine| machine.grants().len()).await.unwrap();
            let file = back_up(&log, dir.path()).await;
            let new = tempfile::tempdir().unwrap();
            let grants = restore(&file, new.path(), None).unwrap().stats.grants;
            assert!(grants >= known && grants.is_multiple_of(2), "{grants} of at least {known}");
            seen.push(grants);
        }
    };
    tokio::join!(writer, reader);
    log.stop().await;
}

#[tokio::test]
async fn incomplete_or_corrupt_backup_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(&dir.path().join("old")).await;
    granted(submit(&log, acquire("deploy", 1)).await);
    let file = back_up(&log, dir.path()).await;
    log.stop().await;
    let (whole, new) = (fs::read(&file).unwrap(), dir.path().join("new"));
    Backup::check(&file).unwrap();
    let refuses = |bytes: &[u8], what: &str| {
        fs::write(&file, bytes).unwrap();
        let checked = Backup::check(&file).unwrap_err();
        let refused = restore(&file, &new, None).unwrap_err();
        assert!(matches!(refused, RestoreError::NoBackup { .. }), "{what}: {refused}");
        assert_eq!(checked.to_string(), refused.to_string());
        assert!(refused.to_string().contains("tenure.backup"), "{refused}");
    };
    for end in 0..whole.len() {
        refuses(&whole[..end], "cut");
    }
    for byte in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[byte] ^= 1 << (byte % 8);
        refuses(&bytes, "flipped");
    }
    refuses(&[&whole[..], b"more"].concat(), "longer");
    refuses(b"a text file", "foreign");
    assert!(!new.exists(), "nothing was created");
}

#[tokio::test]
async fn restore_never_overwrites_a_log_or_lowers_the_epoch() {
    let dir = tempfile::tempdir().unwrap();
    let old = dir.path().join("old");
    let log = open(&old).await;
    let file = back_up(&log, dir.path()).await;
    let refused = restore(&file, &old, None).unwrap_err();
    let in_use = matches!(refused, RestoreError::Directory(OpenError::InUse { .. }));
    assert!(in_use, "{refused}");
    log.stop().await;
    drop(log);
    assert!(matches!(restore(&file, &old, None), Err(RestoreError::Occupied { .. })));
    let new = dir.path().join("new");
    for epoch in [0, limits::EPOCH_MAX + 1] {
        let refused = restore(&file, &new, Some(epoch));
        assert!(matches!(refused, Err(RestoreError::Epoch { of: 0 })), "{refused:?}");
    }
    assert_eq!(restore(&file, &new, Some(7)).unwrap().epoch, 7);
    let log = open(&new).await;
    let file = back_up(&log, dir.path()).await;
    log.stop().await;
    assert_eq!(restore(&file, &dir.path().join("newer"), None).unwrap().epoch, 8);
}

#[tokio::test]
async fn interrupted_restore_is_not_served_and_can_be_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(&dir.path().join("old")).await;
    granted(submit(&log, acquire("deploy", 1)).await);
    let file = back_up(&log, dir.path()).await;
    log.stop().await;
    // A directory in the place of a file ends the restore at that step.
    for step in ["snapshot.tmp", "log.id.tmp"] {
        let new = tempfile::tempdir().unwrap();
        fs::create_dir(new.path().join(step)).unwrap();
        restore(&file, new.path(), None).unwrap_err();
        fs::remove_dir(new.path().join(step)).unwrap();
        let refused = Log::open(Options::disk(new.path())).await.unwrap_err();
        assert!(matches!(refused, OpenError::UnfinishedRestore { .. }), "{step}: {refused}");
        restore(&file, new.path(), None).unwrap();
        let log = open(new.path()).await;
        assert_eq!(log.read(|machine| machine.grants().len()).await, Ok(1));
        log.stop().await;
    }
}

#[tokio::test]
async fn restore_changes_nothing_in_its_source_directory() {
    let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let log = open(old.path()).await;
    granted(submit(&log, acquire("deploy", 1)).await);
    log.stop().await;
    drop(log);
    // Waits until the node has released its directory.
    File::open(old.path().join("log.lock")).unwrap().lock().unwrap();
    fs::remove_file(old.path().join("log.lock")).unwrap();
    let files = || {
        fs::read_dir(old.path())
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .chain([old.path().to_owned()])
    };
    files().for_each(|path| File::open(path).unwrap().set_modified(UNIX_EPOCH).unwrap());
    assert_eq!(restore(old.path(), new.path(), None).unwrap().stats.grants, 1);
    assert_eq!(
        files().find(|path| path.metadata().unwrap().modified().unwrap() != UNIX_EPOCH),
        None
    );
}
