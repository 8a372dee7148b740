//! Two nodes over one log. A client of the second acts between the read and the commit of an invocation at the first.

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use tenure_core::{KeyName, Role};
use tenure_log::{Log, Options};
use tenure_service::{Backend, Service};

use super::attempts::Failure;
use super::*;
use crate::Socket;
use crate::commands::Commands;
use crate::origin::Departure;
use crate::session::Step;
use crate::term::Terms;

static STAYING: Departure = Departure::new(&FakeSocket { has_ended: false });
static LEFT: Departure = Departure::new(&FakeSocket { has_ended: true });

pub(crate) struct FakeSocket {
    pub(crate) has_ended: bool,
}

impl Socket for FakeSocket {
    fn check_presence(&self) -> Option<BoxFuture<'static, std::io::Result<()>>> {
        None
    }

    fn has_ended(&self) -> bool {
        self.has_ended
    }
}

struct Fixture {
    ports: [Arc<Port>; 2],
    commands: Commands,
    departure: &'static Departure<'static>,
}

impl Fixture {
    /// The second node has no term, and ignores the queue like a native client or an expiry.
    async fn after(commands: &[&str]) -> Self {
        let mut fixture = Fixture::with_terms([true, false]).await;
        for command in commands {
            fixture.run(command).await;
        }
        fixture
    }

    async fn with_terms(have_terms: [bool; 2]) -> Self {
        let log = Arc::new(Log::open(Options::memory()).await.unwrap());
        let messages = log.open_messages();
        let ports = have_terms.map(|has_terms| {
            let service = Service::in_process(log.clone());
            let terms = has_terms.then(|| Terms::new(service.clone(), None));
            let port = Arc::new(Port { terms, ..Port::new(service, None) });
            let (running, messages) = (port.clone(), messages.clone());
            tokio::spawn(
                async move { running.run(&messages, Box::pin(std::future::pending())).await },
            );
            port
        });
        // Otherwise the first node in the roster would be ahead of the other.
        for port in &ports {
            run(port, &mut Commands::default(), "GET a").await;
        }
        Fixture { ports, commands: Commands::default(), departure: &STAYING }
    }

    async fn run(&mut self, command: &str) -> Reply {
        run(&self.ports[0], &mut self.commands, command).await
    }

    /// Each of the first attempts of `command` is overtaken by one of `rivals`.
    async fn race(&mut self, command: &str, rivals: &[&str]) -> Result<Reply, Error> {
        let ([port, other], pacing) = (&self.ports, Pacing::default());
        let Step::Invocation(invocation) = begin(port, &mut self.commands, command) else {
            panic!("no invocation")
        };
        let Work::Run(program) = &invocation.work else { panic!("no program") };
        let (origin, turn) = arrive(port, &invocation, self.departure);
        let mut attempts =
            Attempts::new(Runner::new(&invocation, program, &pacing), port, origin, turn);
        for rival in rivals {
            let decision = attempts.decide().await.unwrap();
            run(other, &mut Commands::default(), rival).await;
            match attempts.conclude(decision).await {
                Ok(None) => {}
                Ok(Some(reply)) => return Ok(reply),
                Err(Failure::Final(error)) => return Err(error),
                Err(other) => panic!("{other:?}"),
            }
        }
        attempts.run().await
    }

    /// Sends all commands at once, to the two nodes in turn.
    async fn run_together(&self, commands: Vec<String>) -> Vec<Reply> {
        let at_ports = commands.iter().zip(self.ports.iter().cycle());
        join_all(at_ports.map(async |(it, port)| run(port, &mut Commands::default(), it).await))
            .await
    }
}

fn arrive<'a>(
    port: &'a Port,
    invocation: &Invocation,
    departure: &'a Departure,
) -> (Origin<'a>, Turn<'a>) {
    let term = port.terms.as_ref().map(Terms::current);
    let origin = Origin::new(departure, term, &port.service, invocation.changeable_names());
    (origin, port.key_order.enter(invocation.ordered_names()))
}

/// `|` separates the words if there is one, and otherwise a space.
fn begin(port: &Port, commands: &mut Commands, command: &str) -> Step {
    let identity = Identity {
        name: KeyName::new("test").unwrap(),
        roles: vec![Role::Lock],
        prefixes: Vec::new(),
        ttl_max: None,
        quota: None,
        sha256: None,
        operators_elsewhere: false,
    };
    let words = command.split(if command.contains('|') { '|' } else { ' ' });
    let words = words.map(|word| Bytes::from(word.to_owned())).collect();
    commands.begin(port, Ok(Arc::new(identity)), Database::default(), words).unwrap()
}

async fn run(port: &Port, commands: &mut Commands, command: &str) -> Reply {
    match begin(port, commands, command) {
        Step::Invocation(invocation) => {
            let (origin, turn) = arrive(port, &invocation, &STAYING);
            invocation.run(port, &Pacing::default(), origin, turn).await.unwrap()
        }
        Step::Reply(reply) => reply,
        _ => panic!("no command on keys"),
    }
}

#[tokio::test]
async fn contention_at_two_nodes_loses_no_command() {
    let enter =
        "EVAL|redis.call('exists', KEYS[1]) return redis.call('hincrby', KEYS[1], 'ann', 1)|1|a";
    let mut fixture = Fixture::with_terms([true; 2]).await;
    fixture.run_together(vec![enter.to_owned(); 400]).await;
    assert_eq!(fixture.run("HGET a ann").await, Reply::text("400"));
}

#[tokio::test]
async fn script_can_depend_on_a_key_that_it_only_reads() {
    let script =
        "EVAL|return redis.call('exists', KEYS[2]) == 0 and redis.call('setnx', KEYS[1], 'v')|2";
    let fixture = Fixture::with_terms([true; 2]).await;
    let pairs =
        (0..50).flat_map(|n| [format!("{script}|a{n}|b{n}"), format!("{script}|b{n}|a{n}")]);
    for pair in fixture.run_together(pairs.collect()).await.chunks(2) {
        assert!(pair.contains(&Reply::Nil) && pair.contains(&Reply::Integer(1)), "{pair:?}");
    }
}

#[tokio::test]
async fn command_of_a_client_that_has_left_undoes_no_later_write() {
    let cases = [
        ("EXPIRE a 5000", "EXPIRE a 20000"),
        ("SET a w XX EX 5000", "EXPIRE a 20000"),
        ("DEL a", "SET a w XX EX 20000"),
    ];
    for (late, rival) in cases {
        let mut fixture =
            Fixture { departure: &LEFT, ..Fixture::after(&["SET a v NX EX 10000"]).await };
        assert!(matches!(fixture.race(late, &[rival]).await, Err(Error::Unavailable(_))), "{late}");
        assert!(matches!(fixture.run("TTL a").await, Reply::Integer(10_001..)));
        assert!(fixture.race(late, &[]).await.is_ok(), "{late}");
    }
}

#[tokio::test]
async fn change_fails_if_the_value_has_changed() {
    let cases = [
        ("DELIFEQ a v", Reply::Integer(0)),
        ("SET a x IFEQ v", Reply::Nil),
        ("SET a v IFEQ v", Reply::Nil),
        ("SET a v IFEQ v EX 9", Reply::Nil),
    ];
    for (command, reply) in cases {
        let mut fixture = Fixture::after(&["SET a v NX EX 10000"]).await;
        assert_eq!(fixture.race(command, &["SET a w XX KEEPTTL"]).await, Ok(reply));
        assert_eq!(fixture.run("GET a").await, Reply::text("w"));
    }
}

#[tokio::test]
async fn exec_fails_if_a_watched_key_changes_before_the_commit() {
    let cases = [("DEL a", "SET a w XX"), ("EXPIRE a 30000", "EXPIRE a 20000")];
    for (queued, rival) in cases {
        let mut fixture =
            Fixture::after(&["SET a v NX EX 10000", "WATCH a", "MULTI", queued]).await;
        assert_eq!(fixture.race("EXEC", &[rival]).await, Ok(Reply::NilArray));
    }
}

#[tokio::test]
async fn acquires_are_undone_if_one_of_them_is_refused() {
    let mut fixture = Fixture::after(&[]).await;
    assert_eq!(fixture.race("MSETNX a 1 b 2 c 3", &["SETNX b w"]).await, Ok(Reply::Integer(0)));
    assert_eq!(fixture.run("KEYS *").await, Reply::Array(vec![Reply::text("b")]));
}

#[tokio::test]
async fn batch_of_renewals_reports_each_key_that_has_ended_meanwhile() {
    let keys: Vec<_> = (0..12).map(|number| format!("k{number}")).collect();
    let mut fixture = Fixture::after(&[&format!("MSETNX {} v", keys.join(" v "))]).await;
    let script = "local n = 0 for _, key in ipairs(KEYS) do n = n + redis.call('expire', key, 900) end return n";
    let batch = format!("EVAL|{script}|12|{}", keys.join("|"));
    assert_eq!(fixture.race(&batch, &["DEL k1 k7"]).await, Ok(Reply::Integer(10)));
    assert!(matches!(fixture.run("TTL k9").await, Reply::Integer(1..=900)));
}

#[tokio::test]
async fn grant_that_is_lost_meanwhile_does_not_fail_the_others() {
    let mut fixture = Fixture::after(&["SETNX a v", "SETNX b v", "SETNX c v"]).await;
    assert_eq!(fixture.race("DEL a b c", &["DEL b", "SETNX a w"]).await, Ok(Reply::Integer(2)));
    assert_eq!(fixture.run("KEYS *").await, Reply::Array(vec![Reply::text("a")]));
}

#[tokio::test]
async fn script_that_is_executed_in_part_gets_no_reply() {
    let both =
        "EVAL|return redis.call('exists', 'a', 'b') == 2 and redis.call('del', 'a', 'b')|2|a|b";
    let mut fixture = Fixture::after(&["SETNX a v", "SETNX b v"]).await;
    assert_eq!(fixture.race(both, &["DEL b"]).await, Err(Error::Unknown));
}
