//! A server for a test, and processes that are awaited with a time limit.

use std::cell::Cell;
use std::convert::identity;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant, SystemTime};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tenure_test_databases::tenure::{self, OwnedProcess, TenureServer};

/// The program.
pub(crate) const TENURE: &str = env!("CARGO_BIN_EXE_tenure");
/// Time limit for each step of a test.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a condition is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The data directory of a server.
const DATA: [&str; 2] = ["--data", "data"];

thread_local! {
    /// `TENURE_SUPERVISOR` for the programs that this thread starts.
    pub(crate) static SUPERVISOR: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// A server in a directory of its own.
pub(crate) struct Server {
    pub(crate) process: TenureServer,
    pub(crate) url: String,
    pub(crate) home: tempfile::TempDir,
}

/// API key of all nodes of a cluster.
pub(crate) const SHARED_KEY: &str = "a-key-for-all-servers-of-a-test";

impl Server {
    pub(crate) fn start() -> Self {
        Self::new(tempfile::tempdir().unwrap(), "", &DATA).started()
    }

    pub(crate) fn start_with_shared_key() -> Self {
        Self::new(tempfile::tempdir().unwrap(), "", &DATA).with_shared_key().started()
    }

    /// With a self-signed certificate for this name.
    pub(crate) fn start_with_certificate(name: &str) -> Self {
        Self::start_with_certificate_and(name, &[])
    }

    /// With a self-signed certificate for this name, and further flags.
    pub(crate) fn start_with_certificate_and(name: &str, more: &[&str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let (certificate, key) = (home.path().join("server.crt"), home.path().join("server.key"));
        std::fs::write(&certificate, made.cert.pem()).unwrap();
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        let flags = ["--tls-cert", "server.crt", "--tls-key", "server.key"];
        Self::new(home, "", &[&DATA[..], &flags, more].concat()).started()
    }

    /// With its locks in a database.
    pub(crate) fn start_over(store: &str) -> Self {
        Self::start_over_with(store, &[])
    }

    /// With its locks in a database, and further flags.
    pub(crate) fn start_over_with(store: &str, more: &[&str]) -> Self {
        let flags = [&["--store", store], more].concat();
        Self::new(tempfile::tempdir().unwrap(), "", &flags).with_shared_key().started()
    }

    /// A cluster of `count` nodes with one API key. The URL of each client names all nodes.
    pub(crate) fn start_cluster(count: usize) -> Vec<Self> {
        Self::start_nodes((0..count).map(|_| tempfile::tempdir().unwrap()).collect())
    }

    /// A cluster in these directories, of which the first may contain data.
    pub(crate) fn start_nodes(homes: Vec<tempfile::TempDir>) -> Vec<Self> {
        let node = |home| Self::new(home, "[doubledutch]\nenabled = true\n", &DATA);
        let mut nodes: Vec<_> = homes.into_iter().map(node).map(Self::with_shared_key).collect();
        tenure::form_cluster(nodes.iter_mut().map(|node| &mut node.process), identity).unwrap();
        Self::start_all(&mut nodes);
        let urls: Vec<_> =
            nodes.iter().map(|node| format!("http://{}", node.process.address)).collect();
        for (place, node) in nodes.iter_mut().enumerate() {
            let mut known = urls.clone();
            known.rotate_left(place);
            node.url = known.join(",");
        }
        nodes
    }

    /// A single server on a directory with data, at the URL of an earlier server.
    pub(crate) fn start_at(url: &str, home: tempfile::TempDir) -> Self {
        let mut server = Self::new(home, "", &DATA);
        server.process.address = url.strip_prefix("http://").unwrap().parse().unwrap();
        server.started()
    }

    /// Kills the server and returns its directory.
    pub(crate) fn stop_and_keep_data(mut self) -> tempfile::TempDir {
        self.kill();
        std::mem::replace(&mut self.home, tempfile::tempdir().unwrap())
    }

    fn new(home: tempfile::TempDir, config: &str, flags: &[&str]) -> Self {
        let mut process = TenureServer::new(home.path(), config).unwrap();
        process.flags.extend(flags.iter().map(ToString::to_string));
        Server { process, url: String::new(), home }
    }

    fn with_shared_key(mut self) -> Self {
        std::fs::create_dir_all(self.file("data")).unwrap();
        std::fs::write(self.file("data/api-key"), SHARED_KEY).unwrap();
        self.process.set_flag("--api-key-file", "data/api-key");
        self
    }

    fn started(mut self) -> Self {
        self.start_without_waiting();
        self.url = self.process.await_serving().unwrap();
        self
    }

    /// Kills the server, like a power failure.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Kills the server and restarts it with its data and address.
    pub(crate) fn kill_and_start_again(&mut self) {
        self.kill();
        self.start_again();
    }

    /// Restarts a server that has ended, with its data and address.
    pub(crate) fn start_again(&mut self) {
        Self::start_all(std::slice::from_mut(self));
    }

    /// Like [`Self::start_again`], for nodes that wait for each other.
    pub(crate) fn start_all(servers: &mut [Self]) {
        servers.iter_mut().for_each(Self::start_without_waiting);
        for server in servers {
            server.process.await_serving().unwrap();
        }
    }

    /// Like [`Self::start_again`], for a node that does not serve until it is added.
    pub(crate) fn start_without_waiting(&mut self) {
        self.process.start(&mut in_home(tenure::command(TENURE), self.home.path())).unwrap();
    }

    /// The URL without those of the other nodes.
    pub(crate) fn own_url(&self) -> &str {
        self.url.split(',').next().unwrap()
    }

    /// Steps the server's clock. The first call takes effect with the next start.
    pub(crate) fn set_date(&self, date: SystemTime) {
        let seconds =
            |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64();
        let offset = seconds(date) - seconds(SystemTime::now());
        self.process.set_clock(offset.ceil() as i64).unwrap();
    }

    /// Waits for the exit of the server and returns its status.
    pub(crate) fn wait(&mut self) -> Option<i32> {
        eventually("the server ends", || self.process.exit_status().is_some());
        self.process.exit_status().unwrap().code()
    }

    /// The program with the URL and the API key of the server.
    pub(crate) fn tenure<A: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
    ) -> Command {
        let mut command = self.program(TENURE);
        command.args(arguments);
        command
    }

    /// Any program with the same environment, and `tenure` on its path.
    pub(crate) fn program(&self, program: &str) -> Command {
        let mut command = clean(program, self.home.path());
        let directory = Path::new(TENURE).parent().unwrap();
        let path = std::env::var("PATH").unwrap();
        command
            .env("PATH", format!("{}:{path}", directory.display()))
            .env("TENURE_URL", &self.url)
            .env("TENURE_API_KEY_FILE", self.home.path().join("data/api-key"));
        command
    }

    /// What a successful command prints.
    pub(crate) fn stdout_of(&self, arguments: &[&str]) -> String {
        let done = run(&mut self.tenure(arguments));
        assert_eq!(done.code, 0, "{arguments:?}: {}", done.stderr);
        done.stdout
    }

    /// What a successful command prints with `--json`.
    pub(crate) fn json(&self, arguments: &[&str]) -> serde_json::Value {
        let printed = self.stdout_of(&[&["--json"], arguments].concat());
        serde_json::from_str(&printed).unwrap_or_else(|e| panic!("{arguments:?}: {e}: {printed}"))
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(self.process.process_id(), signal);
    }

    pub(crate) fn log(&self) -> String {
        self.process.log_tail()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Waits until the lock has this many waiters.
    pub(crate) fn await_waiters(&self, name: &str, waiters: usize) {
        eventually(&format!("{name} has {waiters} waiters"), || {
            self.json(&["why", name])["queue_length"] == waiters
        });
    }
}

/// A program with the default action for every signal. Tests may run where some are ignored, which programs inherit:
/// under nohup(1), or in the background of a script.
pub(crate) fn with_default_signals(program: &str) -> Command {
    let mut command = Command::new("env");
    command.args(["--default-signal", program]);
    command
}

/// Without the settings of the user who runs the tests.
pub(crate) fn clean(program: &str, home: &Path) -> Command {
    let mut command = with_default_signals(program);
    tenure::remove_settings(&mut command);
    in_home(command, home)
}

fn in_home(mut command: Command, home: &Path) -> Command {
    command.envs(SUPERVISOR.get().map(|name| ("TENURE_SUPERVISOR", name)));
    command.env("HOME", home).env("XDG_CONFIG_HOME", home).env("USER", "ann").current_dir(home);
    command.env_remove("XDG_STATE_HOME").env_remove("INVOCATION_ID");
    command
}

/// How a program ended.
pub(crate) struct Done {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs a program to its end, without input.
pub(crate) fn run(command: &mut Command) -> Done {
    run_with_input(command, "")
}

/// Runs a program to its end.
pub(crate) fn run_with_input(command: &mut Command, input: &str) -> Done {
    let mut process = Process::start(command);
    process.write(input);
    process.close_input();
    process.end()
}

/// A running program.
pub(crate) struct Process {
    child: OwnedProcess,
    input: Option<ChildStdin>,
    lines: Receiver<String>,
    errors: Receiver<String>,
}

impl Process {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let input = child.stdin.take();
        let output = lines(child.stdout.take().unwrap());
        let errors = lines(child.stderr.take().unwrap());
        Process { child: OwnedProcess(child), input, lines: output, errors }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.0.id()
    }

    pub(crate) fn write(&mut self, text: &str) {
        // A program that has ended does not need the input.
        let _ = self.input.as_mut().unwrap().write_all(text.as_bytes());
    }

    pub(crate) fn close_input(&mut self) {
        self.input = None;
    }

    /// The next line of its output.
    pub(crate) fn line(&mut self) -> String {
        match self.lines.recv_timeout(STEP_TIMEOUT) {
            Ok(line) => line.trim_end().to_owned(),
            Err(RecvTimeoutError::Disconnected) => panic!("it ended before it said that"),
            Err(RecvTimeoutError::Timeout) => panic!("no line in time"),
        }
    }

    /// The next line of its output, if there is one already.
    pub(crate) fn try_line(&mut self) -> Option<String> {
        self.lines.try_recv().ok().map(|line| line.trim_end().to_owned())
    }

    /// Waits for a line with this text on standard error, and returns it.
    pub(crate) fn wait_for_error(&mut self, words: &str) -> String {
        self.wait_for_error_within(words, STEP_TIMEOUT)
    }

    pub(crate) fn wait_for_error_within(&mut self, words: &str, limit: Duration) -> String {
        loop {
            let line = self.errors.recv_timeout(limit).expect("it says so");
            if line.contains(words) {
                return line.trim_end().to_owned();
            }
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(self.child.0.id(), signal);
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.0.try_wait().unwrap().is_some()
    }

    /// Waits for its end, and reads the rest.
    pub(crate) fn end(self) -> Done {
        self.end_within(STEP_TIMEOUT)
    }

    /// Waits at most `span` for its end, and reads the rest.
    pub(crate) fn end_within(mut self, span: Duration) -> Done {
        use std::os::unix::process::ExitStatusExt;
        let give_up = Instant::now() + span;
        assert!(wait_until(give_up, || self.has_ended()), "it did not end in time");
        let status = self.child.0.wait().unwrap();
        let stdout = rest(&self.lines, give_up);
        let stderr = rest(&self.errors, give_up);
        let code = status.code().unwrap_or_else(|| -status.signal().unwrap());
        Done { code, stdout, stderr }
    }
}

/// The lines until the end of the output.
fn rest(lines: &Receiver<String>, give_up: Instant) -> String {
    let mut text = String::new();
    loop {
        match lines.recv_timeout(give_up.saturating_duration_since(Instant::now())) {
            Ok(line) => text += &line,
            Err(RecvTimeoutError::Disconnected) => return text,
            Err(RecvTimeoutError::Timeout) => panic!("something it left behind holds its output"),
        }
    }
}

/// Reads lines in a thread, so that waiting for one has a time limit.
fn lines(from: impl Read + Send + 'static) -> Receiver<String> {
    let (to, lines) = mpsc::channel();
    std::thread::spawn(move || {
        let mut from = BufReader::new(from);
        let mut line = String::new();
        while from.read_line(&mut line).unwrap_or(0) > 0 {
            if to.send(std::mem::take(&mut line)).is_err() {
                return;
            }
        }
    });
    lines
}

/// Waits until the condition is true.
pub(crate) fn eventually(what: &str, is_so: impl FnMut() -> bool) {
    assert!(wait_until(Instant::now() + STEP_TIMEOUT, is_so), "never: {what}");
}

/// Polls a condition. Returns whether it became true before `give_up`.
pub(crate) fn wait_until(give_up: Instant, mut is_so: impl FnMut() -> bool) -> bool {
    while !is_so() {
        if Instant::now() >= give_up {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}

/// Signals a process by its id.
pub(crate) fn kill(process: u32, signal: Signal) {
    kill_process(pid(process), signal).unwrap();
}

/// Whether the process is running. One that has ended without being reaped is not.
pub(crate) fn is_running(process: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let dead = stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with(['Z', 'X']));
    !dead && test_kill_process(pid(process)).is_ok()
}

fn pid(process: u32) -> Pid {
    Pid::from_raw(i32::try_from(process).unwrap()).unwrap()
}

/// The child processes of a process.
pub(crate) fn children(of: u32) -> Vec<u32> {
    let listed = std::fs::read_to_string(format!("/proc/{of}/task/{of}/children"));
    listed.unwrap().split_whitespace().map(|id| id.parse().unwrap()).collect()
}
