//! Follows pages of the documentation from top to bottom: runs every command, checks every configuration file and
//! compares every response. A new example needs no change here. Examples that cannot be run are listed in the test of
//! their page, with the reason.
//!
//! Each address of a page is replaced by a free loopback port, so that no request leaves this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::Value;
use tempfile::TempDir;
use tenure_test_databases::etcd::Etcd;
use tenure_test_databases::redis::Redis;
use tenure_test_databases::{free_port, needed};

use crate::examples::{self, Example, Kind, POSTGRES, Reader};
use crate::server::{Process, STEP_TIMEOUT, TENURE, clean, eventually, run, wait_until};

/// Commands that run until they are interrupted, and what they print once they have started.
const LONG_RUNNING: [(&str, &str); 11] = [
    // It waits until it is added.
    (" --peers 1=", "cluster_awaited"),
    ("tenure serve", " serving at "),
    ("tenure doubledutch", " serving at "),
    ("tenure lock nightly/settle", "running"),
    ("tenure lock nightly -- ./nightly", "running"),
    ("tenure lock --connect-timeout", ""),
    ("tenure lock demo", ""),
    ("tenure schedule ", ": next "),
    ("tenure watch", ""),
    ("tenure changes", "lport/p1"),
    ("curl -sSN", "event: "),
];
/// Names for the reader's own machine.
const THIS_MACHINE: [&str; 4] = ["127.0.0.1", "localhost", "0.0.0.0", "locks.example.org"];
/// Addresses of other machines begin with this. Each becomes a local port.
const OTHER_MACHINES: &str = "10.0.0.";
/// Absolute directories, which are below the reader's home here.
const DIRECTORIES: [&str; 3] = ["/etc/tenure", "/var/lib/tenure", "/backup"];
/// Programs that the pages use. Their packages have the same names.
const PROGRAMS: [&str; 3] = ["curl", "jq", "openssl"];
/// `nightly` runs while this file exists in the reader's home.
const BUSY: &str = "busy";
/// Scripts that the pages assume, and what they do after they have started.
const SCRIPTS: [(&str, &str); 4] = [
    ("deploy.sh", ""),
    ("settle.sh", "exec sleep 600"),
    ("report.sh", ""),
    ("nightly", "while [ -e ~/busy ]; do sleep 0.1; done"),
];
const SETTLEMENT: &str = "CREATE TABLE settlement (day DATE PRIMARY KEY, state VARCHAR(20));";
/// Its output becomes as printed after some seconds.
const STATUS: &str = "tenure cluster status";
/// Left out of several pages.
const VET: (&str, &str) = ("tenure vet", "it takes a minute, and has tests of its own");
/// What the shell prints after each command, before its status.
const ENDED: &str = "=== ended:";
/// Words of at least this length are secrets or random names.
const SECRET_BYTES_MIN: usize = 16;

/// A page that is followed in a shell, in an empty home directory.
struct Walkthrough {
    home: TempDir,
    shell: Process,
    /// Replacements for words of the page.
    replaced: Vec<(String, String)>,
    ports: BTreeMap<String, u16>,
    running: Vec<Running>,
    /// Number of long-running commands so far.
    started: usize,
    /// The last command and its output.
    last: (String, String),
}

/// A long-running command.
#[derive(Clone)]
struct Running {
    command: String,
    process: String,
    /// The address of a server.
    address: Option<String>,
    /// What it prints once it has started.
    ready_text: &'static str,
    output: PathBuf,
    /// Its output according to the page.
    expected: String,
}

impl Walkthrough {
    fn new() -> Self {
        for program in PROGRAMS {
            needed(program, &[program]).unwrap();
        }
        let home = tempfile::tempdir().unwrap();
        prepare(home.path());
        let port = free_port();
        let ports = BTreeMap::from([("127.0.0.1:7420".to_owned(), port)]);
        let installed = home.path().join(".cargo/bin");
        let path = format!("{}:{}", installed.display(), std::env::var("PATH").unwrap());
        let mut shell = clean("bash", home.path());
        shell
            .env_remove("XDG_CONFIG_HOME")
            .env("PATH", path)
            .env("TENURE_CONFIG", home.path().join("etc/tenure/tenure.toml"))
            .env("TENURE_LISTEN", format!("127.0.0.1:{port}"))
            .env("TENURE_URL", format!("http://127.0.0.1:{port}"));
        let shell = Process::start(&mut shell);
        let (replaced, running, started, last) = Default::default();
        Walkthrough { home, shell, replaced, ports, running, started, last }
    }

    /// Follows a page except for these lines and blocks, given by their beginnings.
    fn follow(&mut self, page: &str, left_out: &[(&str, &str)]) {
        self.follow_all(&examples::of_page(page), left_out);
    }

    fn follow_all(&mut self, examples: &[Example], left_out: &[(&str, &str)]) {
        let mut met = vec![false; left_out.len()];
        let mut is_left_out = |text: &str| {
            let address = left_out.iter().position(|(beginning, _)| text.starts_with(beginning));
            address.inspect(|address| met[*address] = true).is_some()
        };
        for example in examples {
            let text = example.text.replace("\\\n", "");
            match example.language.as_str() {
                _ if example.language != "sh" && is_left_out(&text) => {}
                "sh" if text.starts_with("(\n") => {
                    let subshell = self.localized(&text);
                    self.start(&subshell, "");
                }
                "sh" => {
                    let lines = text.lines().filter(|line| !line.starts_with('#'));
                    lines.filter(|line| !is_left_out(line)).for_each(|line| self.command(line, ""));
                    self.await_start();
                }
                "console" => self.transcript(&text),
                "crontab" => text.lines().for_each(|line| self.cron(line)),
                "toml" => self.configure(&text),
                "sql" => try_sql(example),
                "" if text.starts_with("$ ") => self.dialogue(&text),
                "" => self.answered(&text),
                // The tests of the library compile these.
                "rust" | "rust,no_run" => {}
                other => panic!("nobody knows how to try `{other}`:\n{text}"),
            }
        }
        for (address, (beginning, _)) in left_out.iter().enumerate() {
            assert!(met[address], "there is no `{beginning}` any more: do not leave it out");
        }
        for Running { output, expected, .. } in self.running.clone() {
            eventually(&format!("it says\n{expected}"), || {
                self.is_like(&expected, &std::fs::read_to_string(&output).unwrap())
            });
        }
    }

    /// Runs a command, which must succeed, or start if it is long-running.
    fn command(&mut self, line: &str, expected: &str) {
        let line = self.localized(line);
        let (command, comment) = line.split_once("  #").unwrap_or((&line, ""));
        if let Some(verb) = command.strip_prefix("systemctl ") {
            return self.signal_servers(verb.trim());
        }
        let command = self.elsewhere(&with_holders_token(command), comment);
        self.start(&command, expected);
    }

    /// Like [`Self::command`], for a command that has the addresses and directories of this test.
    fn start(&mut self, command: &str, expected: &str) {
        println!("$ {command}");
        let goes_on = LONG_RUNNING.iter().find(|(part, _)| command.contains(part));
        let Some((_, ready_text)) = goes_on.filter(|_| !command.contains("--dry-run")) else {
            self.await_start();
            let (status, actual) = self.run_in_shell(&format!("{{ {command}\n}} </dev/null 2>&1"));
            println!("{actual}");
            assert_eq!(status, "0", "{command}");
            self.last = (command.to_owned(), actual);
            return;
        };
        let address = command.contains(" serve").then(|| self.address(command));
        let ended = self.running.extract_if(.., |old| address.is_some() && old.address == address);
        for old in ended.collect::<Vec<_>>() {
            // The first signal lets holders renew for a while, the next one ends the server.
            eventually("the server before it ends", || {
                self.run_in_shell(&format!("kill {}", old.process)).0 != "0"
            });
        }
        let (process, output) = self.run_in_background(command);
        self.running.push(Running {
            command: command.to_owned(),
            process,
            address,
            ready_text,
            output,
            expected: expected.to_owned(),
        });
        // A node may need those that the next lines start.
        if !command.contains("--node-id") {
            self.await_start();
        }
    }

    fn await_start(&mut self) {
        for Running { command, process, ready_text, output, .. } in self.running.clone() {
            eventually(&command, || {
                let has_ended = self.run_in_shell(&format!("kill -0 {process}")).0 != "0";
                let actual = std::fs::read_to_string(&output).unwrap();
                assert!(actual.contains(ready_text) || !has_ended, "it ended: {actual}");
                actual.contains(ready_text)
            });
        }
    }

    /// Does to all servers what `systemctl` would do.
    fn signal_servers(&mut self, arguments: &str) {
        let servers: Vec<_> = self.running.iter().filter(|one| one.address.is_some()).collect();
        let servers: Vec<_> = servers.into_iter().cloned().collect();
        if arguments == "stop tenure" {
            let processes: Vec<_> = servers.iter().map(|one| one.process.as_str()).collect();
            self.run_in_shell(&format!("kill {}", processes.join(" ")));
            return self.await_end_of_servers();
        }
        assert_eq!(arguments, "reload tenure");
        for Running { process, output, .. } in servers {
            let reloads =
                || std::fs::read_to_string(&output).unwrap().matches("\"reloaded").count();
            let before = reloads();
            self.run_in_shell(&format!("kill -HUP {process}"));
            eventually("it has reloaded", || reloads() > before);
            self.command("tenure lock --wait 0 between-reloads -- true", "");
        }
    }

    /// Kills the server on another machine. Returns the command that started it.
    fn fail(&mut self, machine: &str) -> String {
        let address = Some(self.localized(&format!("{machine}:7420")));
        let server = self.running.extract_if(.., |one| one.address == address).next().unwrap();
        self.run_in_shell(&format!("kill -KILL {0}; wait {0}", server.process));
        server.command
    }

    /// Waits until all drained servers have exited.
    fn await_end_of_servers(&mut self) {
        let servers = self.running.extract_if(.., |one| one.address.is_some());
        for server in servers.collect::<Vec<_>>() {
            eventually("a drained server ends", || {
                self.run_in_shell(&format!("kill -0 {}", server.process)).0 != "0"
            });
        }
    }

    /// Gives a command on another machine, named in the comment after it, its own address and data.
    fn elsewhere(&mut self, command: &str, comment: &str) -> String {
        let machine = comment.trim().strip_prefix("on ").unwrap_or_default();
        let machine = machine.split(',').next().unwrap_or_default();
        let shared = self.localized("/var/lib/tenure");
        if machine == "all machines" {
            let each = command.replace(&shared, "$data");
            return format!("for data in ~/{OTHER_MACHINES}?; do {each}; done");
        }
        if !machine.starts_with(OTHER_MACHINES) {
            return command.to_owned();
        }
        let listen = self.localized(&format!("{machine}:7420"));
        let data = self.home.path().join(machine);
        let command = command.replace(&shared, &data.to_string_lossy());
        format!("TENURE_LISTEN={listen} TENURE_DATA={} {command}", data.display())
    }

    /// Where a server will listen.
    fn address(&mut self, command: &str) -> String {
        let listen =
            ["--listen ", "TENURE_LISTEN="].iter().find_map(|name| command.split_once(name));
        let listen = listen.and_then(|(_, rest)| rest.split(' ').next()).map(str::to_owned);
        listen.unwrap_or_else(|| self.localized("127.0.0.1:7420"))
    }

    /// Runs a command in the shell and returns its status and output.
    fn run_in_shell(&mut self, command: &str) -> (String, String) {
        self.shell.write(&format!("{command}\nprintf '\\n{ENDED}%d\\n' $?\n"));
        let mut actual = String::new();
        loop {
            let line = self.shell.line();
            if let Some(status) = line.strip_prefix(ENDED) {
                return (status.to_owned(), actual);
            }
            actual += &format!("{line}\n");
        }
    }

    /// Starts a command in the shell and returns its process id and the file with its output.
    fn run_in_background(&mut self, command: &str) -> (String, PathBuf) {
        let output = self.home.path().join(format!("output-{}", self.started));
        self.started += 1;
        // The shell can print the id before the new process has opened the file.
        std::fs::write(&output, "").unwrap();
        let line = format!("{command} </dev/null >{} 2>&1 &\necho $!", output.display());
        (self.run_in_shell(&line).1.trim().to_owned(), output)
    }

    /// Runs the command of a crontab line in the small environment that cron provides.
    fn cron(&mut self, line: &str) {
        let command: Vec<_> = line.splitn(6, ' ').collect();
        let around = "env -i HOME=\"$HOME\" TENURE_URL=\"$TENURE_URL\"";
        self.command(&format!("{around} sh -c '{}'", command[5].replace('\'', r"'\''")), "");
    }

    /// Adds to the configuration file and checks it.
    fn configure(&mut self, text: &str) {
        let path = self.home.path().join("etc/tenure/tenure.toml");
        let before = std::fs::read_to_string(&path).unwrap();
        let text = before + &self.localized(text);
        std::fs::write(&path, &text).unwrap();
        // The nodes of a cluster share a file, and a flag gives each its number.
        let is_shared = text.contains("peers =") && !text.contains("node_id =");
        let node = if is_shared { "--node-id 1 --peer-listen 127.0.0.1:0" } else { "" };
        let (status, actual) = self.run_in_shell(&format!("tenure serve {node} --check 2>&1"));
        assert_eq!(status, "0", "{actual}\n{text}");
    }

    /// Commands after `$`, each with its output.
    fn dialogue(&mut self, text: &str) {
        for step in format!("\n{text}").split("\n$ ").skip(1) {
            let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
            self.command(command, expected);
            if command == STATUS {
                eventually(&format!("{STATUS} says\n{expected}"), || {
                    self.command(STATUS, "");
                    let actual = self.last.1.clone();
                    self.is_like(expected, &actual)
                });
            } else if !command.starts_with("curl -sSN") {
                self.answered(expected);
            }
        }
    }

    /// Commands after `$`, each with what it shows on a terminal. One with a comment has a terminal of its own.
    fn transcript(&mut self, text: &str) {
        for step in format!("\n{text}").split("\n$ ").skip(1) {
            let (line, expected) = step.split_once('\n').unwrap_or((step, ""));
            if let Some((command, _)) = line.split_once("  # terminal") {
                self.start_on_terminal(command, expected);
                continue;
            }
            // Other commands can change the variables of the shell.
            let is_tenure = line.starts_with("tenure ");
            self.command(&if is_tenure { with_terminal(line) } else { line.to_owned() }, "");
            self.last.1 = without_escapes(&self.last.1);
            self.answered(expected);
        }
    }

    /// Starts `tenure COMMAND NAME …`, and waits for its output or, if it has none, until it holds the lock.
    fn start_on_terminal(&mut self, command: &str, expected: &str) {
        println!("$ {command}");
        let line = with_terminal(&self.localized(command));
        let (process, output) = self.run_in_background(&line);
        self.running.push(Running {
            command: command.to_owned(),
            process,
            address: None,
            ready_text: "",
            output: output.clone(),
            expected: String::new(),
        });
        if expected.is_empty() {
            let is_held = format!("tenure who -q {}", command.split(' ').nth(2).unwrap());
            eventually(command, || self.run_in_shell(&is_held).0 == "0");
        }
        eventually(&format!("{command} shows\n{expected}"), || {
            let shown = std::fs::read_to_string(&output).unwrap();
            self.is_like(expected, &without_escapes(&shown))
        });
    }

    /// Checks the output of the last command.
    fn answered(&mut self, expected: &str) {
        let (command, actual) = self.last.clone();
        let expected = &self.localized(expected);
        assert!(self.is_like(expected, &actual), "{command}\n{actual}\nis not\n{expected}");
    }

    /// Whether the output is as printed, apart from numbers, random names and secrets, which are remembered. `…` stands
    /// for the rest.
    fn is_like(&mut self, expected: &str, actual: &str) -> bool {
        let whole = expected.replace('\n', "");
        if let (Ok(expected), Ok(actual)) =
            (serde_json::from_str(&whole), serde_json::from_str(actual))
        {
            return self.is_like_value(&expected, &actual);
        }
        let mut actual = actual.lines().filter(|line| !line.is_empty());
        let mut expected = expected.lines().filter(|line| !line.is_empty());
        expected.all(|expected| {
            let actual = actual.next().unwrap_or_default();
            expected == "…" || self.is_like_line(expected, actual)
        })
    }

    fn is_like_line(&mut self, expected: &str, actual: &str) -> bool {
        let value = |line: &str| serde_json::from_str(line.strip_prefix("data: ")?).ok();
        match (value(expected), value(actual)) {
            (Some(expected), Some(actual)) => self.is_like_value(&expected, &actual),
            _ => words(expected) == words(actual),
        }
    }

    fn is_like_value(&mut self, expected: &Value, actual: &Value) -> bool {
        match (expected, actual) {
            (Value::Number(_), Value::Number(_)) => true,
            (Value::String(expected), Value::String(actual)) => {
                if expected != actual
                    && expected.len() >= SECRET_BYTES_MIN
                    && !expected.contains(' ')
                {
                    self.replaced.push((expected.clone(), actual.clone()));
                }
                words(expected) == words(actual)
            }
            (Value::Array(expected), Value::Array(actual)) => {
                let mut pairs = expected.iter().zip(actual);
                expected.len() == actual.len() && pairs.all(|(a, b)| self.is_like_value(a, b))
            }
            (Value::Object(expected), Value::Object(actual)) => {
                let is_there = |(name, value): (&String, &Value)| {
                    actual.get(name).is_some_and(|actual| self.is_like_value(value, actual))
                };
                expected.len() == actual.len() && expected.iter().all(is_there)
            }
            _ => expected == actual,
        }
    }

    /// The text with the addresses, directories and secrets of this test.
    fn localized(&mut self, text: &str) -> String {
        let mut text = self.with_ports(text);
        for (there, localized) in &self.replaced {
            text = text.replace(there, localized);
        }
        let home = self.home.path().display().to_string();
        for directory in DIRECTORIES {
            text = text.replace(directory, &format!("{home}{directory}"));
        }
        for url in text.split("://").skip(1) {
            let host = url.split([' ', '/', '"']).next().unwrap_or_default();
            let host = host.rsplit('@').next().unwrap_or_default();
            assert!(host.starts_with("127.0.0.1:"), "another machine would be asked: {text}");
        }
        text
    }

    /// Replaces `HOST:PORT` by a local port, which is the same for each occurrence.
    fn with_ports(&mut self, text: &str) -> String {
        let is_of_address = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-';
        let mut parts = text.split(':');
        let mut localized = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let digits = part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len());
            let (port, rest) = part.split_at(digits);
            let host =
                localized.rsplit(|c: char| !is_of_address(c)).next().unwrap_or_default().to_owned();
            let start = localized.len() - host.len();
            let is_this = THIS_MACHINE.contains(&host.as_str());
            if port.is_empty() || !(is_this || host.starts_with(OTHER_MACHINES)) {
                localized += &format!(":{part}");
                continue;
            }
            let host = if is_this { "127.0.0.1" } else { &host };
            let port = self.ports.entry(format!("{host}:{port}")).or_insert_with(free_port);
            localized.truncate(start);
            localized += &format!("127.0.0.1:{port}{rest}");
        }
        localized
    }
}

impl Drop for Walkthrough {
    fn drop(&mut self) {
        let of = |servers: bool| {
            let running = self.running.iter().filter(|one| one.address.is_some() == servers);
            running.map(|one| one.process.as_str()).collect::<Vec<_>>().join(" ")
        };
        // Clients first, because they stop their commands.
        let (clients, servers) = (of(false), of(true));
        let clients = format!("[ -z '{clients}' ] || {{ kill {clients}; wait {clients}; }}");
        self.shell.write(&format!("{clients}\nkill -KILL {servers}\nexit\n"));
        wait_until(Instant::now() + STEP_TIMEOUT, || self.shell.has_ended());
    }
}

/// A shell line that runs a command on a terminal which is wide enough for the pages.
fn with_terminal(command: &str) -> String {
    let command = format!("stty cols 120; exec {}", command.replace('\'', r"'\''"));
    format!("TERM=xterm SHELL=/bin/sh script --quiet --return --command '{command}' /dev/null")
}

/// The output for a terminal as plain text. Each version of a line that is overwritten becomes a line.
fn without_escapes(shown: &str) -> String {
    let mut parts = shown.split('\u{1b}');
    let first = parts.next().unwrap_or_default().to_owned();
    let others = parts.filter_map(|part| part.split_once(|c: char| c.is_ascii_alphabetic()));
    others.fold(first, |text, (_, rest)| text + rest).replace('\r', "\n")
}

/// The words of a text, with a placeholder for each number, estimate, bar or secret.
fn words(text: &str) -> Vec<&str> {
    let varies = |c: char| c.is_ascii_digit() || "·█".contains(c);
    let is_known =
        |word: &str| word.len() < SECRET_BYTES_MIN && !word.contains(varies) && word != "overdue";
    text.split_whitespace().map(|word| if is_known(word) { word } else { "#" }).collect()
}

/// Creates the files that the pages assume.
fn prepare(home: &Path) {
    let settings = home.join("etc/tenure");
    for directory in
        [&settings, &home.join("var/lib"), &home.join("backup"), &home.join(".cargo/bin")]
    {
        std::fs::create_dir_all(directory).unwrap();
    }
    std::os::unix::fs::symlink(TENURE, home.join(".cargo/bin/tenure")).unwrap();
    let names = ["localhost".to_owned(), "127.0.0.1".to_owned()];
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    let files = [
        ("tenure.toml", String::new()),
        ("server.crt", made.cert.pem()),
        ("clients.crt", made.cert.pem()),
        ("server.key", made.signing_key.serialize_pem()),
        ("key", "a-key-for-all-servers-of-a-page".to_owned()),
        ("peer-secret", "of all nodes of a page, and only of them".to_owned()),
    ];
    for (name, text) in files {
        std::fs::write(settings.join(name), text).unwrap();
    }
    for (name, rest) in SCRIPTS {
        use std::os::unix::fs::PermissionsExt;
        std::fs::write(home.join(name), format!("#!/bin/sh\necho running\n{rest}\n")).unwrap();
        std::fs::set_permissions(home.join(name), PermissionsExt::from_mode(0o755)).unwrap();
    }
}

/// Creates a database and returns its URL without `postgres://`.
pub(crate) fn postgres() -> String {
    let database = POSTGRES.fresh_database().unwrap();
    format!("{}@127.0.0.1:{}/{database}", POSTGRES.login(), POSTGRES.port)
}

fn try_sql(example: &Example) {
    for kind in Kind::ALL {
        Reader::new(kind, SETTLEMENT, "").run_all(std::slice::from_ref(example));
    }
}

/// A reader breaks a lock with the token that the reader's own server has shown.
fn with_holders_token(command: &str) -> String {
    match Vec::from_iter(command.splitn(6, ' '))[..] {
        ["tenure", "break", name, "--token", _, rest] => {
            let token = format!("$(tenure --json why {name} | jq '.holders[0].token')");
            format!("tenure break {name} --token {token} {rest}")
        }
        _ => command.to_owned(),
    }
}

#[test]
fn the_readme_works_as_printed() {
    let left_out =
        [("cargo ", "a build"), ("import tenure", "the Python package has tests of its own")];
    let mut page = Walkthrough::new();
    page.command("tenure serve", "");
    page.follow("../README.md", &left_out);
}

#[test]
fn the_tutorial_works_as_printed() {
    let examples = examples::of_page("learn/start.md");
    let tls = examples.iter().position(|one| one.text.contains("self-sign")).unwrap();
    let mut page = Walkthrough::new();
    // The settings of the Debian package name another data directory.
    page.configure(include_str!("../../../../packaging/tenure.toml"));
    page.follow_all(&examples[..tls], &[]);
    // The second machine is an empty home directory.
    page.run_in_shell(
        "unset TENURE_URL; ssh() { mkdir -p ~/$1; (cd ~/$1; HOME=$PWD \"${@:2}\"); }",
    );
    page.follow_all(&examples[tls..], &[]);
    page.command("ssh web-2 tenure lock other -- tenure who other", "");
    assert!(page.last.1.contains("web-2"), "the key of the holder: {}", page.last.1);
}

#[test]
fn the_http_api_answers_as_printed() {
    let mut page = Walkthrough::new();
    page.command("tenure serve", "");
    page.follow("reference/http-api.md", &[]);
}

#[test]
fn the_configuration_is_accepted_as_printed() {
    Walkthrough::new().follow("reference/configuration.md", &[]);
}

#[test]
fn scheduled_jobs_work_as_printed() {
    let mut page = Walkthrough::new();
    page.command("tenure serve", "");
    let left_out = [
        ("tenure: 2027", "it is the output of a night"),
        ("[Unit]", "it needs systemd"),
        ("apiVersion", "it needs Kubernetes"),
    ];
    page.follow("use/jobs.md", &left_out);
}

#[test]
fn the_command_line_works_as_printed() {
    let mut page = Walkthrough::new();
    page.command("tenure serve", "");
    page.follow("use/cli.md", &[("url = ", "settings of clients, which are tried below")]);
    let examples = examples::of_page("use/cli.md");
    let settings = examples.iter().find(|example| example.language == "toml").unwrap();
    let directory = page.home.path().join(".config/tenure");
    std::fs::create_dir_all(&directory).unwrap();
    let settings = page.localized(&settings.text);
    std::fs::write(directory.join("client.toml"), settings).unwrap();
    page.command("tenure health", "");
}

#[test]
fn a_store_is_chosen_as_printed() {
    let mut page = Walkthrough::new();
    let etcd = Etcd::start(1).unwrap();
    page.replaced = vec![("host1,host2,host3".to_owned(), etcd.addresses())];
    page.follow("learn/choosing.md", &[]);
}

#[test]
fn servers_start_over_a_database_as_printed() {
    let mut page = Walkthrough::new();
    page.replaced = vec![("tenure:secret@db/tenure".to_owned(), postgres())];
    page.follow("operate/databases.md", &[VET]);
}

/// The page on operation: the examples for one server, and those that move locks to another database.
fn operation() -> (Vec<Example>, Vec<Example>) {
    let mut examples = examples::of_page("operate/operating.md");
    let moving = examples.iter().position(|one| one.text.contains("TENURE_STORE=redis")).unwrap();
    let rest = examples.split_off(moving);
    (examples, rest)
}

#[test]
fn a_server_is_operated_as_printed() {
    let mut page = Walkthrough::new();
    page.command("tenure serve", "");
    let of_a_program =
        ("TENURE_API_KEY=$(openssl", "it ends with its input, which has tests of its own");
    page.follow_all(&operation().0, &[of_a_program]);
}

#[test]
fn locks_move_to_another_database_as_printed() {
    let mut page = Walkthrough::new();
    let redis = Redis::start(&[]).unwrap();
    page.replaced = vec![
        (":secret@redis:6379".to_owned(), format!("127.0.0.1:{}", redis.port)),
        ("tenure:secret@db/tenure".to_owned(), postgres()),
    ];
    let busy = page.home.path().join(BUSY);
    std::fs::write(&busy, "").unwrap();
    let (_, examples) = operation();
    let changed =
        examples.iter().position(|one| one.text.contains("TENURE_STORE=postgres")).unwrap();
    page.follow_all(&examples[..changed], &[VET]);
    std::fs::remove_file(busy).unwrap();
    page.await_end_of_servers();
    page.follow_all(&examples[changed..], &[]);
    let waiter = page.running.iter().find(|one| one.command.contains("--connect-timeout"));
    let output = waiter.unwrap().output.clone();
    eventually("the waiter has the lock", || {
        std::fs::read_to_string(&output).unwrap().contains("running")
    });
}

#[test]
fn a_cluster_is_operated_as_printed() {
    let examples = examples::of_page("operate/cluster.md");
    let at = |text: &str| examples.iter().position(|one| one.text.contains(text)).unwrap();
    let (failed, restarted) = (at("cluster add 3"), at("TENURE_PEERS"));
    let (backup, recovered) = (at("cluster backup"), at("tenure.last"));
    let mut page = Walkthrough::new();
    for created_by_page in ["key", "peer-secret"] {
        std::fs::remove_file(page.home.path().join("etc/tenure").join(created_by_page)).unwrap();
    }
    let start_all = |page: &mut Walkthrough| {
        page.follow_all(&examples[restarted..=restarted], &[]);
        page.dialogue(&examples[at("$ tenure cluster status")].text.replace("0.7:", "0.8:"));
    };
    page.follow_all(&examples[..failed], &[]);
    eventually("the lock is held", || page.run_in_shell("tenure who -q demo").0 == "0");
    let third = page.fail("10.0.0.7");
    eventually("it is shown as down", || page.run_in_shell(STATUS).1.contains(" down "));
    page.start(&third, "");
    page.await_start();
    page.fail("10.0.0.7");
    std::fs::remove_dir_all(page.home.path().join("10.0.0.7")).unwrap();
    page.start(&third, "");
    page.running.last_mut().unwrap().ready_text = "cluster_awaited";
    page.follow_all(&examples[failed..=failed], &[]);
    page.fail("10.0.0.7");
    page.follow_all(&examples[failed + 1..backup], &[]);
    page.command("tenure who -q demo", "");
    page.follow_all(&examples[backup..restarted], &[]);
    start_all(&mut page);
    page.command("grep -q snapshot_sent ~/output-* && grep -q snapshot_received ~/output-*", "");
    page.command("tenure table put ports p1 --create 1", "");
    page.fail("10.0.0.6");
    page.fail("10.0.0.8");
    page.follow_all(&examples[recovered..=recovered], &[]);
    start_all(&mut page);
    page.follow_all(&examples::of_page("operate/upgrading.md")[..2], &[]);
    page.follow_all(&examples[restarted..=restarted], &[]);
    page.command("tenure table get ports p1", "");
}

#[test]
fn problems_are_solved_as_printed() {
    let mut page = Walkthrough::new();
    needed("etcdctl", &["etcd-client"]).unwrap();
    let etcd = Etcd::start(1).unwrap();
    let members = "https://e1:2379,https://e2:2379,https://e3:2379".to_owned();
    page.replaced = vec![(members, format!("http://{}", etcd.addresses()))];
    std::fs::write(page.home.path().join(BUSY), "").unwrap();
    page.command("tenure serve --data /var/lib/tenure", "");
    page.command("export TENURE_API_KEY_FILE=/var/lib/tenure/api-key", "");
    page.command("tenure lock nightly -- ./nightly", "");
    page.command("tenure lock --connect-timeout 15m --wait 10m nightly -- ./nightly", "");
    eventually("a client waits", || page.run_in_shell("tenure why nightly").1.contains("WAITER"));
    page.follow("use/troubleshooting.md", &[]);
}

#[test]
fn a_doubledutch_server_is_replaced_as_printed() {
    let left_out = [("docker ", "an engine for images")];
    let mut page = Walkthrough::new();
    page.replaced = vec![("doubledutch 8000".to_owned(), format!("doubledutch {}", free_port()))];
    page.follow("reference/doubledutch.md", &left_out);
}

#[test]
fn inline_commands_have_valid_flags() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let folders = ["learn", "use", "program", "operate", "reference"];
    let pages = folders.iter().flat_map(|folder| std::fs::read_dir(docs.join(folder)).unwrap());
    let pages = pages.map(|entry| entry.unwrap().path());
    let pages = pages.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let mut commands = BTreeSet::new();
    for page in pages.chain([docs.join("../README.md")]) {
        let text = std::fs::read_to_string(page).unwrap();
        // Every other part is a fenced block.
        let sentences: String = text.split("```").step_by(2).collect();
        let quoted = sentences.split('`').skip(1).step_by(2).flat_map(|code| code.split(" | "));
        let quoted = quoted.map(|code| code.split_whitespace().collect::<Vec<_>>().join(" "));
        let is_command = |code: &String| code.starts_with("tenure ") && !code.contains("COMMAND");
        commands.extend(quoted.filter(is_command));
    }
    assert!(!commands.is_empty());
    let home = tempfile::tempdir().unwrap();
    for command in commands {
        let words: Vec<_> = command.split(' ').skip(1).collect();
        let flags = words.iter().position(|word| word.starts_with('-')).unwrap_or(words.len());
        let help = run(clean(TENURE, home.path()).args(&words[..flags]).arg("--help"));
        assert_eq!(help.code, 0, "{command}: {}", help.stderr);
        for flag in words[flags..].iter().filter(|word| word.starts_with("--")) {
            assert!(help.stdout.contains(flag), "{command}: there is no {flag}");
        }
    }
}
