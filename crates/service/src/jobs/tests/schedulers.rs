//! Clients that ask the server when to start.

use tenure_api::{JobStateName, RunKindName};

use super::*;

/// Polls, and ends the run if there is one.
fn turn(
    server: &mut Server,
    request: &mut WaitForJobRequest,
    end: Option<RunEnd>,
) -> Option<RunKindName> {
    let client = server.start_if_due(request)?;
    server.finish(&client, end);
    client.response.kind
}

#[test]
fn job_exists_at_once_and_first_runs_at_its_first_time() {
    for begins in [HOUR, 3 * HOUR - MINUTE] {
        for mut server in servers() {
            let mut request = scheduler("0 3 * * *", "a");
            server.pass(begins);
            for _ in 0..2 {
                assert_eq!(server.poll(&mut request).due_at.0, NEW_YEAR + 3 * HOUR);
            }
            assert_eq!((server.view().state, server.view().runs.len()), (JobStateName::Ok, 0));
            server.pass(3 * HOUR - begins);
            assert_eq!(turn(&mut server, &mut request, FINISHED), Some(RunKindName::Scheduled));
            assert_eq!(server.view().runs[0].missed_before, 0);
        }
    }
}

#[test]
fn missed_time_is_overdue_until_a_new_scheduler_catches_up() {
    for mut server in servers() {
        server.poll(&mut scheduler("0 3 * * *", "a"));
        server.pass(9 * HOUR);
        assert_eq!(server.view().state, JobStateName::Overdue);
        let kinds =
            ["b", "c"].map(|host| turn(&mut server, &mut scheduler("0 3 * * *", host), FINISHED));
        assert_eq!(kinds, [Some(RunKindName::Scheduled), None]);
    }
}

#[test]
fn changed_expression_first_runs_at_its_next_time() {
    for mut server in servers() {
        server.run(&cron("@daily"));
        server.pass(10 * HOUR);
        let mut request = scheduler("0 4 * * *", "a");
        assert!(server.poll(&mut request).response.warning.unwrap().contains("'@daily'"));
        assert_eq!(server.poll(&mut request).due_at.0, NEW_YEAR + 28 * HOUR);
        server.pass(17 * HOUR);
        assert_eq!(server.view().state, JobStateName::Ok);
    }
}

#[test]
fn other_machine_retries_first() {
    for mut server in servers() {
        let [mut a, mut b] = ["a", "b"].map(|host| scheduler("@daily", host));
        (a.retries, b.retries) = (Some(2), Some(2));
        server.poll(&mut a);
        server.pass(DAY);
        assert_eq!(turn(&mut server, &mut a, FAILED), Some(RunKindName::Scheduled));
        assert_eq!(server.poll(&mut a).due_at.0, server.date + 5_000);
        assert_eq!(turn(&mut server, &mut b, FAILED), Some(RunKindName::Retry));
        server.pass(5_000);
        assert_eq!(turn(&mut server, &mut b, FAILED), Some(RunKindName::Retry));
        assert_eq!(server.poll(&mut a).due_at.0, NEW_YEAR + 2 * DAY);
    }
}

#[test]
fn allowed_rerun_is_due_once_even_before_the_first_time() {
    for mut server in servers() {
        let mut request = scheduler("0 3 * * *", "a");
        server.poll(&mut request);
        for _ in 0..2 {
            let token = server.view().runs.first().map(|run| run.token).unwrap_or_default();
            assert!(server.change(None, JobAction::Rerun(token, operator())));
            assert!(turn(&mut server, &mut request, FINISHED).is_some());
            assert_eq!(server.poll(&mut request).due_at.0, NEW_YEAR + 3 * HOUR);
        }
    }
}

#[test]
fn start_that_gets_the_lock_after_its_period_does_not_run_early() {
    for mut server in servers() {
        let (holder, mut request) = (server.join_queue(), scheduler("@hourly", "a"));
        server.poll(&mut request);
        server.pass(HOUR);
        let mut client = server.start_if_due(&mut request).unwrap();
        server.pass(58 * MINUTE);
        server.disconnect(&holder);
        server.start_again(&mut client);
        assert!(client.response.warning.unwrap().contains("missed a run"));
        assert_eq!(
            (server.holder(), server.poll(&mut request).due_at.0),
            (None, NEW_YEAR + 2 * HOUR)
        );
    }
}
