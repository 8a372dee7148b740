//! Runs the examples of the documentation and of `--help` as a reader would: from top to bottom, in a database of each
//! kind. A new example needs no change here.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use tempfile::TempDir;
use tenure_store::{SqlDatabase, SqlStatement};
use tenure_test_databases::free_port;
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::redis::Redis;

use crate::server::{Process, TENURE, clean, eventually, run, run_with_input};

/// Commands that run until they are interrupted.
const LONG_RUNNING: [&str; 2] = ["rowlock changes", "guard http"];
/// Placeholders in SQL, and their values.
const PLACEHOLDERS: [(&str, &str); 5] =
    [("me", "'me-1'"), ("id", "42"), ("k", "0"), ("token", "17"), ("day", "'2026-12-01'")];
/// The directory of the examples' files, and the port of the HTTP service that they protect.
const DIRECTORY: &str = "/var/lib/app";
const SERVICE_PORT: u16 = 8080;

pub(crate) static POSTGRES: LazyLock<Postgres> = LazyLock::new(|| Postgres::start(&[]).unwrap());
static MARIADB: LazyLock<MariaDb> = LazyLock::new(|| MariaDb::start(&[]).unwrap());
static REDIS: LazyLock<Redis> = LazyLock::new(|| Redis::start(&[]).unwrap());

/// The databases, by the names that comments in SQL give them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    PostgreSql,
    MariaDb,
    Sqlite,
}

impl Kind {
    pub(crate) const ALL: [Kind; 3] = [Kind::PostgreSql, Kind::MariaDb, Kind::Sqlite];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::PostgreSql => "PostgreSQL",
            Kind::MariaDb => "MariaDB",
            Kind::Sqlite => "SQLite",
        }
    }
}

/// A fenced block of a page.
pub(crate) struct Example {
    pub(crate) language: String,
    pub(crate) text: String,
}

/// All of a page in `docs`.
pub(crate) fn of_page(name: &str) -> Vec<Example> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name);
    let page = std::fs::read_to_string(path).unwrap();
    let mut lines = page.lines();
    let mut examples = Vec::new();
    while let Some(line) = lines.next() {
        // In a list it is indented as a whole.
        let (indent, rest) = line.split_at(line.len() - line.trim_start().len());
        if let Some(language) = rest.strip_prefix("```") {
            let text = lines.by_ref().map(|line| line.strip_prefix(indent).unwrap_or(line));
            let text = text.take_while(|line| !line.starts_with("```"));
            let text = text.map(|line| format!("{line}\n")).collect();
            examples.push(Example { language: language.to_owned(), text });
        }
    }
    examples
}

/// The examples in a command's help.
pub(crate) fn of_help(command: &[&str]) -> Vec<Example> {
    let help = run(Command::new(TENURE).args(command).arg("--help")).stdout;
    let (_, text) = help.split_once("\nExample").unwrap_or_else(|| panic!("none: {help}"));
    let lines = text.lines().skip(1).take_while(|line| line.starts_with("  "));
    let text = lines.map(|line| format!("{line}\n")).collect();
    vec![Example { language: "sh".to_owned(), text }]
}

/// A database, a directory and an HTTP service in which examples are run.
pub(crate) struct Reader {
    pub(crate) kind: Kind,
    pub(crate) url: String,
    database: String,
    home: TempDir,
    /// The variables exported so far.
    exports: String,
    /// Local ports, by the port in the example.
    ports: BTreeMap<u16, u16>,
    /// SQL that makes a waiting command print something.
    event: &'static str,
    running: Vec<Process>,
}

impl Reader {
    /// With a new database, prepared with this SQL.
    pub(crate) fn new(kind: Kind, prepared: &str, event: &'static str) -> Self {
        let home = tempfile::tempdir().unwrap();
        let (url, database) = match kind {
            Kind::PostgreSql => {
                let (login, port) = (POSTGRES.login(), POSTGRES.port);
                let name = POSTGRES.fresh_database().unwrap();
                (format!("postgres://{login}@127.0.0.1:{port}/{name}"), name)
            }
            Kind::MariaDb => {
                let (login, port) = (MARIADB.login(), MARIADB.port);
                let name = MARIADB.fresh_database().unwrap();
                (format!("mysql://{login}@127.0.0.1:{port}/{name}"), name)
            }
            Kind::Sqlite => {
                let file = home.path().join("app.db");
                std::fs::write(&file, "").unwrap();
                (format!("sqlite:{}", file.display()), String::new())
            }
        };
        // An HTTP error fails the example.
        std::fs::write(home.path().join(".curlrc"), "fail\nsilent\nshow-error\n").unwrap();
        let ports = BTreeMap::from([(SERVICE_PORT, serve())]);
        let exports = "export TENURE_TOKEN=17 TENURE_FULL_NAME=billing/42\n".to_owned();
        let running = Vec::new();
        let reader = Reader { kind, url, database, home, exports, ports, event, running };
        reader.sql(prepared);
        reader
    }

    /// Runs all examples. Output, drawings, and Rust and Python code are skipped.
    pub(crate) fn run_all(&mut self, examples: &[Example]) {
        for Example { language, text } in examples {
            match language.as_str() {
                "sql" => self.sql(&self.lines_for_database(text)),
                "sh" => {
                    let text = text.replace("\\\n", "");
                    text.lines().for_each(|line| self.command(line.trim()));
                }
                "redis" => text.lines().for_each(ask_redis),
                "rust" | "python" | "text" | "" => {}
                other => panic!("nobody knows how to run `{other}`:\n{text}"),
            }
        }
        for running in &mut self.running {
            assert!(!running.has_ended(), "a command that goes on has ended");
        }
    }

    /// Runs SQL as the database's own program does, up to the first error.
    pub(crate) fn sql(&self, text: &str) {
        let mut client = match self.kind {
            Kind::PostgreSql => {
                let mut psql = clean("psql", self.home.path());
                psql.args(["--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", &self.url]);
                psql
            }
            Kind::MariaDb => {
                let mut mariadb = clean("mariadb", self.home.path());
                mariadb.args(["--no-defaults", "--host=127.0.0.1", "--user=tenure"]);
                mariadb.arg(format!("--port={}", MARIADB.port)).arg(&self.database);
                mariadb.env("MYSQL_PWD", &MARIADB.password);
                mariadb
            }
            Kind::Sqlite => return self.sqlite(text),
        };
        let done = run_with_input(&mut client, text);
        assert_eq!(done.code, 0, "{}: {}\n{text}", self.kind.name(), done.stderr);
    }

    /// The client of SQLite is not installed everywhere.
    fn sqlite(&self, text: &str) {
        let ran = self
            .with_database(async |database| database.alter(&[text.to_owned()], &mut |_| {}).await);
        ran.unwrap_or_else(|error| panic!("SQLite: {error}\n{text}"));
    }

    /// Whether a table has such a row.
    pub(crate) fn has(&self, table: &str, condition: &str) -> bool {
        let text = format!("SELECT 'yes' FROM {table} WHERE {condition}");
        let question = SqlStatement { text, values: vec![] };
        !self.with_database(async |database| database.read(&question).await).unwrap().is_empty()
    }

    fn with_database<T>(&self, question: impl AsyncFnOnce(SqlDatabase) -> T) -> T {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            question(SqlDatabase::open(&self.url.parse().unwrap()).await.unwrap()).await
        })
    }

    /// The lines for this database, with values for placeholders. A comment that names databases applies to its line,
    /// or, on the first line, to the whole example.
    fn lines_for_database(&self, text: &str) -> String {
        let is_meant = |line: &str| {
            let (_, comment) = line.split_once("--").unwrap_or_default();
            let names: Vec<_> = comment.split(',').map(str::trim).collect();
            let is_about = |kind: &Kind| names.contains(&kind.name());
            !Kind::ALL.iter().any(is_about) || names.contains(&self.kind.name())
        };
        let first = text.lines().next().unwrap_or_default();
        if first.starts_with("--") && !is_meant(first) {
            return String::new();
        }
        let lines = text.lines().filter(|line| is_meant(line));
        lines.map(|line| with_values(line) + "\n").collect()
    }

    /// Runs one line of a shell.
    fn command(&mut self, line: &str) {
        // This would build a program of this repository.
        if line.is_empty() || line.starts_with('#') || line.starts_with("cargo ") {
            return;
        }
        let line = self.localized(line);
        if line.starts_with("export ") {
            self.exports += &format!("{line}\n");
            return;
        }
        let mut shell = clean("sh", self.home.path());
        let directory = Path::new(TENURE).parent().unwrap().display();
        let path = std::env::var("PATH").unwrap();
        shell.env("PATH", format!("{directory}:{path}")).arg("-c");
        if !LONG_RUNNING.iter().any(|command| line.contains(command)) {
            let done = run(shell.arg(format!("{}{line}", self.exports)));
            let name = self.kind.name();
            assert_eq!(done.code, 0, "{name}: {line}\n{}{}", done.stdout, done.stderr);
            return;
        }
        let mut process = Process::start(shell.arg(format!("{}exec {line}", self.exports)));
        eventually(&line, || {
            assert!(!process.has_ended(), "it ended: {line}");
            self.sql(self.event);
            process.try_line().is_some()
        });
        self.running.push(process);
    }

    /// A command with the database, directory and ports of this test.
    fn localized(&mut self, line: &str) -> String {
        let redis = format!("redis://127.0.0.1:{}", REDIS.port);
        let mut localized = String::new();
        for word in line.split_inclusive(' ') {
            let blanks = &word[word.trim_end().len()..];
            let scheme = word.find("://").map_or("", |end| &word[..end]);
            let (before, scheme) = scheme.rsplit_once('=').unwrap_or(("", scheme));
            let equals = if before.is_empty() { "" } else { "=" };
            localized += &match scheme {
                "postgres" | "mysql" => format!("{before}{equals}{}{blanks}", self.url),
                "redis" => format!("{before}{equals}{redis}{blanks}"),
                _ => self.with_ports(word),
            };
        }
        localized.replace(DIRECTORY, &self.home.path().display().to_string())
    }

    fn with_ports(&mut self, word: &str) -> String {
        let Some((before, rest)) = word.split_once("127.0.0.1:") else { return word.to_owned() };
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let port = self.ports.entry(rest[..end].parse().unwrap()).or_insert_with(free_port);
        format!("{before}127.0.0.1:{port}{}", &rest[end..])
    }
}

fn with_values(line: &str) -> String {
    let mut parts = line.split(':');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(part.len());
        match PLACEHOLDERS.iter().find(|(name, _)| *name == &part[..end]) {
            Some((_, value)) => text += &format!("{value}{}", &part[end..]),
            None => text += &format!(":{part}"),
        }
    }
    text
}

/// Runs a line as `redis-cli` takes it.
fn ask_redis(line: &str) {
    let words: Vec<_> = line.split(' ').map(|word| word.trim_matches('\'')).collect();
    let answer = REDIS.ask(&words).unwrap();
    assert!(!answer.starts_with('-'), "{line}: {answer}");
}

/// Starts an HTTP service that accepts every request and runs as long as the tests; returns its port.
fn serve() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || listener.incoming().flatten().for_each(accept));
    port
}

/// Errors are those of clients that disconnect early.
fn accept(mut stream: TcpStream) {
    let mut request = BufReader::new(stream.try_clone().unwrap());
    let mut body_bytes = 0;
    let mut line = String::new();
    while request.read_line(&mut line).is_ok_and(|bytes| bytes > 2) {
        let length = line.to_lowercase();
        if let Some(length) = length.strip_prefix("content-length:") {
            body_bytes = length.trim().parse().unwrap();
        }
        line.clear();
    }
    let _ = request.take(body_bytes).read_to_end(&mut Vec::new());
    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
}
