//! Scripts of events and times. A line is `milliseconds | events | the actions that must follow`. No action may come between
//! two lines.
//!
//! A request is named after its key, with an optional suffix after a slash. Calls are numbered from 1, and a copy of call 1 is
//! `1.1`. A result has one word for all requests of its call, or one for each.

use std::time::Duration;

use bytes::Bytes;
use tenure_core::KeyName;
use tenure_store::{BATCH_BYTES_MAX, Expected, Found, KeyWrite, Revision, Topic, Written};

use super::*;

const POSTGRES: CallLimits = CallLimits { commits_in_turn: true, ..MARIADB };
const MARIADB: CallLimits = CallLimits { skips_locked_rows: true, ..ETCD };
const ETCD: CallLimits = CallLimits { batch_keys_max: 4, ..pool(128) };

/// A driver without batches.
const fn pool(calls_max: usize) -> CallLimits {
    CallLimits {
        calls_max,
        batch_keys_max: 1,
        skips_locked_rows: false,
        commits_in_turn: false,
        favours_polling: false,
    }
}

struct Script {
    dispatcher: Dispatcher<String>,
    /// By the IDs of the requests.
    names: Vec<String>,
    sizes: BTreeMap<u64, usize>,
    now: Moment,
}

#[track_caller]
fn check(limits: CallLimits, lines: &str) {
    let (dispatcher, start) = (Dispatcher::new(limits), Moment::from_micros(1));
    let mut script = Script { dispatcher, names: Vec::new(), sizes: BTreeMap::new(), now: start };
    for line in lines.lines().filter(|line| line.contains('|')) {
        let columns = Vec::from_iter(line.split('|').map(str::trim));
        let micros = columns[0].parse::<f64>().unwrap() * 1_000.0;
        let at = start + Duration::from_micros(micros as u64);
        while let Some(deadline) = script.dispatcher.deadline(script.now).filter(|it| *it < at) {
            script.now = deadline;
            assert_eq!(script.poll(), "", "at {:?}, before: {line}", deadline.since(start));
        }
        if columns[1].is_empty() {
            assert_eq!(script.dispatcher.deadline(script.now), Some(at), "{line}");
        }
        script.now = at;
        for event in columns[1].split(", ").filter(|event| !event.is_empty()) {
            script.apply(&Vec::from_iter(event.split(' ')));
        }
        assert_eq!(script.poll(), columns[2], "{line}");
    }
}

impl Script {
    fn apply(&mut self, words: &[&str]) {
        let id = |name| self.names.iter().position(|it| it == name).unwrap() as u64;
        match *words {
            ["checked", verdict] => self.dispatcher.finish_check(verdict == "copy", self.now),
            ["withdraw", name] => drop(self.dispatcher.remove(id(name))),
            ["inherit", name] => self.dispatcher.add_flow(id(name), Flow::KEEP_ALIVE),
            [call, ref results @ ..] if call.starts_with(char::is_numeric) => {
                let (call, copy) = call.split_once('.').unwrap_or((call, "0"));
                let attempt = Attempt { call: call.parse().unwrap(), copy: copy.parse().unwrap() };
                let results = results.iter().cycle().take(self.sizes[&attempt.call]);
                let result = results.map(|word| response(word)).collect();
                self.dispatcher.finish(attempt, result, self.now);
            }
            [verb, ref names @ ..] => names.iter().for_each(|name| self.submit(verb, name)),
            [] => unreachable!(),
        }
    }

    fn submit(&mut self, verb: &str, name: &str) {
        let key = Key::new(name.split('/').next().unwrap()).unwrap();
        let write = KeyWrite {
            key: key.clone(),
            value: Some(vec![0; if verb == "large" { BATCH_BYTES_MAX } else { 1 }].into()),
            expected: match verb {
                "create" => Expected::Absent,
                _ => Expected::Revision(Revision::new(1)),
            },
            floor: None,
        };
        let request = match verb {
            "read" => Request::Get(key),
            "publish" => Request::Publish(Topic::new(name).unwrap(), Bytes::new()),
            _ => Request::Write { write, waits_for_row: verb != "try" },
        };
        let flow = match verb {
            "renew" => Flow::KEEP_ALIVE,
            "round" => Flow { activity: Activity::KeepAliveRound, ..Flow::KEEP_ALIVE },
            "release" => Flow::EXPIRY,
            "other-key" => Flow { key: KeyName::new("other").ok(), ..Flow::READ },
            _ => Flow::READ,
        };
        let id = self.names.len() as u64;
        self.names.push(name.to_owned());
        self.dispatcher.submit(Place { rank: id, id }, vec![flow], request, name.into(), self.now);
    }

    fn poll(&mut self) -> String {
        let actions = self.dispatcher.poll(self.now);
        Vec::from_iter(actions.into_iter().map(|action| self.describe(action))).join(", ")
    }

    fn describe(&mut self, action: Action<String>) -> String {
        match action {
            Action::Send(Attempt { call, copy: 0 }, requests) => {
                self.sizes.insert(call, requests.len());
                let ids = &self.dispatcher.calls[&call].ids;
                let names = Vec::from_iter(ids.iter().map(|id| &*self.names[*id as usize]));
                format!("{call}: {}", names.join(" "))
            }
            Action::Send(Attempt { call, copy }, _) => format!("{call}.{copy}"),
            Action::CheckConnections => "check".into(),
            Action::CountLimit(name, _) => name.into(),
            Action::Reply(name, Ok(Response::Written(Written::Conflict))) => name + " conflict",
            Action::Reply(name, Ok(_)) => name + " ok",
            Action::Reply(name, Err(CallError::Overloaded)) => name + " overloaded",
            Action::Reply(name, Err(error)) if error.is_unknown() => name + " unknown",
            Action::Reply(name, Err(_)) => name + " failed",
        }
    }
}

fn response(word: &str) -> Result<Option<Response>, StoreError> {
    match word {
        "ok" => Ok(Some(Response::Written(Written::At(Revision::new(2))))),
        "found" => Ok(Some(Response::Found(Found::Absent { floor: 0 }))),
        "conflict" => Ok(Some(Response::Written(Written::Conflict))),
        "skipped" => Ok(None),
        "failed" => Err(StoreError::Unavailable(word.into())),
        "unknown" => Err(StoreError::Unknown(word.into())),
        _ => panic!("no result: {word}"),
    }
}

#[test]
fn only_essential_requests_use_the_reserve() {
    let script = "
        0 | write a b c        | 1: a, 2: b
        1 | release d, renew e | 3: e
        2 | 3 ok               | e ok, 4: d
        3 | 4 ok               | d ok
        4 | 1 ok               | a ok, 5: c";
    check(pool(3), script);
}

#[test]
fn flows_take_turns_and_a_request_inherits_a_priority() {
    let script = "
        0 | write a b c d, other-key e | 1: a
        1 | 1 ok                       | a ok, 2: e
        2 | inherit d, withdraw b      |
        3 | 2 ok                       | e ok, 3: d
        4 | 3 ok                       | d ok, 4: c
        5 | withdraw c, 4 ok           |";
    check(pool(1), script);
}

#[test]
fn request_without_a_turn_tells_an_overload_from_an_outage() {
    let script = "
        0    | publish a b, read c | 1: a
        4000 | 1 ok                | a ok, 2: b
        4500 | read d              |
        5000 |                     | database_calls, c overloaded
        9500 |                     | d failed";
    check(pool(1), script);
}

#[test]
fn requests_wait_for_two_in_flight_and_then_share_a_call() {
    let script = "
        0  | write a                    | 1: a
        1  | write b                    | 2: b
        2  | write c d, read e, renew f | 3: f, 4: e
        3  | 1 ok                       | a ok, 5: c d
        4  | write g                    |
        23 |                            | 6: g";
    check(ETCD, script);
}

#[test]
fn full_batch_delays_no_other() {
    check(ETCD, "0 | write a b c d e, large f, write g | 1: a b c d, 2: e, 3: f, 4: g");
}

#[test]
fn keep_alives_of_a_round_wait_for_each_other() {
    let script = "
        0  | round a          |
        5  | round b, renew c | 1: c
        20 |                  | 2: a b";
    check(ETCD, script);
}

#[test]
fn batches_commit_in_turn_with_renewals_first() {
    let script = "
        0   | write a b                             | 1: a b
        1   | large c, write d, release e, renew f g |
        100 | read h                                | 2: h
        101 | 2 found                               | h ok
        200 | 1 ok                                  | a ok, b ok, 3: f g e
        400 | 3 ok                                  | f ok, g ok, e ok, 4: c
        600 | 4 ok                                  | c ok, 5: d
        601 | write i                               | 6: i";
    check(POSTGRES, script);
}

#[test]
fn silent_batch_loses_its_turn() {
    let script = "
        0    | renew a b    | 1: a b
        1    | renew c      |
        1000 |              | check
        1001 | checked copy | 1.1
        2000 |              | 2: c";
    check(POSTGRES, script);
}

#[test]
fn write_waits_for_its_row_with_growing_pauses() {
    let script = "
        0    | write a, try b, create c | 1: a b c
        1    | 1 skipped                | b overloaded, 2: c
        1.5  |                          | 3: a
        2    | 3 skipped, 2 ok          | c ok
        3    |                          | 4: a
        1003 |                          | check
        5001 | 4 skipped                | database_calls, a overloaded";
    check(MARIADB, script);
}

#[test]
fn key_has_one_write_in_flight() {
    let script = "
        0   | write a               | 1: a
        1   | withdraw a, write a/2 |
        2   | 1 ok                  |
        2.5 |                       | 2: a/2";
    check(ETCD, script);
}

#[test]
fn batch_that_was_not_executed_is_repeated_in_parts() {
    let script = "
        0 | write a b      | 1: a b
        1 | 1 failed       | 2: a, 3: b
        2 | 2 failed, 3 ok | a failed, b ok
        3 | write c d      | 4: c d
        4 | 4 unknown      | c unknown, d unknown";
    check(ETCD, script);
}

#[test]
fn beside_a_copy_only_success_is_certain() {
    let script = "
        0    | renew a b       | 1: a b
        1000 |                 | check
        1001 | checked copy    | 1.1
        1002 | 1.1 ok conflict | a ok, b unknown
        1003 | renew c         | 2: c
        2003 |                 | check
        2004 | checked copy    | 2.1
        2005 | 2 conflict      | c unknown
        2006 | 1 ok, 2.1 ok    |";
    check(MARIADB, script);
}

#[test]
fn copy_without_an_effect_leaves_the_result_to_the_original() {
    let script = "
        0    | renew a      | 1: a
        1000 |              | check
        1001 | checked copy | 1.1
        1002 | 1.1 skipped  |
        2002 |              | check
        2003 | checked none |
        2004 | 1 conflict   | a conflict";
    check(MARIADB, script);
}

#[test]
fn one_copy_runs_at_a_time() {
    let script = "
        0    | read a, renew b, publish c | 1: b, 2: a, 3: c
        1000 |                            | check
        1001 | checked copy               | 1.1
        3001 |                            | check
        3002 | checked copy               | 2.1
        3003 | 2.1 found, 1.1 ok          | a ok, b ok
        9000 | 3 ok                       | c ok";
    check(MARIADB, script);
}

#[test]
fn creation_and_the_call_after_a_slow_one_are_late_later() {
    let script = "
        0    | create a           | 1: a
        3500 |                    | check
        3501 | checked none, 1 ok | a ok
        4000 | renew b, read c    | 2: b, 3: c
        5000 |                    | check
        5001 | checked none, 3 found | c ok
        7500 |                    | check";
    check(MARIADB, script);
}

#[test]
fn full_flows_leave_room_and_turns_to_the_others() {
    let flows = [Flow::KEEP_ALIVE, Flow::EXPIRY, Flow::READ, Flow::SCAN, Flow::MAINTENANCE];
    let (mut queue, lane) = (Queue::default(), Lane::Alone);
    let queued = [0, 1, 2, 3, 4].map(|id| {
        let push = |rank: &u64| queue.push(lane, &flows[id as usize], Place { rank: *rank, id });
        (0..).take_while(push).count()
    });
    assert_eq!(queued, [28_672, 28_672, 28_672, 3_584, 28_672]);
    let (classes, mut turns) = (Vec::from_iter(queue.classes()), [0; 5]);
    for _ in 0..128 {
        let class = queue.choose(&classes).unwrap();
        turns[queue.next(class) as usize] += 1;
        queue.end_turn(class);
    }
    assert_eq!(turns, [112, 12, 1, 1, 2]);
}
