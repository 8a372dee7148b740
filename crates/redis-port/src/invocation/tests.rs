//! Two nodes over one backend. A client of the second acts between the read and the commit of an invocation at the first.

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use tenure_core::{KeyName, Role};
use tenure_database::Scope;
use tenure_log::Log;
use tenure_roster::Enrollments;
use tenure_runtime::SystemRuntime;
use tenure_service::{Backend, Service};
use tenure_store::Memory;

use super::attempts::Failure;
use super::*;
use crate::Socket;
use crate::commands::Commands;
use crate::origin::Departure;
use crate::session::Step;

const STORAGES: [Storage; 2] = [Storage::Database, Storage::Log];
const FIRST_ALONE: &str =
    "EVAL|return redis.call('exists', KEYS[2]) == 0 and redis.call('setnx', KEYS[1], 'v')|2";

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

/// The socket of a node that has just stalled.
struct AfterStall(FakeSocket);

impl Socket for AfterStall {
    fn check_presence(&self) -> Option<BoxFuture<'static, std::io::Result<()>>> {
        Some(Box::pin(std::future::pending()))
    }

    fn has_ended(&self) -> bool {
        self.0.has_ended
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    /// It has no transactions, so several keys are written one by one.
    Database,
    Log,
}

impl Storage {
    async fn open(self) -> Arc<dyn Backend> {
        match self {
            Storage::Database => {
                let options = tenure_database::Options {
                    store: Arc::new(Memory::new()),
                    format_version: None,
                    scope: Scope::All,
                    runtime: Arc::new(SystemRuntime::current()),
                    observer: None,
                };
                Arc::new(tenure_database::Database::open(options).await.unwrap())
            }
            Storage::Log => Arc::new(Log::open(tenure_log::Options::memory()).await.unwrap()),
        }
    }
}

struct Fixture {
    ports: [Arc<Port>; 2],
    commands: Commands,
    departure: &'static Departure<'static>,
}

impl Fixture {
    async fn after(commands: &[&str]) -> Self {
        Fixture::new(Storage::Log, commands).await
    }

    async fn new(storage: Storage, commands: &[&str]) -> Self {
        let backend = storage.open().await;
        let messages = backend.open_messages();
        let ports = [(); 2].map(|()| {
            let (service, runtime) =
                (Service::in_process(backend.clone()), Arc::new(SystemRuntime::current()));
            let enrollments = Some(Enrollments::new(service.clone(), runtime, None));
            let port = Arc::new(Port { enrollments, ..Port::new(service, None) });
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
        let mut fixture = Fixture { ports, commands: Commands::default(), departure: &STAYING };
        for command in commands {
            fixture.run(command).await;
        }
        fixture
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
    let enrollment = port.enrollments.as_ref().map(Enrollments::current);
    let origin = Origin::new(departure, enrollment, &port.service, invocation.changeable_names());
    (origin, port.key_order.enter(invocation.ordered_names()))
}

/// `|` separates the words if there is one, and otherwise a space.
fn begin(port: &Port, commands: &mut Commands, command: &str) -> Step {
    let identity = Identity {
        name: KeyName::new("test").unwrap(),
        roles: vec![Role::Lock],
        prefixes: tenure_core::Prefixes::default(),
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
    let mut fixture = Fixture::after(&[]).await;
    fixture.run_together(vec![enter.to_owned(); 400]).await;
    assert_eq!(fixture.run("HGET a ann").await, Reply::text("400"));
}

#[tokio::test]
async fn exactly_one_of_two_rivals_wins() {
    let rivals = [
        [format!("{FIRST_ALONE}|a#|b#"), format!("{FIRST_ALONE}|b#|a#")],
        ["MSETNX c# v d# v", "MSETNX d# w c# w"].map(String::from),
        ["MSETNX e# v g# v h# v", "MSETNX f# w g# w h# w"].map(String::from),
    ];
    for storage in STORAGES {
        let fixture = Fixture::new(storage, &[]).await;
        let commands = (0..50).flat_map(|n| {
            rivals.as_flattened().iter().map(move |it| it.replace('#', &n.to_string()))
        });
        // Hundreds at once would keep the only thread from renewing the enrollments in time.
        for pair in Vec::from_iter(commands).chunks(2) {
            let replies = fixture.run_together(pair.to_vec()).await;
            let winners = replies.iter().filter(|it| **it == Reply::Integer(1));
            assert_eq!(winners.count(), 1, "{storage:?}: {pair:?}");
        }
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
async fn write_that_was_read_before_a_stall_and_parsed_after_it_needs_its_client() {
    static STAYS: Departure = Departure::new(&AfterStall(FakeSocket { has_ended: false }));
    static LEAVES: Departure = Departure::new(&AfterStall(FakeSocket { has_ended: true }));
    let mut fixture = Fixture { departure: &LEAVES, ..Fixture::after(&[]).await };
    run(&fixture.ports[1], &mut Commands::default(), "SET a v NX EX 10000").await;
    assert!(matches!(fixture.race("DELIFEQ a v", &[]).await, Err(Error::Unavailable(_))));
    fixture.departure = &STAYS;
    assert_eq!(fixture.race("DELIFEQ a v", &[]).await, Ok(Reply::Integer(1)));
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
async fn acquire_leaves_nothing_behind_if_a_key_is_taken_meanwhile() {
    let alone = format!("{FIRST_ALONE}|a|b");
    for storage in STORAGES {
        for (command, reply) in [("MSETNX a 1 b 2 c 3", Reply::Integer(0)), (&alone, Reply::Nil)] {
            let mut fixture = Fixture::new(storage, &[]).await;
            assert_eq!(fixture.race(command, &["SETNX b w"]).await, Ok(reply));
            assert_eq!(fixture.run("KEYS *").await, Reply::Array(vec![Reply::text("b")]));
            let first = fixture.ports[0].service.backend().lock(&LockName::new("a").unwrap()).await;
            assert_eq!(first.unwrap().history.len(), usize::from(storage == Storage::Database));
        }
    }
}

#[tokio::test]
async fn acquire_is_not_undone_if_its_client_has_extended_it_at_another_node() {
    let Fixture { ports: [port, other], mut commands, .. } =
        Fixture::new(Storage::Database, &[]).await;
    let script = "EVAL|return redis.call('exists', 'b') == 0 and redis.call('set', 'a', 'v', 'nx', 'ex', 900)|2|a|b";
    let at_other = async |command| run(&other, &mut Commands::default(), command).await;
    let Step::Invocation(invocation) = begin(&port, &mut commands, script) else {
        panic!("no invocation")
    };
    let Work::Run(program) = &invocation.work else { panic!("no program") };
    let ((origin, turn), pacing) = (arrive(&port, &invocation, &STAYING), Pacing::default());
    let mut attempts =
        Attempts::new(Runner::new(&invocation, program, &pacing), &port, origin, turn);
    let decision = attempts.decide().await.unwrap();
    at_other("SETNX b w").await;
    assert!(!attempts.write_in_order(&decision.copy, decision.result.unwrap().1).await.unwrap());
    assert_eq!(at_other("EXPIRE a 5000").await, Reply::Integer(1));
    attempts.undo_acquires().await.unwrap();
    assert_eq!(at_other("GET a").await, Reply::text("v"));
}

#[tokio::test]
async fn busy_locks_do_not_starve_a_batch_of_renewals() {
    let script = "local n = 0 for _, key in ipairs(KEYS) do n = n + redis.call('expire', key, 9000) end return n";
    let held =
        ["HSETNX busy ann 1", "EXPIRE busy 900", "SET calm v NX EX 900", "SET gone v NX EX 900"];
    let rival =
        "EVAL|redis.call('del', 'gone') return redis.call('hincrby', 'busy', 'ann', 1)|2|busy|gone";
    for storage in STORAGES {
        let mut fixture = Fixture::new(storage, &held).await;
        let reply = fixture.race(&format!("EVAL|{script}|3|busy|calm|gone"), &[rival; 50]).await;
        assert_eq!(reply, Ok(Reply::Integer(2)));
        assert_eq!(fixture.run("HGET busy ann").await, Reply::text("10"), "nine attempts");
        for command in ["TTL busy", "TTL calm"] {
            assert!(matches!(fixture.run(command).await, Reply::Integer(901..)));
        }
    }
}

#[tokio::test]
async fn grant_that_is_lost_meanwhile_does_not_fail_the_others() {
    let mut fixture = Fixture::new(Storage::Database, &["MSETNX a v b v c v"]).await;
    assert_eq!(fixture.race("DEL a b c", &["DEL b", "SETNX a w"]).await, Ok(Reply::Integer(2)));
    assert_eq!(fixture.run("KEYS *").await, Reply::Array(vec![Reply::text("a")]));
}

#[tokio::test]
async fn script_is_executed_in_part_only_without_transactions_and_then_gets_no_reply() {
    let both =
        "EVAL|return redis.call('exists', 'a', 'b') == 2 and redis.call('del', 'a', 'b')|2|a|b";
    for (storage, (reply, left)) in
        STORAGES.into_iter().zip([(Err(Error::Unknown), 0), (Ok(Reply::Nil), 1)])
    {
        let mut fixture = Fixture::new(storage, &["MSETNX a v b v"]).await;
        assert_eq!(fixture.race(both, &["DEL b"]).await, reply);
        assert_eq!(fixture.run("EXISTS a").await, Reply::Integer(left));
    }
}
