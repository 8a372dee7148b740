//! Builds a small program, starts a server with it, and runs example commands.
//!
//! This process becomes the server (`exec`), so that Ctrl-C and other signals stop the server. A second process waits until
//! the server is ready, and runs the examples.

use std::ffi::OsStr;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::{CommandExt, parent_id};
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::step::{cargo, program_path, run_command};

/// Without databases and optimisation, to build quickly. The profile has its own directory, so that this build does not
/// replace the released program.
const BUILD: [&str; 7] =
    ["build", "--locked", "--profile", PROFILE, "--package", "tenure-cli", "--no-default-features"];
const PROFILE: &str = "demo";
/// Also the address to which `tenure` connects by default.
const LISTEN: &str = "127.0.0.1:7420";
/// Time limit for the start of the server, which logs the reason if it is not ready.
const READY_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The server prints its greeting just after it is ready, to the same terminal.
const GREETING_DELAY: Duration = Duration::from_millis(300);
/// Time limit for each connect and each read of a readiness check.
const PROBE_MAX: Duration = Duration::from_secs(2);

/// Commands for a new user.
const EXAMPLES: [&str; 5] = [
    r#"export TENURE_LEASE=$(tenure acquire deploy --ttl 1m --note "ann, release 12")"#,
    "tenure lock -n deploy -- ./deploy.sh",
    "tenure release deploy",
    r#"tenure lock deploy -- sh -c 'echo "deploying, with fencing token $TENURE_TOKEN"'"#,
    "tenure why deploy",
];
/// Prints each argument after a prompt and runs it. One shell runs all, because they share an exported variable.
const SHELL: &str = r#"for line; do printf '\n$ %s\n' "$line"; eval "$line"; done"#;

/// Arguments: none or `--listen ADDRESS`. The second process is started with `--show ADDRESS`.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    match arguments {
        [] => serve(root, LISTEN),
        ["--listen", address] => serve(root, address),
        ["--show", address] => run_examples(root, address),
        _ => Err("usage: cargo xtask demo [--listen ADDRESS:PORT]".to_owned()),
    }
}

fn serve(root: &Path, listen: &str) -> Outcome {
    let address = parse_address(listen)?;
    // The examples would use another server that listens there. Checked before the build, too, which takes minutes.
    check_free(address)?;
    println!("Building Tenure without databases. The first build takes some minutes.");
    run_command(cargo(root, &BUILD))?;
    check_free(address)?;
    let own_path = std::env::current_exe()
        .map_err(|error| format!("cannot find the path of this program: {error}"))?;
    let _examples = Command::new(own_path)
        .args(["demo", "--show", listen])
        .spawn()
        .map_err(|error| format!("cannot start a second process: {error}"))?;
    let program = program_path(PROFILE, "tenure");
    let mut server = without_settings(&program);
    let error = server.args(["serve", "--listen", listen]).current_dir(root).exec();
    Err(format!("{}: {error}", program.display()))
}

/// A command without the user's `TENURE_…` variables, which could name another key, database or data directory.
fn without_settings(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("TENURE_") {
            command.env_remove(name);
        }
    }
    command
}

fn check_free(address: SocketAddr) -> Outcome {
    TcpListener::bind(address).map(drop).map_err(|error| {
        format!("{address}: {error}; stop the program that listens there, or run: cargo xtask demo --listen 127.0.0.1:7430")
    })
}

fn run_examples(root: &Path, listen: &str) -> Outcome {
    wait_until_ready(parse_address(listen)?)?;
    sleep(GREETING_DELAY);
    let path = std::env::var("PATH").unwrap_or_default();
    let program = program_path(PROFILE, "tenure");
    let directory = program.parent().unwrap_or(root);
    let mut shell = without_settings("sh");
    shell
        .args(["-c", SHELL, "demo"])
        .args(EXAMPLES)
        .current_dir(root)
        .env("PATH", format!("{}:{path}", directory.display()))
        .env("TENURE_URL", format!("http://{listen}"))
        .env("TENURE_API_KEY_FILE", root.join("tenure-data/api-key"));
    run_command(shell)?;
    println!(
        "\nThe server listens on http://{listen} until Ctrl-C. In another terminal, in this directory:\n  \
         export PATH=\"{}:$PATH\"\n\
         Continue with docs/learn/start.md. This build is slow and has no databases; the README shows how to install the full program.",
        directory.display()
    );
    Ok(())
}

/// Polls `/readyz`.
///
/// # Errors
/// If the server stops, or is not ready in time.
fn wait_until_ready(address: SocketAddr) -> Outcome {
    let server = parent_id();
    let started = Instant::now();
    while started.elapsed() < READY_MAX {
        if parent_id() != server {
            return Err("the server has stopped".to_owned());
        }
        if is_ready(address).unwrap_or(false) {
            return Ok(());
        }
        sleep(POLL_INTERVAL);
    }
    Err(format!("the server is not ready after {} s", READY_MAX.as_secs()))
}

fn is_ready(address: SocketAddr) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect_timeout(&address, PROBE_MAX)?;
    stream.set_read_timeout(Some(PROBE_MAX))?;
    write!(stream, "GET /readyz HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    Ok(status == *b"HTTP/1.1 200")
}

fn parse_address(listen: &str) -> Result<SocketAddr, String> {
    listen.parse().map_err(|_| format!("{listen} is not ADDRESS:PORT"))
}
