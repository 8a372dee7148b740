//! Builds a small program, starts a server with it, and runs example commands.
//!
//! This process becomes the server (`exec`), so that Ctrl-C and other signals stop the server. A second process waits until
//! the server is ready, and runs the examples.

use std::ffi::OsStr;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::{CommandExt, parent_id};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::step::{program_path, run_command};
use crate::{Outcome, rust_tests};

/// In the target directory. The program is copied there, because the builds of the tests replace it.
const DIRECTORY: &str = "demo";
/// Also the address to which `tenure` connects by default.
const LISTEN: &str = "127.0.0.1:7420";
/// Time limit for the start of the server, which logs the reason if it is not ready.
const READY_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The server prints its greeting just after it is ready, to the same terminal.
const GREETING_DELAY: Duration = Duration::from_millis(300);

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
    let address = listen.parse().map_err(|_| format!("{listen} is not ADDRESS:PORT"))?;
    // The examples would use another server that listens there. Checked before the build, too, which takes minutes.
    check_free(address)?;
    println!("Building Tenure without databases. The first build takes some minutes.");
    let program = build(root)?;
    check_free(address)?;
    let own_path = std::env::current_exe()
        .map_err(|error| format!("cannot find the path of this program: {error}"))?;
    let _examples = Command::new(own_path)
        .args(["demo", "--show", listen])
        .spawn()
        .map_err(|error| format!("cannot start a second process: {error}"))?;
    let mut server = without_settings(&program);
    let error =
        server.args(["serve", "--listen", listen, "--data"]).arg(data()).current_dir(root).exec();
    Err(format!("{}: {error}", program.display()))
}

/// Not the default directory, which the user's own server may have.
fn data() -> PathBuf {
    program_path(DIRECTORY, "data")
}

/// Builds the program of `cargo xtask test`, which then has only the tests left to compile.
fn build(root: &Path) -> Result<PathBuf, String> {
    // With an example, cargo enables the features that the tests need.
    run_command(rust_tests::quick_build(root, &["--bin=tenure", "--example=update_port"]))?;
    let program = program_path(DIRECTORY, "tenure");
    // Unlike `cp`, it can replace a program that is running.
    let mut install = Command::new("install");
    install.arg("-D").arg(program_path("debug", "tenure")).arg(&program);
    run_command(install).map(|()| program)
}

/// A command without the user's `TENURE_…` variables, which could name another key, database or data directory.
fn without_settings(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    tenure_test_databases::tenure::remove_settings(&mut command);
    command
}

fn check_free(address: SocketAddr) -> Outcome {
    TcpListener::bind(address).map(drop).map_err(|error| {
        format!("{address}: {error}; stop the program that listens there, or run: cargo xtask demo --listen 127.0.0.1:7430")
    })
}

fn run_examples(root: &Path, listen: &str) -> Outcome {
    wait_until_ready(listen)?;
    sleep(GREETING_DELAY);
    let path = std::env::var("PATH").unwrap_or_default();
    let program = program_path(DIRECTORY, "tenure");
    let directory = program.parent().unwrap_or(root);
    let mut shell = without_settings("sh");
    shell
        .args(["-c", SHELL, "demo"])
        .args(EXAMPLES)
        .current_dir(root)
        .env("PATH", format!("{}:{path}", directory.display()))
        .env("TENURE_URL", format!("http://{listen}"))
        .env("TENURE_API_KEY_FILE", data().join("api-key"));
    run_command(shell)?;
    println!(
        "\nThe server listens on http://{listen} until Ctrl-C. In another terminal, run the server's `export` line, and:\n  \
         export PATH=\"{}:$PATH\"\n\
         Continue with docs/learn/start.md. This build is slow and has no databases; the README shows how to install the full program.",
        directory.display()
    );
    Ok(())
}

/// Polls with `tenure health`.
///
/// # Errors
/// If the server stops, or is not ready in time.
fn wait_until_ready(listen: &str) -> Outcome {
    let mut health = without_settings(program_path(DIRECTORY, "tenure"));
    health.args(["health", "--url", &format!("http://{listen}")]);
    let server = parent_id();
    let started = Instant::now();
    while started.elapsed() < READY_MAX {
        if parent_id() != server {
            return Err("the server has stopped".to_owned());
        }
        if health.output().is_ok_and(|output| output.status.success()) {
            return Ok(());
        }
        sleep(POLL_INTERVAL);
    }
    Err(format!("the server is not ready after {} s", READY_MAX.as_secs()))
}
