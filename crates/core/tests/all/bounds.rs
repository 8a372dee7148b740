//! Tests of limits: a full memory or queue refuses requests and names the limit.

use std::time::Duration;

use tenure_core::*;

use crate::commands::name;

/// Number of commands in one batch, as on a busy server.
const BATCH: usize = 10_000;

fn apply(machine: &mut Machine, seconds: u64, commands: Vec<Command>) -> Vec<Answer> {
    let now = Time::ZERO + Duration::from_secs(seconds);
    machine.apply(&Batch::at(now, commands)).answers
}

fn acquire(lock: &str, number: u64, id: Option<&str>) -> Acquire {
    let mut random = [0; 32];
    for (place, byte) in random.iter_mut().take(8).enumerate() {
        *byte = u8::try_from(number / 62u64.pow(u32::try_from(place).expect("small enough")) % 62)
            .expect("below 62");
    }
    let mut acquire = Acquire::exclusive(lock, Duration::from_secs(100));
    acquire.lease = LeaseRecord::Plain(Lease::from_random(random));
    if let Some(id) = id {
        acquire.request = RequestName::Client(RequestId::new(id).expect("valid request id"));
    }
    acquire
}

fn send(machine: &mut Machine, seconds: u64, acquire: Acquire) -> Answer {
    apply(machine, seconds, vec![Command::Acquire(Box::new(acquire))]).remove(0)
}

fn cancel(id: &str) -> Command {
    Command::Cancel(Box::new(Cancel {
        caller: Caller::new(KeyName::new("local").expect("valid key name")),
        names: vec![name("deploy")],
        session: None,
        request: RequestId::new(id).expect("valid request id"),
        attributes: Default::default(),
    }))
}

fn open(machine: &mut Machine) -> Life {
    let open = OpenSession {
        caller: Caller::new(KeyName::new("local").expect("valid key name")),
        ttl: Duration::from_secs(3_600),
        note: None,
        request: RequestName::Unnamed,
        secret: SessionSecret::from_random([1; 32]),
    };
    match apply(machine, 0, vec![Command::OpenSession(Box::new(open))]).remove(0) {
        Answer::Opened(opened) => Life::Session(opened.session),
        answer => panic!("a session is opened: {answer:?}"),
    }
}

fn refused(answer: &Answer) -> &Refusal {
    match answer {
        Answer::Refused(refusal) => refusal,
        answer => panic!("is refused: {answer:?}"),
    }
}

#[test]
fn full_request_memory_refuses_new_ids_and_keeps_old_ones() {
    let mut machine = Machine::new();
    let session = open(&mut machine);
    let ids: Vec<String> =
        (0..limits::REQUEST_IDS_PER_KEY_MAX).map(|number| format!("request-{number}")).collect();
    for some in ids.chunks(BATCH) {
        apply(&mut machine, 0, some.iter().map(|id| cancel(id)).collect());
    }
    let own = Refusal::Limit(DeniedBy { limit: "request_ids", max: 500_000 });
    assert_eq!(*refused(&send(&mut machine, 1, acquire("deploy", 1, Some("another-1")))), own);
    let mut other = acquire("beside", 9, Some("another-1"));
    other.caller.key = KeyName::new("other").unwrap();
    assert!(matches!(send(&mut machine, 1, other), Answer::Granted(_)), "other keys have room");
    let by = |id: &String| match cancel(id) {
        Command::Cancel(mut cancel) => {
            cancel.caller.key = KeyName::new("other").unwrap();
            Command::Cancel(cancel)
        }
        command => command,
    };
    for some in ids.chunks(BATCH) {
        apply(&mut machine, 1, some.iter().map(by).collect());
    }
    let full = Refusal::Limit(DeniedBy { limit: "request_ids", max: 1_000_000 });
    assert_eq!(*refused(&send(&mut machine, 1, acquire("deploy", 1, Some("another-1")))), full);
    assert_eq!(*refused(&apply(&mut machine, 1, vec![cancel("another-1")])[0]), full);
    let first = send(&mut machine, 1, acquire("deploy", 1, Some("request-0")));
    assert!(
        matches!(refused(&first), Refusal::RequestFinished { .. }),
        "the oldest id is still known"
    );
    let mut numbered = acquire("stage", 2, Some("seq-0001"));
    numbered.life = session;
    assert!(
        matches!(send(&mut machine, 1, numbered), Answer::Granted(_)),
        "a number needs no room"
    );
    assert!(matches!(send(&mut machine, 1, acquire("other", 3, None)), Answer::Granted(_)));
    let later = send(&mut machine, 3_600, acquire("deploy", 1, Some("another-1")));
    assert!(matches!(later, Answer::Granted(_)), "after an hour there is room again");
}

#[test]
fn full_queue_refuses_waiters_and_a_release_grants_the_first() {
    let mut machine = Machine::new();
    send(&mut machine, 0, acquire("deploy", 0, None));
    let waiter = |number: u64| {
        let mut waiter = acquire("deploy", number, None);
        waiter.wait = Duration::from_secs(100);
        waiter
    };
    let numbers: Vec<u64> = (1..=limits::QUEUE_MAX as u64).collect();
    for some in numbers.chunks(BATCH) {
        let commands = some.iter().map(|number| Command::Acquire(Box::new(waiter(*number))));
        let answers = apply(&mut machine, 0, commands.collect());
        assert!(answers.iter().all(|answer| matches!(answer, Answer::Queued(_))));
    }
    let one_more = send(&mut machine, 0, waiter(999_999));
    let full = Refusal::Limit(DeniedBy { limit: "queue", max: 100_000 });
    assert_eq!(*refused(&one_more), full);
    let release = Release {
        caller: Caller::new(KeyName::new("local").expect("valid key name")),
        name: None,
        target: Target::Lease(acquire("deploy", 0, None).lease.hash()),
        names: vec![],
        request: None,
        receipt: None,
    };
    let batch = Batch::at(Time::ZERO, vec![Command::Release(Box::new(release))]);
    let applied = machine.apply(&batch);
    assert_eq!(applied.settled.len(), 1, "one waiter gets the lock");
    assert_eq!(applied.settled[0].0, TicketId(2), "the first waiter gets the lock");
}

#[test]
fn oldest_idle_locks_are_removed_first() {
    let mut machine = Machine::new();
    let over = 500;
    for number in 0..limits::IDLE_LOCKS_MAX as u64 + over {
        let acquire = acquire(&format!("lock/{number:06}"), number, None);
        let release = Release {
            caller: acquire.caller.clone(),
            name: None,
            target: Target::Lease(acquire.lease.hash()),
            names: vec![],
            request: None,
            receipt: None,
        };
        let commands =
            vec![Command::Acquire(Box::new(acquire)), Command::Release(Box::new(release))];
        apply(&mut machine, 0, commands);
    }
    apply(&mut machine, 0, vec![]);
    assert_eq!(machine.stats().idle, limits::IDLE_LOCKS_MAX);
    assert_eq!(machine.lock(&name("lock/000499")).latest_token, None, "the oldest are removed");
    assert!(machine.lock(&name("lock/000500")).latest_token.is_some(), "newer ones are kept");
}

#[test]
fn skipped_request_numbers_count_as_used_after_many_gaps() {
    let mut machine = Machine::new();
    let session = open(&mut machine);
    let numbered = |number: u64| {
        let id = format!("seq-{number:08}");
        let mut acquire = acquire(&format!("lock/{number}"), number, Some(&id));
        acquire.life = session;
        Command::Acquire(Box::new(acquire))
    };
    let every_other = (1..=limits::SEQUENCE_GAPS_MAX as u64 + 1).map(|number| numbered(number * 2));
    apply(&mut machine, 0, every_other.collect());
    let answers = apply(&mut machine, 0, vec![numbered(3), numbered(5)]);
    let over = Refusal::RequestFinished { ended: Ended::Over, token: None, force: None };
    assert_eq!(*refused(&answers[0]), over, "the lowest gap counts as used");
    assert!(matches!(answers[1], Answer::Granted(_)), "the next gap is still open");
}

#[test]
fn busy_holders_do_not_displace_the_receipt_of_another_from_a_record() {
    let mut machine = Machine::new_single_record(0, 0);
    let cycle = |machine: &mut Machine, number: usize, holder: usize| {
        let note = Note::new(format!("holder {holder}")).ok();
        let request = Acquire { note, ..acquire("a", number as u64, None) };
        let (caller, target) = (request.caller.clone(), Target::Lease(request.lease.hash()));
        let receipt = Receipt::new(&caller.key, &name("a"), &number.to_le_bytes());
        let release = Release {
            caller,
            name: None,
            target,
            names: vec![],
            request: None,
            receipt: Some(receipt),
        };
        apply(machine, 0, vec![Command::Acquire(request.into()), Command::Release(release.into())]);
        receipt
    };
    let first = cycle(&mut machine, 0, 0);
    for number in 1..500 {
        cycle(&mut machine, number, 1 + number % (limits::RECORD_RECEIPTS_MAX - 1));
    }
    assert!(machine.has_receipt(first));
    cycle(&mut machine, 500, limits::RECORD_RECEIPTS_MAX);
    assert!(!machine.has_receipt(first));
}

#[test]
fn row_and_sessions_of_the_redis_port_count_for_nothing() {
    let mut machine = Machine::new();
    let make = |number| Command::MakeTable { table: TableName::new(format!("t{number}")).unwrap() };
    apply(&mut machine, 0, (0..limits::TABLES_MAX).map(make).collect());
    let before = (machine.table_usage(), machine.stats());
    let caller = Caller::new(KeyName::of_redis_port());
    let write = Command::WriteRow(Box::new(WriteRow {
        caller: caller.clone(),
        name: RowName::new(TableName::of_redis_port(), RowKey::new("r").unwrap()).unwrap(),
        condition: Condition::Absent,
        put: Put::Value { value: RowValue::new("1").unwrap(), topic: None, session: None },
        request: None,
    }));
    let open = Command::OpenSession(Box::new(OpenSession {
        caller,
        ttl: Duration::from_secs(3),
        note: None,
        request: RequestName::Unnamed,
        secret: SessionSecret::from_random([0; 32]),
    }));
    assert_eq!([write.class(), open.class()], [WorkClass::Essential; 2]);
    let raise = Command::RaiseFormat { to: FormatVersion::REDIS_HOLDERS };
    let answers = apply(&mut machine, 0, vec![write.clone(), raise, write, open]);
    assert!(matches!(answers[..], [Answer::Refused(_), _, Answer::Written(_), Answer::Opened(_)]));
    assert_eq!((machine.table_usage(), machine.stats()), before);
    assert_eq!(machine.sessions(None, 1), []);
}
