//! Starts that wait for the lock.

use tenure_api::{JobStateName, SkipName};

use super::*;

fn polling(mut job: StartJobRequest) -> StartJobRequest {
    job.hold = None;
    job
}

fn is_waiting(client: &Client) -> bool {
    client.response.retry_after.is_some()
}

#[test]
fn due_start_gets_a_busy_lock_in_its_turn() {
    let mut interval = every(DAY);
    interval.wait = seconds(HOUR);
    for job in [cron("@daily"), interval] {
        for mut server in servers() {
            let earlier = [server.join_queue(), server.join_queue()];
            let mut client = server.start(&job);
            let later = server.join_queue();
            for holder in &earlier {
                assert!(is_waiting(&client));
                server.disconnect(holder);
                server.start_again(&mut client);
            }
            let token = client.response.grant.take().unwrap().token;
            server.send(&mut client).unwrap();
            assert_eq!(client.response.grant.take().unwrap().token, token, "a repeated request");
            assert!(server.finish(&client, FINISHED));
            assert_eq!(server.holder(), Some(later.session.id));
        }
    }
}

#[test]
fn first_start_keeps_its_place_while_it_is_connected() {
    for mut server in servers() {
        server.join_queue();
        let [first, second] = [(); 2].map(|()| server.start(&cron("@daily")));
        assert!(is_waiting(&first) && !is_waiting(&second));
        assert!(is_waiting(&server.start(&cron("@hourly"))), "another schedule has its own place");
        let tickets = server.machine.waiters_of(first.session.id);
        server.apply(
            None,
            Command::Absent { tickets, within: limits::RETURN_GRACE, gives_back: false },
        );
        assert!(is_waiting(&server.start(&cron("@daily"))));
    }
}

#[test]
fn newest_start_that_polls_replaces_the_one_before() {
    for mut server in servers() {
        server.join_queue();
        let mut clients = [(); 2].map(|()| server.start(&polling(cron("* * * * *"))));
        assert!(clients.iter().all(is_waiting));
        clients.iter_mut().for_each(|client| server.start_again(client));
        assert_eq!(clients.each_ref().map(is_waiting), [false, true]);
    }
}

#[test]
fn start_waits_for_a_plain_holder_until_its_period_ends() {
    for job in [cron("* * * * *"), polling(cron("* * * * *"))] {
        for mut server in servers() {
            server.join_queue();
            let mut client = server.start(&job);
            while let Some(delay) = client.response.retry_after {
                server.pass(delay.get().as_millis().max(100) as u64);
                server.start_again(&mut client);
            }
            assert!((53_000..=54_000).contains(&(server.date - NEW_YEAR)));
            assert!(client.response.warning.unwrap().contains("missed a run"));
            assert_eq!(
                (client.response.reason, server.view().state),
                (Some(SkipName::Held), JobStateName::Overdue)
            );
            assert_eq!(server.machine.held_by(&name()).queue_length, 0);
        }
    }
}

#[test]
fn due_start_that_does_not_wait_long_enough_gets_a_warning() {
    for (mut job, wait) in
        [(cron("@daily"), Some(0)), (cron("@daily"), Some(MINUTE)), (every(DAY), None)]
    {
        for mut server in servers() {
            job.wait = wait.and_then(seconds);
            server.join_queue();
            let mut client = server.start(&job);
            assert_eq!(is_waiting(&client), wait == Some(MINUTE));
            server.pass(MINUTE);
            server.start_again(&mut client);
            assert!(client.response.warning.unwrap().contains("due, but skipped"));
        }
    }
}

#[test]
fn standby_gives_the_lock_back_after_a_success() {
    for mut server in servers() {
        let mut job = cron("@daily");
        let first = server.start(&job);
        (job.retries, job.host) = (Some(1), Note::new("other").ok());
        let mut standby = server.start(&job);
        let lock = server.machine.lock(&name());
        assert_eq!((lock.standby, lock.purpose), (1, Some(Purpose::Job)));
        server.finish(&first, FINISHED);
        server.start_again(&mut standby);
        assert_eq!(
            (standby.response.reason, standby.response.warning),
            (Some(SkipName::Done), None)
        );
        assert_eq!((server.holder(), server.view().runs.len()), (None, 1));
    }
}
