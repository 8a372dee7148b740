//! Several nodes in one process, with real files and with connections in memory that can be cut. All tests but
//! those of `fault_injection` run on the paused clock.

mod copies;
mod failures;
mod fault_injection;
mod loopback;
mod lost_data;
mod members;
mod messages;
mod nodes;
mod outdated_peers;
mod pipeline;
mod readiness;
mod versions;

use std::time::Duration;

use tenure_core::{Answer, Command, Settled};
use tenure_log::{Cursor, Event, Role};

use crate::clock::PausedClock;
use crate::commands::{acquire, granted, name, queued, release, submit, waiting};
use nodes::Nodes;

#[tokio::test(start_paused = true)]
async fn acknowledged_command_is_visible_on_every_node() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    for (random, id) in (0..30).zip([1, 2, 3].into_iter().cycle()) {
        let lock = format!("lock-{random}");
        granted(submit(nodes.log(id), acquire(&lock, random)).await);
        let other = nodes.log(id % 3 + 1);
        let holders = other.read(|machine| machine.lock(&name(&lock)).holders.len()).await;
        assert_eq!(holders, Ok(1), "lock {random} taken at node {id}");
    }
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn all_nodes_have_the_same_state() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    for random in 0..20 {
        granted(
            submit(nodes.log(u64::from(random % 3) + 1), acquire(&format!("l{random}"), random))
                .await,
        );
    }
    // Ticks change the state, so the nodes are compared when their clocks are equal.
    let mut same = 0;
    while same < 3 {
        let mut bytes = Vec::new();
        for id in [1, 2, 3] {
            bytes.push(nodes.log(id).read(|machine| (machine.now(), machine.snapshot())).await);
        }
        let (first, now) = (bytes[0].clone().unwrap(), bytes[0].as_ref().unwrap().0);
        let at_one_time = bytes.iter().all(|read| read.as_ref().unwrap().0 == now);
        if at_one_time {
            assert!(bytes.iter().all(|read| *read.as_ref().unwrap() == first));
            same += 1;
        }
    }
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn release_at_one_node_grants_the_lock_to_a_waiter_at_another() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let first = granted(submit(nodes.log(1), acquire("deploy", 1)).await);
    let waiter = submit(nodes.log(2), waiting("deploy", 2)).await;
    assert_eq!(queued(&waiter).position, 1);
    nodes.log(3).submit(release(1)).await.unwrap();
    let settled = waiter.outcome.unwrap().await.unwrap();
    assert!(matches!(settled, Settled::Granted(grant) if grant.token() > first.token()));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn request_repeated_at_another_node_keeps_its_queue_position() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    granted(submit(nodes.log(1), acquire("deploy", 1)).await);
    let mut older = submit(nodes.log(2), waiting("deploy", 2)).await.outcome.unwrap();
    older.returning(true);
    let newer = submit(nodes.log(3), waiting("deploy", 2)).await.outcome.unwrap();
    assert!(older.await.is_err(), "the newer connection has it");
    nodes.log(1).submit(release(1)).await.unwrap();
    assert!(matches!(newer.await, Ok(Settled::Granted(_))));
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn cursor_is_valid_on_every_node() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    granted(submit(nodes.log(1), acquire("a", 1)).await);
    let cursor = nodes.log(1).cursor();
    nodes.log(2).submit(release(1)).await.unwrap();
    let revision = nodes.log(3).read(|machine| machine.revision()).await.unwrap();
    let event = nodes.log(3).changes(Some(cursor)).next().await;
    let Event::Changes(changes) = event else { panic!("{event:?}") };
    assert_eq!(changes.len(), 1);
    assert_eq!(changes[0].1.revision(), revision);
    let Event::Changes(all) = nodes.log(3).changes(Some(Cursor::OLDEST)).next().await else {
        panic!("from the beginning on")
    };
    assert_eq!(all.len(), 2);
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn commands_of_one_call_stay_together_when_forwarded() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let follower = nodes.follower().await;
    let take = |random| Command::Acquire(Box::new(acquire("a", random)));
    let replies = nodes.log(follower).submit_all(vec![take(1), release(1), take(2)]).await.unwrap();
    let answers: Vec<_> = replies.iter().map(|reply| &reply.answer).collect();
    assert!(
        matches!(answers[..], [Answer::Granted(_), Answer::Released(_), Answer::Granted(_)]),
        "{answers:?}"
    );
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn every_node_reports_all_members() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    for id in [1, 2, 3] {
        let report = nodes.log(id).cluster().await.unwrap();
        assert_eq!(report.leader, Some(leader));
        assert!(report.cluster.is_some());
        let roles: Vec<_> = report.members.iter().map(|member| (member.id, member.role)).collect();
        let role = |id| if id == leader { Role::Leader } else { Role::Follower };
        assert_eq!(roles, [1, 2, 3].map(|id| (id, role(id))));
    }
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn every_node_reads_the_clock_of_the_leader_without_an_entry() {
    let _clock = PausedClock::install();
    let (nodes, pause) = (Nodes::start(3).await, Duration::from_millis(300));
    let written = granted(submit(nodes.log(1), acquire("a", 1)).await).now;
    tokio::time::sleep(pause).await;
    for id in [1, 2, 3] {
        let read = nodes.log(id).read_with_time(|machine, now| (machine.now(), now)).await;
        let (applied, now) = read.unwrap();
        assert_eq!(applied, written);
        assert!((pause..2 * pause).contains(&now.unwrap().since(written)), "{now:?} at node {id}");
    }
    nodes.stop().await;
}
