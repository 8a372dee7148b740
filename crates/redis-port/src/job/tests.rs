//! Another client acts between the read and the commit of a job, at a point that the test chooses.

use bytes::Bytes;
use tenure_core::{KeyName, Role};
use tenure_log::{Log, Options};
use tenure_service::Service;

use super::attempts::{CONFLICTS_MAX, Failure};
use super::*;
use crate::commands::Commands;
use crate::session::Step;

const ENTER: &str =
    "EVAL|redis.call('exists', KEYS[1]) return redis.call('hincrby', KEYS[1], 'ann', 1)|1|a";

struct Fixture {
    port: Port,
    commands: Commands,
}

impl Fixture {
    async fn after(commands: &[&str]) -> Self {
        let log = Log::open(Options::memory()).await.unwrap();
        let port = Port::new(Service::in_process(Arc::new(log)), None);
        let mut fixture = Fixture { port, commands: Commands::default() };
        for command in commands {
            fixture.run(command).await;
        }
        fixture
    }

    async fn run(&mut self, command: &str) -> Reply {
        run(&self.port, &mut self.commands, command).await
    }

    /// Each of the first attempts of `command` is overtaken by one of `rivals`.
    async fn race(&mut self, command: &str, rivals: &[&str]) -> Result<Reply, Error> {
        let Step::Job(job) = begin(&self.port, &mut self.commands, command) else {
            panic!("no job")
        };
        let Work::Run(program) = &job.work else { panic!("no program") };
        let pacing = Pacing::default();
        let mut attempts = Attempts::new(&job, program, &self.port, &pacing, Origin::present());
        for rival in rivals {
            let decision = attempts.decide().await.unwrap();
            run(&self.port, &mut Commands::default(), rival).await;
            match attempts.conclude(decision).await {
                Ok(None) => {}
                Ok(Some(reply)) => return Ok(reply),
                Err(Failure::Final(error)) => return Err(error),
                Err(other) => panic!("{other:?}"),
            }
        }
        attempts.run().await
    }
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
        Step::Job(job) => job.run(port, &Pacing::default(), Origin::present()).await.unwrap(),
        Step::Reply(reply) => reply,
        _ => panic!("no command on keys"),
    }
}

#[tokio::test]
async fn script_whose_lock_keeps_changing_gets_tryagain() {
    let toggle =
        "EVAL|return redis.call('del', KEYS[1]) == 1 or redis.call('setnx', KEYS[1], 'ann')|1|k";
    let mut fixture = Fixture::after(&[]).await;
    assert_eq!(fixture.race(toggle, &[toggle; CONFLICTS_MAX - 1]).await, Ok(Reply::Integer(1)));
    let error = fixture.race(toggle, &[toggle; CONFLICTS_MAX]).await.unwrap_err();
    assert!(error.text().unwrap().starts_with("TRYAGAIN Tenure"), "{error:?}");
    assert_eq!(fixture.run("GET k").await, Reply::Nil);
}

#[tokio::test]
async fn late_shortening_does_not_undo_a_later_extension() {
    for shortening in ["EXPIRE a 5000", "SET a w XX EX 5000"] {
        let mut fixture = Fixture::after(&["SET a v NX EX 10000"]).await;
        fixture.race(shortening, &["EXPIRE a 20000"]).await.unwrap();
        assert!(matches!(fixture.run("TTL a").await, Reply::Integer(10_001..)));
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
async fn reentry_does_not_starve_an_extension() {
    let mut fixture = Fixture::after(&[ENTER, "EXPIRE a 10000"]).await;
    assert_eq!(
        fixture.race("EXPIRE a 20000", &[ENTER; CONFLICTS_MAX]).await,
        Ok(Reply::Integer(1))
    );
    assert!(matches!(fixture.run("TTL a").await, Reply::Integer(10_001..)));
}

#[tokio::test]
async fn refused_acquire_reads_the_ttl_without_another_attempt() {
    let acquire =
        "EVAL|return redis.call('set', KEYS[1], 'v', 'nx') or redis.call('ttl', KEYS[1])|1|a";
    let reply =
        Fixture::after(&[]).await.race(acquire, &["SET a w NX EX 10000", "no attempt"]).await;
    assert!(matches!(reply, Ok(Reply::Integer(1..=10_000))), "{reply:?}");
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
