//! The commands that the other modules send to a log.

use std::time::Duration;

use tenure_core::{
    Acquire, Answer, Caller, Command, Granted, KeyName, Lease, LeaseRecord, LockName, OpenSession,
    Queued, Release, RequestId, RequestName, SessionHandle, SessionSecret, Target,
};
use tenure_log::{Log, Options, Reply};

pub(crate) const TTL: Duration = Duration::from_secs(30);

/// Opens a log in a directory.
pub(crate) async fn open(dir: &std::path::Path) -> Log {
    Log::open(Options::disk(dir)).await.unwrap()
}

/// An acquire whose lease is derived from `random`.
pub(crate) fn acquire(name: &str, random: u32) -> Acquire {
    Acquire { lease: LeaseRecord::Plain(lease(random)), ..Acquire::exclusive(name, TTL) }
}

/// Like [`acquire`], with a wait and a request id.
pub(crate) fn waiting(name: &str, random: u32) -> Acquire {
    let request = RequestName::Client(RequestId::new(format!("request-{random}")).unwrap());
    Acquire { wait: TTL, request, ..acquire(name, random) }
}

pub(crate) fn lease(random: u32) -> Lease {
    let mut bytes = [0; 32];
    for (byte, digit) in bytes.iter_mut().zip(format!("{random:032b}").bytes()) {
        *byte = digit - b'0';
    }
    Lease::from_random(bytes)
}

pub(crate) fn release(random: u32) -> Command {
    Command::Release(Box::new(Release {
        caller: Caller::new(KeyName::new("local").unwrap()),
        name: None,
        target: Target::Lease(lease(random).hash()),
        names: Vec::new(),
        request: None,
        receipt: None,
    }))
}

/// Opens a session whose secret is derived from `random`.
pub(crate) async fn session(log: &Log, random: u8, ttl: Duration) -> SessionHandle {
    let open = OpenSession {
        caller: Caller::new(KeyName::new("local").unwrap()),
        ttl,
        note: None,
        request: RequestName::Unnamed,
        secret: SessionSecret::from_random([random; 32]),
    };
    match log.submit(Command::OpenSession(Box::new(open))).await.unwrap().answer {
        Answer::Opened(opened) => opened.session,
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn submit(log: &Log, acquire: Acquire) -> Reply {
    log.submit(Command::Acquire(Box::new(acquire))).await.unwrap()
}

pub(crate) fn granted(reply: Reply) -> Granted {
    match reply.answer {
        Answer::Granted(granted) => *granted,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn queued(reply: &Reply) -> &Queued {
    match &reply.answer {
        Answer::Queued(queued) => queued,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn name(name: &str) -> LockName {
    LockName::new(name).unwrap()
}
