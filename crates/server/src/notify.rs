//! Reports the state of the service to systemd (`sd_notify(3)`) by a datagram, without systemd's library. The crate
//! `sd-notify` cannot send to an abstract socket, which `NOTIFY_SOCKET` may name.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::sleep;

/// How often a long start asks for more time …
pub(crate) const EXTENSION_INTERVAL: Duration = Duration::from_secs(5);
/// … and for how much. Without another message within this time, systemd regards the service as failed.
const EXTENSION: Duration = Duration::from_secs(60);

/// The states that are reported to the service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServiceState {
    /// The server reads its data or waits for other nodes, which may take longer than the time limit for a start.
    Starting,
    /// Requests are served.
    Ready,
    /// The configuration is being reloaded; [`ServiceState::Ready`] follows.
    Reloading,
    /// The service is shutting down.
    Stopping,
    /// The process is alive; for the watchdog.
    Alive,
}

/// Sends watchdog messages, if the service manager expects them (`WatchdogSec=`).
pub(crate) async fn send_watchdog_messages() -> Infallible {
    let variable = |name| std::env::var(name).ok();
    let interval =
        watchdog_interval(variable("WATCHDOG_USEC"), variable("WATCHDOG_PID"), std::process::id());
    let Some(interval) = interval else { return std::future::pending().await };
    loop {
        report(ServiceState::Alive);
        sleep(interval).await;
    }
}

/// The interval of watchdog messages: half of the watchdog's timeout (`sd_watchdog_enabled(3)`).
fn watchdog_interval(
    micros: Option<String>,
    process: Option<String>,
    ours: u32,
) -> Option<Duration> {
    let is_another = process.is_some_and(|process| process.parse() != Ok(ours));
    let micros = micros?.parse().ok().filter(|micros| *micros > 0 && !is_another)?;
    Some(Duration::from_micros(micros) / 2)
}

/// Reports a state to the service manager, if there is one. Errors are only logged.
pub(crate) fn report(state: ServiceState) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
        return;
    };
    if let Err(error) = send(&socket, &message(state)) {
        tracing::warn!(
            event = "notify_failed",
            error = %error,
            "cannot report the server's state to systemd: check NOTIFY_SOCKET"
        );
    }
}

fn message(state: ServiceState) -> String {
    match state {
        ServiceState::Starting => {
            format!(
                "EXTEND_TIMEOUT_USEC={}\nSTATUS=reading its data, or waiting for other nodes\n",
                EXTENSION.as_micros()
            )
        }
        ServiceState::Ready => "READY=1\nSTATUS=\n".to_owned(),
        ServiceState::Stopping => "STOPPING=1\n".to_owned(),
        ServiceState::Alive => "WATCHDOG=1\n".to_owned(),
        ServiceState::Reloading => {
            // systemd ignores a reload without the time at which it began.
            let now = clock_gettime(ClockId::Monotonic);
            format!("RELOADING=1\nMONOTONIC_USEC={}\n", now.tv_sec * 1_000_000 + now.tv_nsec / 1000)
        }
    }
}

fn send(socket: &OsString, message: &str) -> io::Result<()> {
    let name = socket.as_bytes();
    let address = match name.strip_prefix(b"@") {
        #[cfg(target_os = "linux")]
        Some(name) => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(socket: &UnixDatagram) -> String {
        let mut bytes = [0; 256];
        let n = socket.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..n].to_vec()).unwrap()
    }

    #[test]
    fn watchdog_messages_are_sent_twice_per_timeout() {
        let interval = |micros: &str, process: Option<&str>| {
            watchdog_interval(Some(micros.to_owned()), process.map(str::to_owned), 7)
        };
        assert_eq!(interval("30000000", Some("7")), Some(Duration::from_secs(15)));
        assert_eq!(interval("30000000", None), Some(Duration::from_secs(15)));
        assert_eq!(interval("30000000", Some("8")), None, "that is meant for another process");
        assert_eq!((interval("0", None), interval("soon", None)), (None, None));
        assert_eq!(watchdog_interval(None, None, 7), None);
    }

    #[test]
    fn states_are_sent_to_paths() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let by_path = UnixDatagram::bind(&path).unwrap();
        send(&path.into_os_string(), &message(ServiceState::Ready)).unwrap();
        assert_eq!(received(&by_path), "READY=1\nSTATUS=\n");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn states_are_sent_to_abstract_names() {
        let name = format!("tenure-test-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let by_name = UnixDatagram::bind_addr(&address).unwrap();
        send(&OsString::from(format!("@{name}")), &message(ServiceState::Reloading)).unwrap();
        assert!(received(&by_name).starts_with("RELOADING=1\nMONOTONIC_USEC="));
    }
}
