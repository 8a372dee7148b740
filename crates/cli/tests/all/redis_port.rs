//! The Redis port over each database. `testing/redis-port` has its other tests.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use tenure_test_databases::{DATABASES, free_port};

use crate::server::{SHARED_KEY, STEP_TIMEOUT, Server, eventually, run};

const RELEASE: &str =
    "EVAL \"return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1])\" 1";

/// A server, and a connection to its Redis port.
struct Port(Server, BufReader<TcpStream>);

impl Port {
    fn start(store: &str) -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let server = Server::start_over_with(store, &["--redis-listen", &address]);
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(STEP_TIMEOUT)).unwrap();
        let mut port = Port(server, BufReader::new(stream));
        assert_eq!(port.ask(&format!("AUTH {SHARED_KEY}")), "+OK");
        port
    }

    /// A reply of one line.
    fn ask(&mut self, command: &str) -> String {
        self.1.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
        let mut reply = String::new();
        self.1.read_line(&mut reply).unwrap();
        reply.trim_end().to_owned()
    }
}

#[test]
fn two_servers_share_redis_locks_over_each_database() {
    for database in &DATABASES {
        println!("{}", database.name);
        let running = database.start().unwrap();
        let (mut one, mut other) = (Port::start(&running.url), Port::start(&running.url));
        assert_eq!(one.ask("SET deploy ann NX EX 600"), "+OK");
        assert_eq!(other.ask("SET deploy bob NX EX 600"), "$-1");
        assert_eq!(run(&mut other.0.tenure(["lock", "-n", "deploy", "--", "true"])).code, 1);
        assert_eq!(other.ask("SET deploy ann XX EX 900"), "+OK");
        assert_eq!(one.ask(&format!("{RELEASE} deploy bob")), "$-1");
        assert_eq!(one.ask(&format!("{RELEASE} deploy ann")), ":1");
        assert_eq!(other.ask("SET deploy bob NX"), "+OK");
        // If the write takes longer than the new TTL, the server closes the connection without a reply.
        assert_eq!(one.ask("PEXPIRE deploy 3000"), ":1");
        eventually("the shortened lock expires", || other.ask("SETNX deploy eve") == ":1");
    }
}

#[test]
fn a_key_that_is_sent_as_a_command_is_not_logged() {
    let mut port = Port::start("memory:");
    assert!(port.ask(SHARED_KEY).contains("unknown command"));
    eventually("it is logged", || port.0.log().contains("redis_command_rejected"));
    let log = port.0.log().to_lowercase();
    assert!(!log.contains(&SHARED_KEY.to_lowercase()), "{log}");
}
