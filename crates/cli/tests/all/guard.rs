//! `tenure guard`: rejecting late writes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::redis::Redis;

use crate::examples::{self, Kind, Reader};
use crate::server::{Done, Process, Server, TENURE, clean, run, with_default_signals};

fn guard(arguments: &[&str]) -> Command {
    let mut command = with_default_signals(TENURE);
    command.arg("guard").args(arguments).env_remove("TENURE_GUARD_URL").env_remove("TENURE_JSON");
    command
}

fn stdout_of(arguments: &[&str]) -> String {
    let Done { code, stdout, stderr } = run(&mut guard(arguments));
    assert_eq!(code, 0, "{arguments:?}: {stderr}");
    stdout
}

#[test]
fn documented_examples_run_on_every_database() {
    let invoices = "CREATE TABLE invoice (id INTEGER PRIMARY KEY, total INTEGER, token BIGINT);
        INSERT INTO invoice VALUES (42, 0, 0);";
    for kind in Kind::ALL {
        let mut reader = Reader::new(kind, invoices, "");
        reader.run_all(&examples::of_page("learn/fencing.md"));
        assert!(reader.has("invoice", "total = 995 AND token = 17"), "{kind:?}: not written");
        assert!(reader.has("tenure_marks", "token = 17"), "{kind:?}: not guarded");
        let mut reader = Reader::new(kind, invoices, "");
        for guard in ["sql", "redis", "http"] {
            reader.run_all(&examples::of_help(&["guard", guard]));
        }
        // The lines of the help that show how to call it.
        let help = stdout_of(&["sql", "--help"]);
        let call =
            help.lines().find(|line| line.trim().starts_with(kind.name()) && line.ends_with(';'));
        let (_, call) = call.unwrap().trim().rsplit_once("  ").unwrap();
        reader.sql(&format!("BEGIN; {call} COMMIT;"));
    }
}

#[test]
fn installed_guard_rejects_stale_tokens() {
    let server = Postgres::start(&[]).unwrap();
    let database = server.fresh_database().unwrap();
    let url = format!("postgres://{}@127.0.0.1:{}/{database}", server.login(), server.port);
    stdout_of(&["sql", "--url", &url, "--install"]);
    server.sql(&database, "SELECT tenure_guard('a', 18)").unwrap();
    server.sql(&database, "SELECT tenure_guard('a', 17)").unwrap_err();
    let wrong = url.replace(&server.password, "wrong");
    assert_eq!(run(&mut guard(&["sql", "--url", &wrong, "--install"])).code, 77);
    assert_eq!(run(&mut guard(&["sql", "--url", "oracle://db", "--install"])).code, 64);
    assert!(
        stdout_of(&["sql", "--url", "mysql:", "--show"]).contains("CREATE PROCEDURE tenure_guard")
    );
}

#[test]
fn printed_redis_calls_work() {
    let server = Redis::start(&[]).unwrap();
    let printed = stdout_of(&["redis", "--url", &format!("redis://127.0.0.1:{}", server.port)]);
    for (line, answer) in printed.lines().zip(["+OK", "+OK"]) {
        let words: Vec<_> = line.split(' ').map(|word| word.trim_matches('\'')).collect();
        assert!(server.ask(&words).unwrap().starts_with(answer), "{line}");
    }
    assert_eq!(server.ask(&["GET", "{billing/42}:total"]).unwrap(), "$3\r\n995\r\n");
}

/// As in an image that contains only the program.
#[test]
fn http_upstream_needs_no_ca_certificates() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("none"), "").unwrap();
    let guard = |upstream: &str| {
        let mut command = http_guard(upstream, home.path());
        command.env("SSL_CERT_FILE", "none").env("SSL_CERT_DIR", home.path());
        command
    };
    let mut plain = Process::start(&mut guard("http://127.0.0.1:1"));
    assert!(plain.line().contains(" serving at "));
    let refused = run(&mut guard("https://127.0.0.1:1"));
    assert_eq!(refused.code, 64, "{}", refused.stderr);
    assert!(refused.stderr.contains("SSL_CERT_FILE"), "{}", refused.stderr);
}

fn http_guard(upstream: &str, home: &Path) -> Command {
    let mut command = clean(TENURE, home);
    command.args(["guard", "http", "--listen", "127.0.0.1:0", "--upstream", upstream]);
    command
}

/// Starts the proxy, sends it these tokens, and stops it.
fn statuses<const N: usize>(command: &mut Command, tokens: [u64; N]) -> [String; N] {
    let mut proxy = Process::start(command);
    let line = proxy.line();
    let (_, address) = line.split_once(" serving at http://").unwrap();
    let statuses = tokens.map(|token| {
        let mut stream = TcpStream::connect(address).unwrap();
        let headers = format!("Tenure-Lock: a\r\nTenure-Token: {token}");
        write!(stream, "GET /healthz HTTP/1.0\r\n{headers}\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer.split(' ').nth(1).unwrap().to_owned()
    });
    proxy.signal(rustix::process::Signal::TERM);
    assert_eq!(proxy.end().code, 0);
    statuses
}

/// The upstream is a Tenure server: any HTTP service will do.
#[test]
fn guard_proxy_rejects_stale_tokens_also_after_a_start_in_another_directory() {
    let (upstream, elsewhere) = (Server::start(), tempfile::tempdir().unwrap());
    let mut proxy = http_guard(&upstream.url, upstream.home.path());
    assert_eq!(statuses(&mut proxy, [18, 17, 18]), ["200", "412", "200"]);
    assert_eq!(statuses(proxy.current_dir(&elsewhere), [17]), ["412"]);
}

#[test]
fn marks_in_the_working_directory_need_the_flag() {
    let upstream = Server::start();
    let proxy = || http_guard(&upstream.url, upstream.home.path());
    let flag = ["--marks", "tenure-marks"];
    assert_eq!(statuses(proxy().args(flag), [18]), ["200"]);
    let refused = run(&mut proxy());
    assert_eq!(refused.code, 64, "{}", refused.stderr);
    assert!(refused.stderr.contains("--marks"), "{}", refused.stderr);
    assert_eq!(statuses(proxy().args(flag), [17]), ["412"]);
}

#[test]
fn missing_url_suggests_the_variables_of_psql() {
    let done = run(&mut guard(&["sql", "--install"]));
    assert_eq!(done.code, 64, "{}", done.stderr);
    assert!(done.stderr.contains("--url postgres://"), "{}", done.stderr);
}
