//! The page's programs get SIGTERM and SIGINT while they hold a lock. Each runs in a child process, which is its test again.

use std::process::Stdio;

use tenure::Tenure;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::world::{KEY, Server, soon};

const SIGNALS: [&str; 2] = ["TERM", "INT"];
/// Set in the child process.
const IS_PROGRAM: &str = "PAGE_PROGRAM";

struct Program {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Program {
    fn start(server: &Server) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", std::thread::current().name().unwrap(), "--nocapture"]);
        command.envs([(IS_PROGRAM, "1"), ("TENURE_URL", &server.url()), ("TENURE_API_KEY", KEY)]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Program { child, lines }
    }

    /// The rest of the next line with this word.
    async fn after(&mut self, word: &str) -> String {
        loop {
            let line = soon(self.lines.next_line()).await.unwrap().expect("the program has ended");
            if let Some((_, rest)) = line.split_once(word) {
                return rest.to_owned();
            }
        }
    }

    async fn signal(&self, signal: &str) {
        let kill = format!("kill -{signal} {}", self.child.id().unwrap());
        assert!(Command::new("sh").args(["-c", &kill]).status().await.unwrap().success());
    }

    async fn allow_step(&mut self) {
        self.child.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
    }

    /// Returns the result of its `main`, after it has left the lock free.
    async fn result(mut self, tenure: &Tenure, lock: &str) -> String {
        let result = self.after("result: ").await;
        soon(self.child.wait()).await.unwrap();
        assert!(tenure.why(lock).await.unwrap().holders.is_empty());
        result
    }
}

/// In the child process, runs the program and returns true.
fn has_run(main: fn() -> Result<(), Box<dyn std::error::Error>>) -> bool {
    let is_program = std::env::var_os(IS_PROGRAM).is_some();
    if is_program {
        // A thread of its own, because the test has a runtime already.
        let run = move || println!("result: {:?}", main().map_err(|error| error.to_string()));
        std::thread::spawn(run).join().unwrap();
    }
    is_program
}

mod service {
    use std::time::Duration;

    use axum::extract::{Path, State};
    use axum::{Router, http::StatusCode, routing::post};
    use tokio::net::TcpStream;
    use tokio::signal::unix::{SignalKind, signal};

    use super::*;
    use crate::world::wait_until;

    include!("handler.rs");
    include!("service_main.rs");

    /// Lasts until the test allows its end.
    fn write_part(part: u32, _: tenure::Token) {
        println!("step {part}");
        std::io::stdin().read_line(&mut String::new()).unwrap();
    }

    /// Takes a free port.
    struct TcpListener;

    impl TcpListener {
        async fn bind(_: &str) -> std::io::Result<tokio::net::TcpListener> {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
            println!("address {}", listener.local_addr()?);
            Ok(listener)
        }
    }

    #[tokio::test]
    async fn request_ends_whole_after_a_signal() {
        if has_run(main) {
            return;
        }
        let server = Server::start("memory");
        for signal in SIGNALS {
            let mut program = Program::start(&server);
            let address = program.after("address ").await;
            let mut request = TcpStream::connect(&address).await.unwrap();
            request.write_all(b"POST /exports/7 HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
            program.after("step 0").await;
            program.signal(signal).await;
            wait_until(async || TcpStream::connect(&address).await.is_err()).await;
            for _ in 0..10 {
                program.allow_step().await;
            }
            program.after("step 9").await;
            let status = soon(BufReader::new(request).lines().next_line()).await.unwrap();
            assert_eq!(status.as_deref(), Some("HTTP/1.1 200 OK"));
            assert_eq!(program.result(&server.client().await, "export/7").await, "Ok(())");
        }
    }
}

mod leader {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tenure::{Grant, RunError};
    use tokio::signal::unix::{SignalKind, signal};

    use super::*;
    use crate::world::wait_until;

    include!("leader.rs");
    include!("leader_main.rs");

    #[tokio::test]
    async fn leader_resigns_after_a_signal() {
        if has_run(main) {
            return;
        }
        let server = Server::start("memory");
        let tenure = server.client().await;
        for signal in SIGNALS {
            let program = Program::start(&server);
            wait_until(async || !tenure.why("scheduler").await.unwrap().holders.is_empty()).await;
            program.signal(signal).await;
            assert_eq!(program.result(&tenure, "scheduler").await, "Ok(())");
        }
    }
}

mod blocking {
    use std::io::Read;
    use std::os::unix::net::UnixStream;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use signal_hook::consts::{SIGINT, SIGTERM};
    use signal_hook::low_level::pipe;
    use tenure::blocking::Tenure;

    use super::*;

    include!("blocking_main.rs");

    /// Lasts until a signal. The actions of a signal run in the order of their registration, so the program's is first.
    fn import_page(page: u32, _: tenure::Token) {
        let (mut reader, writer) = UnixStream::pair().unwrap();
        for signal in [SIGTERM, SIGINT] {
            pipe::register(signal, writer.try_clone().unwrap()).unwrap();
        }
        println!("step {page}");
        reader.read_exact(&mut [0]).unwrap();
    }

    #[tokio::test]
    async fn import_reports_an_error_after_a_signal() {
        if has_run(main) {
            return;
        }
        let server = Server::start("memory");
        for signal in SIGNALS {
            let mut program = Program::start(&server);
            program.after("step 0").await;
            program.signal(signal).await;
            let result = program.result(&server.client().await, "import").await;
            assert_eq!(result, r#"Err("stopped by a signal")"#);
        }
    }
}
