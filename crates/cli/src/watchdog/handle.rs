//! The wrapper's side: starts the watchdog and exchanges messages with it.

use std::ffi::OsString;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as BlockingStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::Pid;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

use super::options::WatchdogOptions;
use super::platform;
use super::protocol::{FromWatchdog, ToWatchdog};

/// Name of the internal command. It must not change: except on Linux, a running program starts its watchdog from the
/// path of its executable, which an upgrade may have replaced.
pub(crate) const NAME: &str = "__sentinel";
/// Room for one file descriptor.
const ANCILLARY_BYTES: usize = 64;

/// What to start, and the variables to add to its environment.
pub(crate) struct Launch {
    /// Options of the watchdog.
    pub(crate) options: WatchdogOptions,
    /// Variables for the command; `None` removes an inherited one.
    pub(crate) environment: Vec<(&'static str, Option<OsString>)>,
}

/// A running watchdog.
pub(crate) struct Watchdog {
    process: Child,
    lines: Lines<BufReader<OwnedReadHalf>>,
    socket: OwnedWriteHalf,
    /// The command's process group, once it runs.
    group: Option<Pid>,
}

impl Watchdog {
    /// Starts the watchdog, which starts the command with our standard input, output and error.
    pub(crate) fn start(launch: Launch) -> io::Result<Self> {
        let (ours, theirs) = BlockingStream::pair()?;
        let mut command = Command::new(platform().own_executable()?);
        for (name, value) in launch.environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        let process = command
            .arg0("tenure")
            .arg(NAME)
            .args(launch.options.write())
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .process_group(0)
            .spawn()?;
        // Closes our copy of the watchdog's end.
        drop(command);
        send_input(&ours)?;
        ours.set_nonblocking(true)?;
        let (reading, socket) = UnixStream::from_std(ours)?.into_split();
        Ok(Watchdog { process, lines: BufReader::new(reading).lines(), socket, group: None })
    }

    /// The next message; `None` once the watchdog is gone. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<FromWatchdog> {
        loop {
            let line = self.lines.next_line().await.ok()??;
            let Ok(message) = line.parse() else { continue };
            if let FromWatchdog::Started(pid) = message {
                self.group = Pid::from_raw(pid);
            }
            return Some(message);
        }
    }

    /// Sends a message, or drops it if the socket is full. The socket holds hundreds of messages, so the watchdog is
    /// frozen then, which the caller notices by the command's deadline.
    pub(crate) fn send(&self, what: ToWatchdog) {
        let _ = self.socket.try_write(format!("{what}\n").as_bytes());
    }

    /// The command's process group.
    pub(crate) fn group(&self) -> Option<Pid> {
        self.group
    }

    /// The process of the watchdog.
    pub(crate) fn pid(&self) -> Option<Pid> {
        Pid::from_raw(self.process.id().cast_signed())
    }

    /// Ends and reaps the watchdog.
    pub(crate) fn end(mut self) {
        // It has sent its last message, or it is stuck.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Sends our standard input over the socket, because the watchdog's own standard input is that socket.
fn send_input(socket: &BlockingStream) -> io::Result<()> {
    let input = io::stdin();
    let descriptors = [input.as_fd()];
    let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
    let mut beside = SendAncillaryBuffer::new(&mut space);
    let fits = beside.push(SendAncillaryMessage::ScmRights(&descriptors));
    assert!(fits, "one descriptor needs less than {ANCILLARY_BYTES} bytes");
    sendmsg(socket, &[IoSlice::new(b"i")], &mut beside, SendFlags::empty())?;
    Ok(())
}

/// Receives what `send_input` sends.
pub(super) fn receive_input(socket: &BlockingStream) -> io::Result<OwnedFd> {
    let mut byte = [0];
    let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
    let mut beside = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut byte)], &mut beside, RecvFlags::empty())?;
    let received = beside.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    let input = received
        .ok_or_else(|| io::Error::other("the tenure process that holds the lock has ended"))?;
    fcntl_setfd(&input, FdFlags::CLOEXEC)?;
    Ok(input)
}
