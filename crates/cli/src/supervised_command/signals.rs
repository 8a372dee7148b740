//! The signals that the wrapper gets.

use std::convert::Infallible;
use std::io;

use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};

use crate::watchdog::{FORWARDED_SIGNALS, TERMINATING_SIGNALS, platform};

/// Most signals that wait to be handled. More of them would add nothing new.
const PENDING_MAX: usize = 16;

/// Signals to this process, one after the other.
///
/// The first process of a container becomes the parent of all orphans, and no other process can reap them. So this is
/// done here, while signals are awaited.
pub(crate) struct Signals {
    forwarded: mpsc::Receiver<Signal>,
    /// Children that have ended.
    ended: unix::Signal,
    /// A child that other code reaps.
    excluded: Option<Pid>,
    is_terminating: bool,
    deferral: Option<oneshot::Sender<()>>,
}

impl Signals {
    /// Listens from now on. Must be called within a runtime.
    ///
    /// Signals that were ignored when the program started (SIGHUP under `nohup`) stay ignored.
    pub(crate) fn listen() -> io::Result<Self> {
        let (to, forwarded) = mpsc::channel(PENDING_MAX);
        let ignored = ignored_at_start();
        let mut wanted = FORWARDED_SIGNALS.to_vec();
        wanted.retain(|signal| ignored & (1 << (signal.as_raw() - 1)) == 0);
        for forwarded in platform().listen(wanted, to.clone())? {
            let to = to.clone();
            let mut stream = signal(SignalKind::from_raw(forwarded.as_raw()))?;
            tokio::spawn(async move {
                while stream.recv().await.is_some() {
                    // Fails only if many signals wait already.
                    let _ = to.try_send(forwarded);
                }
            });
        }
        Ok(Signals {
            forwarded,
            ended: signal(SignalKind::child())?,
            excluded: None,
            is_terminating: false,
            deferral: None,
        })
    }

    /// Leaves it to other code to reap this child.
    pub(crate) fn exclude(&mut self, child: Option<Pid>) {
        self.excluded = child;
    }

    /// While the receiver exists, the next SIGTERM goes only to it. It still counts as a request to end.
    pub(crate) fn defer_sigterm(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.deferral = Some(sender);
        receiver
    }

    /// The next signal. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Signal {
        loop {
            tokio::select! {
                // No branch for `None`, when all are ignored: none will ever come.
                Some(signal) = self.forwarded.recv() => {
                    self.is_terminating |= TERMINATING_SIGNALS.contains(&signal);
                    let deferral = self.deferral.take_if(|_| signal == Signal::TERM);
                    if deferral.is_none_or(|it| it.send(()).is_err()) {
                        return signal;
                    }
                }
                Some(()) = self.ended.recv() => platform().reap_orphans(self.excluded),
                else => return std::future::pending().await,
            }
        }
    }

    /// Whether one of the signals so far was a request to end.
    pub(crate) fn is_terminating(&self) -> bool {
        self.is_terminating
    }

    /// The next request to end. SIGUSR1 and SIGUSR2 are meant for a command, and are dropped.
    pub(crate) async fn termination(&mut self) -> Signal {
        loop {
            let signal = self.next_fatal().await;
            if TERMINATING_SIGNALS.contains(&signal) {
                return signal;
            }
        }
    }

    /// The next signal that ends a program by default. One that stops a program by default stops this one.
    pub(crate) async fn next_fatal(&mut self) -> Signal {
        loop {
            match self.next().await {
                Signal::TSTP => stop_this_process(),
                Signal::WINCH | Signal::CONT => {}
                fatal => return fatal,
            }
        }
    }
}

/// Reaps orphans in a program without children of its own.
pub(crate) async fn reap_adopted() -> Infallible {
    if let Ok(mut ended) = signal(SignalKind::child()) {
        while ended.recv().await.is_some() {
            platform().reap_orphans(None);
        }
    }
    std::future::pending().await
}

/// Stops this process as Ctrl-Z does, until it gets SIGCONT.
pub(super) fn stop_this_process() {
    // A process may always signal itself.
    platform().stop_by(&|| _ = kill_process(getpid(), Signal::TSTP));
}

/// A bit for each ignored signal, the lowest for signal 1; 0 without /proc. macOS needs no such list: unlike Linux, it
/// discards an ignored signal even if it is blocked.
fn ignored_at_start() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    ignored_in(&status)
}

fn ignored_in(status: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_proc() {
        let status = "Name:\ttenure\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001001\n";
        assert_eq!(ignored_in(status), 0x1001);
        assert_eq!(ignored_in(""), 0);
    }
}
