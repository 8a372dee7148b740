//! TLS between the commands and SQL databases: demands in URLs and variables, and home-made certificates.
//!
//! A case is a line with the options of a URL, and then variables.

use std::process::Command;
use std::sync::LazyLock;

use tempfile::TempDir;
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres;

use crate::server::{Done, TENURE, clean, run};

const GUARD: &str = "guard sql --install";
/// It connects as a store does, but only once.
const ROW_LOCKS: &str = "rowlock ls";
/// An authority, and certificates that all have the key `key.pem`. Only `good.pem` passes verification.
const CERTIFICATES: &str = "set -e
    openssl ecparam -name prime256v1 -genkey -noout -out key.pem
    openssl req -x509 -key key.pem -subj /CN=authority -out ca.pem
    openssl req -new -key key.pem -subj /CN=127.0.0.1 -out request
    sign() { openssl x509 -req -in request -CA ca.pem -CAkey key.pem -set_serial 1 -out $*; }
    echo subjectAltName=IP:127.0.0.1 > named
    echo basicConstraints=CA:FALSE > unnamed
    (cat named; echo extendedKeyUsage=clientAuth) > client
    sign good.pem -extfile named
    sign unnamed.pem -extfile unnamed
    sign client.pem -extfile client
    sign bare.pem
    chmod -R a+rX .";

/// Without TLS. It also has a socket in its data directory.
static PLAIN: LazyLock<Postgres> =
    LazyLock::new(|| Postgres::start(&["unix_socket_directories=."]).unwrap());

/// A home directory with the certificates, and a database.
struct Client {
    home: TempDir,
    url: String,
    password: String,
}

impl Client {
    fn of(server: &Postgres) -> Self {
        let (login, database) = (server.login(), server.fresh_database().unwrap());
        let url = format!("postgres://{login}@127.0.0.1:{}/{database}", server.port);
        Client { home: certificates(), url, password: server.password.clone() }
    }

    fn give_certificate(&self, server: &Postgres, name: &str) {
        let home = self.home.path();
        server.use_certificate(&home.join(name), &home.join("key.pem")).unwrap();
    }

    fn url(&self, case: &str) -> String {
        format!("{}{}", self.url, case.split_whitespace().next().unwrap())
    }

    fn command(&self, program: &str, case: &str) -> Command {
        let mut command = clean(program, self.home.path());
        command.env("TENURE_URL", self.url(case)).env("TENURE_GUARD_URL", self.url(case));
        command.envs(case.split_whitespace().skip(1).map(|it| it.split_once('=').unwrap()));
        command
    }

    fn tenure(&self, arguments: &str, case: &str) -> Done {
        run(self.command(TENURE, case).args(arguments.split(' ')))
    }

    fn assert_guard_accepts_as_psql(&self, cases: &str) {
        assert_all(cases, |case| {
            let psql = run(self.command("psql", case).args(["-c", "", &self.url(case)]));
            assert_eq!(psql.code, 0, "{case}: {}", psql.stderr);
            let done = self.tenure(GUARD, case);
            (done.code == 0, done)
        });
    }

    /// The guard exits with this status, and then accepts the URL of its message, which contains `kept`.
    fn assert_guard_shows_url(&self, status: i32, kept: &str, cases: &str) {
        assert_all(cases, |case| {
            let done = self.tenure(GUARD, case);
            let shown = done.stderr.split_whitespace().last().unwrap_or_default();
            let url = shown.replace('@', &format!(":{}@", self.password));
            let unset = done.stderr.split("unset ").skip(1).filter_map(|it| it.split(' ').next());
            let mut again = self.command(TENURE, case);
            for name in unset {
                again.env_remove(name);
            }
            let is_right = done.code == status
                && !done.stderr.contains(&self.password)
                && url.starts_with(&self.url)
                && url.contains(kept)
                && run(again.args(GUARD.split(' ')).args(["--url", &url])).code == 0;
            (is_right, done)
        });
    }
}

fn certificates() -> TempDir {
    let home = tempfile::tempdir().unwrap();
    let made = run(clean("sh", home.path()).args(["-c", CERTIFICATES]));
    assert_eq!(made.code, 0, "{}", made.stderr);
    home
}

/// Reports all cases that fail.
fn assert_all(cases: &str, check: impl Fn(&str) -> (bool, Done)) {
    let failures = cases.lines().map(str::trim).filter_map(|case| {
        let (is_right, Done { code, stderr, .. }) = check(case);
        (!is_right).then(|| format!("\n{case}: status {code}, {stderr}"))
    });
    let failures: String = failures.collect();
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn variable_that_demands_more_is_followed_or_refused() {
    let client = Client::of(&PLAIN);
    let followed = "? PGSSLMODE=require
        ?sslmode=prefer&sslrootcert=ca.pem PGSSLMODE=verify-full
        ?sslmode=prefer PGCHANNELBINDING=require
        ? PGREQUIRESSL=1
        ? PGSSLROOTCERT=system
        ? PGSSLNEGOTIATION=direct";
    let refused = "?tls=off PGSSLMODE=require
        ? PGSSLMODE=verify-ca
        ? PGSSLMODE=verify-ful
        ? PGGSSENCMODE=require
        ? PGREQUIREAUTH=gss
        ? PGSSLCERTMODE=require
        ? PGSSLMINPROTOCOLVERSION=TLSv1.3";
    for arguments in [ROW_LOCKS, GUARD] {
        assert_all(followed, |case| {
            let done = client.tenure(arguments, case);
            (done.code == 69 && done.stderr.contains("does not support TLS"), done)
        });
    }
    for arguments in ["ls", ROW_LOCKS, GUARD] {
        assert_all(refused, |case| {
            let done = client.tenure(arguments, case);
            let name = case.split([' ', '=']).find(|word| word.starts_with("PG")).unwrap();
            (done.code == 64 && done.stderr.contains(name), done)
        });
    }
    assert_eq!(client.tenure("ls", "? PGSERVICE=app").code, 64);
    assert!(client.tenure(GUARD, "?encrypt=true").stderr.contains("`encrypt`"));
    let idle = "?tls=off PGSSLMODE=prefer PGGSSENCMODE=disable PGREQUIRESSL=0 PGSSLCRL=ca.pem";
    assert_eq!(client.tenure("lock a -- true", idle).stderr, "");
}

#[test]
fn address_in_a_variable_does_not_replace_the_host_of_the_url() {
    let mut client = Client::of(&PLAIN);
    client.url = client.url.replace("127.0.0.1", "localhost");
    let done = client.tenure("lock a --connect-timeout 2s -- true", "? PGHOSTADDR=127.0.0.2");
    assert_eq!(done.code, 0, "{}", done.stderr);
}

#[test]
fn guard_accepts_what_demands_nothing() {
    let socket = PLAIN.server.directory().join("data");
    Client::of(&PLAIN).assert_guard_accepts_as_psql(&format!(
        "?gsslib=gssapi&sslpassword=a&ssl_max_protocol_version=TLSv1.3
        ?requirepeer=postgres&sslcrl=ca.pem PGSSLCRLDIR=.
        ?sslrootcert=missing&sslcert=missing&sslkey=missing
        ?sslrootcert=&sslcert=&sslkey=&sslcrl=
        ?sslcert=good.pem
        ?sslmode=disable&ssl_min_protocol_version=TLSv1.3 PGREQUIRESSL=1
        ?ssl=true&host={}",
        socket.display()
    ));
}

#[test]
fn guard_shows_a_url_without_the_demand_that_it_cannot_meet() {
    let client = Client::of(&PLAIN);
    let cases = "?gssencmode=require&require_auth=gss&options=-c%20search_path%3Dpublic
        ?options=-csearch_path%3Dpublic PGSSLMINPROTOCOLVERSION=TLSv1.3";
    client.assert_guard_shows_url(64, "search_path", cases);
    let cases = "?ssl=true
        ? PGREQUIRESSL=1
        ? PGSSLMODE=verify-full PGCHANNELBINDING=require";
    client.assert_guard_shows_url(69, "tls=off", cases);
}

#[test]
fn guard_shows_no_source_line_of_postgres() {
    let done = Client::of(&PLAIN).tenure(GUARD, "?dbname=missing");
    assert!(done.code == 77 && !done.stderr.contains("at line"), "{}", done.stderr);
}

#[test]
fn private_certificate_is_verified_only_on_demand() {
    let server = Postgres::start(&[]).unwrap();
    let client = Client::of(&server);
    client.give_certificate(&server, "good.pem");
    assert_eq!(run(client.command("chmod", "?").args(["600", "key.pem"])).code, 0);
    client.assert_guard_accepts_as_psql(
        "?ssl=true
        ?ssl=true PGSSLMODE=disable
        ?sslmode=require&sslrootcert=ca.pem
        ? PGSSLMODE=verify-full PGSSLROOTCERT=ca.pem
        ?sslcert=good.pem PGSSLKEY=key.pem
        ?sslmode=verify-full&sslrootcert=ca.pem&sslcrl=missing",
    );
    let cases = "?sslmode=require&channel_binding=require
        ?ssl=true PGSSLMODE=verify-full PGCHANNELBINDING=require
        ?ssl=true PGSSLROOTCERT=client.pem";
    client.assert_guard_shows_url(69, "tls=require", cases);
    client.assert_guard_shows_url(64, "tls=on", "?sslmode=verify-full&sslrootcert=ca.pem&sslcrl=.");
    assert_eq!(client.tenure(GUARD, "?sslmode=require&sslrootcert=missing").code, 64);
    assert_eq!(client.tenure("ls", "?sslmode=verify-ca&sslrootcert=ca.pem").code, 64);
    assert_eq!(client.tenure("ls", "?ca=ca.pem&tls=on PGSSLMODE=verify-ca").code, 0);
    assert_eq!(client.tenure(ROW_LOCKS, "? PGSSLMODE=verify-full").code, 69);
    assert_eq!(client.tenure(ROW_LOCKS, "?ssl=true").code, 69);

    std::fs::create_dir(client.home.path().join(".postgresql")).unwrap();
    std::fs::write(client.home.path().join(".postgresql/root.crl"), "").unwrap();
    for (case, source) in [("?ca=ca.pem", "root.crl"), ("?ca=ca.pem PGSSLCRL=ca.pem", "PGSSLCRL")] {
        let done = client.tenure("ls", case);
        assert!(done.code == 64 && done.stderr.contains(source), "{}", done.stderr);
    }
}

#[test]
fn certificate_errors_say_what_helps() {
    let server = Postgres::start(&[]).unwrap();
    let client = Client::of(&server);
    // Without extensions, OpenSSL before 3.2 writes version 1. Later versions only omit the name.
    let cases =
        "ca.pem CA:FALSE\nunnamed.pem common name\nclient.pem serverAuth\nbare.pem subjectAltName";
    assert_all(cases, |case| {
        let (certificate, advice) = case.split_once(' ').unwrap();
        client.give_certificate(&server, certificate);
        let helps = |done: &Done| done.stderr.contains(advice) && !done.stderr.contains("`ca`");
        let [store, guard] = [ROW_LOCKS, GUARD].map(|it| client.tenure(it, "?ca=ca.pem"));
        if helps(&store) { (helps(&guard), guard) } else { (false, store) }
    });
    client.assert_guard_shows_url(69, "tls=", "?ca=ca.pem");
    client.assert_guard_accepts_as_psql("?sslmode=allow");
}

#[test]
fn guard_is_installed_in_mariadb_with_a_certificate() {
    let home = certificates();
    let file = |option, name| format!("--ssl-{option}={}", home.path().join(name).display());
    let server = MariaDb::start(&[&file("cert", "good.pem"), &file("key", "key.pem")]).unwrap();
    let (login, database) = (server.login(), server.fresh_database().unwrap());
    let url = format!("mysql://{login}@127.0.0.1:{}/{database}", server.port);
    let client = Client { home, url, password: server.password.clone() };
    // Client and server race to close the socket.
    let socket = format!("?socket={}\n", server.server.directory().join("socket").display());
    let cases = socket.repeat(3) + "?ssl-mode=required&tls-version=TLSv1.2,TLSv1.3";
    assert_all(&cases, |case| {
        let done = client.tenure(GUARD, case);
        (done.code == 0, done)
    });
    client.assert_guard_shows_url(69, "tls=require", "?sslaccept=strict");
    let said = client.tenure("ls", "?ssl-mode=preferred&ssl-ca=ca.pem").stderr;
    assert!(said.contains("accepts any certificate"), "{said}");
}
