//! One rule at a time, on a complete machine and on a single record.

use tenure_api::{JobOutcome, JobStateName, RunKindName, SkipName};

use super::*;

/// Each storage with each kind of daily job.
fn daily_jobs() -> impl Iterator<Item = (Server, StartJobRequest)> {
    [cron("@daily"), every(DAY)]
        .into_iter()
        .flat_map(|job| servers().map(|server| (server, job.clone())))
}

/// The daily start of a client that runs the job as a lock with a delay. Returns its request if it is granted.
fn start_with_delay(server: &mut Server) -> Option<Acquire> {
    let (owner, at_least) = (Owner::new("once-1").ok(), Duration::from_millis(DAY / 10 * 9));
    let attributes = tenure_core::marks::of_acquire(owner.as_ref());
    let acquire = Acquire { owner, at_least, attributes, ..server.acquire() };
    let command = Command::Acquire(Box::new(acquire.clone()));
    let answer = server.apply(None, command);
    matches!(answer, Answer::Granted(_)).then_some(acquire)
}

fn release(server: &mut Server, acquire: &Acquire) {
    let target = Target::Lease(acquire.lease.hash());
    server.apply(
        None,
        Command::Release(Box::new(Release {
            caller: caller(),
            name: None,
            target,
            names: vec![],
            request: None,
            receipt: None,
        })),
    );
}

fn run_with_delay(server: &mut Server) -> bool {
    start_with_delay(server).inspect(|acquire| release(server, acquire)).is_some()
}

fn lock(server: &mut Server) -> bool {
    let acquire = Box::new(server.acquire());
    matches!(server.apply(None, Command::Acquire(acquire)), Answer::Granted(_))
}

#[test]
fn time_without_a_server_counts() {
    for (mut server, job) in daily_jobs() {
        assert!(server.run(&job).started);
        server.date += 21 * HOUR;
        assert_eq!(server.run(&job).reason, Some(SkipName::Done));
        server.date += 3 * HOUR - MINUTE;
        server.restart();
        assert!(server.run(&job).started);
    }
}

#[test]
fn repeated_request_gives_one_rerun_that_does_not_move_the_next_run() {
    for (mut server, job) in daily_jobs() {
        server.run(&job);
        server.pass(9 * HOUR);
        let action = JobAction::Rerun(server.view().runs[0].token, operator());
        let delay = EndDelay {
            caller: caller(),
            scope: NameScope::All,
            name: name(),
            reason: operator().reason,
        };
        for command in [
            Command::Job(Box::new(JobCommand { name: name(), action })),
            Command::EndDelay(Box::new(delay)),
        ] {
            for expected in [Some(RunKindName::Rerun), None] {
                server.apply(None, command.clone());
                assert_eq!(server.run(&job).kind, expected);
            }
        }
        server.apply(None, break_any());
        server.apply(None, break_any());
        assert_eq!(
            [server.run(&job).kind, server.run(&job).kind],
            [Some(RunKindName::Rerun), None]
        );
        server.pass(15 * HOUR);
        assert_eq!(server.run(&job).kind, Some(RunKindName::Scheduled));
    }
}

#[test]
fn run_without_a_report_is_never_finished() {
    for (mut server, job) in daily_jobs() {
        let client = server.start(&job);
        server.disconnect(&client);
        assert_eq!(server.machine.lock(&name()).history[0].run(), Some(RunEnd::Stopped));
        server.pass(DAY);
        let client = server.start(&job);
        server.apply(None, break_any());
        assert!(!server.finish(&client, FINISHED));
        let view = server.view();
        assert_eq!(
            [view.runs[0].outcome, view.runs[1].outcome],
            [JobOutcome::Stopped, JobOutcome::Lost]
        );
        assert_eq!((view.state, view.last_success), (JobStateName::Failed, None));
    }
}

#[test]
fn run_that_has_not_begun_does_not_count_in_any_order() {
    for (mut server, job) in daily_jobs() {
        for mut client in [server.start(&job), server.connect(&job)] {
            assert!(server.finish(&client, None) && server.finish(&client, None));
            assert!(server.send(&mut client).is_err());
        }
        assert_eq!((server.view().runs.len(), server.machine.lock(&name()).last_run), (0, None));
        assert_eq!(server.run(&job).kind, Some(RunKindName::Scheduled));
    }
}

#[test]
fn one_other_machine_waits_for_a_bounded_retry() {
    for (mut server, mut job) in daily_jobs() {
        job.retries = Some(1);
        let [first, mut second, third] = ["a", "b", "c"].map(|host| {
            job.host = Note::new(host).ok();
            server.start(&job)
        });
        assert!(second.response.retry_after.is_some() && third.response.retry_after.is_none());
        server.finish(&first, FAILED);
        server.start_again(&mut second);
        assert_eq!(second.response.kind, Some(RunKindName::Retry));
        server.finish(&second, FAILED);
        assert!(!server.run(&job).started);
        assert_eq!(server.view().skipped, 2);
    }
}

#[test]
fn run_whose_session_is_closed_without_a_report_is_lost() {
    for (mut server, mut job) in daily_jobs() {
        job.owner = Owner::new("once-1").ok();
        let client = server.start(&job);
        server.disconnect(&client);
        assert_eq!(server.view().runs[0].outcome, JobOutcome::Lost);
    }
}

#[test]
fn release_by_request_id_keeps_the_next_run_away() {
    let [mut server, _] = servers();
    let RequestName::Client(request) = start_with_delay(&mut server).unwrap().request else {
        panic!("it has no id")
    };
    let cancel = Cancel {
        caller: caller(),
        names: vec![name()],
        session: None,
        request,
        attributes: Default::default(),
    };
    server.apply(None, Command::Cancel(Box::new(cancel)));
    assert!(start_with_delay(&mut server).is_none());
}

#[test]
fn name_that_one_run_with_a_delay_has_used_is_forgotten_and_never_overdue() {
    for (runs, state) in [(1, JobStateName::Ok), (2, JobStateName::Overdue)] {
        for mut server in servers() {
            for _ in 0..runs {
                let acquire = start_with_delay(&mut server).unwrap();
                release(&mut server, &acquire);
                server.pass(DAY);
                assert!(!server.change(None, JobAction::Forget));
            }
            server.pass(2 * HOUR);
            assert_eq!(server.view().state, state);
            server.change(None, JobAction::Forget);
            assert_eq!(server.machine.job(&name()).is_none(), runs == 1);
        }
    }
}

#[test]
fn job_that_has_had_a_start_is_not_forgotten() {
    for mut server in servers() {
        let acquire = start_with_delay(&mut server).unwrap();
        release(&mut server, &acquire);
        assert!(!server.run(&every(DAY)).started);
        server.pass(2 * DAY);
        assert!(!server.change(None, JobAction::Forget));
    }
}

#[test]
fn job_is_failed_until_a_run_succeeds_and_a_skip_says_so() {
    for (mut server, job) in daily_jobs() {
        let client = server.start(&job);
        server.finish(&client, FAILED);
        let skipped = server.run(&job);
        assert_eq!(skipped.failed, Some(true));
        for text in [skipped.message, skipped.warning] {
            assert!(text.unwrap().contains("failed with exit status 3"));
        }
        server.pass(DAY);
        let client = server.start(&job);
        assert_eq!(server.view().state, JobStateName::Failed);
        server.finish(&client, FINISHED);
        assert_eq!((server.view().state, server.run(&job).failed), (JobStateName::Ok, None));
    }
}

#[test]
fn job_is_overdue_after_the_lateness_that_it_allows() {
    for (mut server, mut job) in daily_jobs() {
        job.overdue_after = seconds(12 * HOUR);
        server.run(&job);
        server.pass(36 * HOUR - 1);
        server.restart();
        assert_eq!(server.view().state, JobStateName::Ok);
        server.pass(1);
        assert_eq!(server.view().state, JobStateName::Overdue);
    }
}

/// A server that has replayed a daily run with this note at a format without jobs, and then the raise of the format.
fn upgraded_after_a_run(storage: Storage, note: Note) -> Server {
    let mut server = Server::new(storage, FormatVersion::END_DELAY);
    let acquire = Acquire {
        owner: Owner::new("once-1").ok(),
        at_least: Duration::from_millis(DAY / 10 * 9),
        note: Some(note),
        ..server.acquire()
    };
    server.apply(None, Command::Acquire(Box::new(acquire.clone())));
    release(&mut server, &acquire);
    assert!(server.machine.job(&name()).is_none());
    server.machine.raise_format(FormatVersion::LATEST);
    server
}

fn upgraded_after_a_failure(storage: Storage) -> Server {
    upgraded_after_a_run(storage, Note::cleaned("report").failed(Some(3)))
}

#[test]
fn failure_from_before_an_upgrade_stays_after_a_skipped_start() {
    for storage in [Storage::Log, Storage::Record] {
        let mut server = upgraded_after_a_failure(storage);
        assert_eq!(server.run(&every(DAY)).failed, Some(true));
        let view = server.view();
        assert_eq!((view.state, view.runs[0].exit_status), (JobStateName::Failed, Some(3)));
    }
}

#[test]
fn job_from_before_an_upgrade_is_reported_without_a_start_until_it_is_removed() {
    for storage in [Storage::Log, Storage::Record] {
        let mut server = upgraded_after_a_failure(storage);
        assert!(server.change(None, JobAction::Adopt));
        assert_eq!(
            (server.view().state, server.view().every),
            (JobStateName::Failed, seconds(DAY))
        );
        server.pass(26 * HOUR);
        assert_eq!(server.view().state, JobStateName::Overdue);
        assert!(server.change(None, JobAction::Remove(operator())));
        assert!(!server.change(None, JobAction::Adopt));
    }
}

#[test]
fn one_start_with_an_old_schedule_costs_no_later_run() {
    for old in [cron("@monthly"), every(30 * DAY)] {
        for (mut server, job) in daily_jobs() {
            server.pass(30 * DAY);
            server.run(&job);
            server.pass(DAY);
            // An interval counts from the last run of any schedule.
            let has_run = server.run(&old).started;
            assert_eq!(has_run, old.every.is_none());
            let same_day = server.run(&job);
            assert_eq!(same_day.started, !has_run);
            assert_eq!(same_day.warning.unwrap().contains("This start is skipped"), has_run);
            for day in 0..5 {
                server.pass(DAY);
                assert!(server.run(&job).started, "day {day} of {job:?} after {old:?}");
            }
        }
    }
}

#[test]
fn run_of_another_schedule_a_minute_earlier_does_not_count() {
    for mut server in servers() {
        server.pass(59 * MINUTE);
        assert!(server.run(&cron("59 0 * * *")).started);
        server.pass(MINUTE);
        assert_eq!([(); 2].map(|()| server.run(&cron("0 1 * * *")).started), [true, false]);
    }
}

#[test]
fn zone_of_the_host_causes_a_warning_only_if_it_gives_other_times() {
    for (expression, offsets, warns) in [
        ("0 3 * * *", [0, 0], false),
        ("0 3 * * *", [0, 3_600], true),
        ("*/15 * * * *", [19_800; 2], false),
        ("0 * * * *", [19_800; 2], true),
        ("0 */2 * * *", [7_200; 2], false),
        ("* * * * MON-FRI", [-18_000; 2], true),
        ("* * * 1-11 *", [3_600; 2], true),
    ] {
        let ([mut server, _], mut job) = (servers(), cron(expression));
        job.utc_offsets = Some(offsets);
        assert_eq!(server.run(&job).warning.is_some(), warns, "{expression} at {offsets:?}");
        job.time_zone = Some("UTC".into());
        assert_eq!(server.run(&job).warning, None);
    }
}

#[test]
fn start_without_a_zone_takes_that_of_the_job() {
    for mut server in servers() {
        let mut first = cron("0 9 * * *");
        first.time_zone = Some("America/New_York".into());
        server.pass(14 * HOUR);
        assert!(server.run(&first).started);
        // 09:00 in UTC, and then in New York.
        for (hours, is_due) in [(19, false), (5, true)] {
            server.pass(hours * HOUR);
            let response = server.run(&cron("0 9 * * *"));
            assert_eq!((response.started, response.warning), (is_due, None));
        }
        server.run(&cron("0 10 * * *"));
        assert_eq!(server.view().time_zone, first.time_zone);
        let mut other = scheduler("0 11 * * *", "a");
        other.host_time_zone = Some("Asia/Tokyo".into());
        assert_eq!(Some(server.poll(&mut other).response.time_zone), first.time_zone);
    }
}

#[test]
fn zone_of_the_host_is_compared_with_that_of_the_job() {
    let (winter, summer) = (3_600, 7_200);
    // In Berlin, summer lasts from day 86 to day 303.
    for (day, offsets, warns) in [
        (0, [winter, summer], false),
        (100, [summer, summer], false),
        (120, [summer, winter], false),
        (0, [winter, winter], true),
        (0, [0, 0], true),
    ] {
        let ([mut server, _], mut job) = (servers(), cron("0 3 * * *"));
        server.pass(day * DAY);
        job.time_zone = Some("Europe/Berlin".into());
        server.run(&job);
        (job.time_zone, job.utc_offsets) = (None, Some(offsets));
        let warning = server.run(&job).warning.unwrap_or_default();
        assert_eq!(warning.contains("in Europe/Berlin"), warns, "{offsets:?} on day {day}");
    }
}

#[test]
fn job_and_its_lock_stay_and_are_reported_until_the_job_is_removed() {
    for (mut server, job) in daily_jobs() {
        let client = server.start(&job);
        assert_eq!(server.view().state, JobStateName::Running);
        server.pass(DAY);
        assert_eq!(server.view().state, JobStateName::Hung);
        assert!(!server.change(None, JobAction::Remove(operator())));
        server.finish(&client, FINISHED);
        for (days, missed) in [(36, 36), (200, 236)] {
            server.pass(days * DAY);
            server.apply(None, Command::Tick);
            assert_eq!(
                (server.view().state, server.view().missed),
                (JobStateName::Overdue, missed)
            );
        }
        assert!(server.machine.lock(&name()).last_run.is_some());
        assert!(server.change(None, JobAction::Remove(operator())));
        server.pass(DAY);
        server.apply(None, Command::Tick);
        assert!(server.storage == Storage::Record || server.machine.stats().idle == 0);
    }
}

#[test]
fn changed_schedule_warns_once_and_loses_no_night() {
    for mut server in servers() {
        server.pass(3 * HOUR);
        server.run(&cron("0 3 * * *"));
        server.pass(23 * HOUR);
        let changed = server.run(&cron("0 2 * * *"));
        assert!(changed.started && changed.warning.unwrap().contains("'0 3 * * *' (UTC)"));
        assert_eq!(
            (server.run(&cron("0  2 * * *\n")).warning, server.view().conflict),
            (None, None)
        );
        assert_eq!(server.view().runs[0].missed_before, 0);
    }
}

#[test]
fn new_interval_counts_from_the_last_run() {
    for old in [cron("@daily"), every(DAY)] {
        for mut server in servers() {
            let mut waiting = WaitForJobRequest::default();
            waiting.every = seconds(HOUR);
            server.run(&old);
            server.pass(10 * MINUTE);
            let early = server.run(&every(HOUR));
            assert_eq!((early.started, early.due_in), (false, seconds(44 * MINUTE)));
            assert_eq!(server.view().due_at.0, WallTime(NEW_YEAR + HOUR));
            assert_eq!(server.poll(&mut waiting).due_at, WallTime(NEW_YEAR + HOUR));
            server.pass(90 * MINUTE);
            assert_eq!(server.view().state, JobStateName::Overdue);
            for hour in 0..30 {
                let due = server.run(&every(HOUR));
                assert_eq!((due.started, due.warning), (true, None), "{hour}");
                server.pass(50 * MINUTE);
                assert!(!server.run(&every(HOUR)).started, "{hour}");
                assert_eq!((server.view().state, server.view().conflict), (JobStateName::Ok, None));
                server.pass(10 * MINUTE);
            }
        }
    }
}

#[test]
fn shorter_interval_has_missed_no_run_before_its_declaration() {
    for is_scheduler in [false, true] {
        for mut server in servers() {
            server.run(&every(DAY));
            server.pass(10 * HOUR);
            if is_scheduler {
                let mut waiting = WaitForJobRequest::default();
                waiting.every = seconds(HOUR);
                server.poll(&mut waiting);
            }
            assert!(server.run(&every(HOUR)).started);
            assert_eq!(server.view().runs[0].missed_before, 0);
        }
    }
}

#[test]
fn scheduler_of_format_10_waits_for_the_end_of_the_old_period() {
    let mut server = Server::new(Storage::Record, FormatVersion::OLDEST_WRITTEN);
    let mut waiting = WaitForJobRequest::default();
    waiting.every = seconds(HOUR);
    server.run(&every(DAY));
    server.pass(2 * HOUR);
    assert!(server.run(&every(HOUR)).warning.unwrap().contains("longer interval"));
    assert_eq!(server.poll(&mut waiting).due_at, WallTime(NEW_YEAR + DAY / 10 * 9));
}

#[test]
fn machines_that_disagree_about_an_interval_run_no_more_than_both_schedules() {
    for (old, old_runs) in [(cron("0 */6 * * *"), 8), (every(6 * HOUR), 9)] {
        for mut server in servers() {
            let mut runs = 0;
            for _ in 0..48 * 6 {
                for request in [&old, &every(HOUR), &every(HOUR)] {
                    runs += usize::from(server.run(request).started);
                }
                server.pass(10 * MINUTE);
            }
            assert!((48..=48 + old_runs).contains(&runs), "{runs}");
            assert!(server.view().conflict.is_some());
        }
    }
}

#[test]
fn machines_that_disagree_are_warned_and_run_at_the_times_of_both() {
    for mut server in servers() {
        for day in 0..4 {
            let first = server.run(&cron("0 0 * * *"));
            server.pass(HOUR);
            let second = server.run(&cron("0 1 * * *"));
            let is_reported = first.warning.is_some()
                && second.warning.is_some()
                && server.view().conflict.is_some();
            assert!(day == 0 || is_reported && first.started && second.started, "day {day}");
            server.pass(23 * HOUR);
        }
        server.pass(2 * HOUR);
        assert_eq!(server.view().conflict, None);
    }
}

#[test]
fn corrected_clock_costs_no_later_run() {
    for days in [-400, -3, 2, 3, 400] {
        for (mut server, job) in daily_jobs() {
            server.run(&job);
            server.date = NEW_YEAR.strict_add_signed(days * DAY as i64);
            server.run(&job);
            server.date = NEW_YEAR;
            assert_eq!(server.view().state, JobStateName::Overdue);
            for day in 1..6 {
                server.pass(DAY);
                assert!(server.run(&job).started && !server.run(&job).started, "{days} {day}");
            }
        }
    }
}

#[test]
fn rerun_after_a_corrected_clock_does_not_hide_the_next_missed_run() {
    for mut server in servers() {
        let mut job = cron("@daily");
        server.run(&job);
        server.date -= 30 * DAY;
        server.run(&job);
        (server.date, job.rerun) = (NEW_YEAR + 20 * HOUR, Some(true));
        server.run(&job);
        server.pass(6 * HOUR);
        assert_eq!((server.view().state, server.view().missed), (JobStateName::Overdue, 0));
    }
}

#[test]
fn clock_that_was_set_back_skips_nothing_in_silence() {
    for (mut server, job) in daily_jobs() {
        server.run(&job);
        server.pass(DAY);
        server.date -= 3 * HOUR;
        let response = server.run(&job);
        assert_eq!(response.started, job.every.is_some());
        assert!(response.warning.unwrap().contains("clock"));
    }
}

#[test]
fn server_with_a_slow_clock_repeats_no_period() {
    for mut server in servers() {
        for second in 0..20 {
            server.date = NEW_YEAR + second * 1000;
            assert!(server.run(&cron("* * * * * *")).started);
            server.date -= 7000;
            assert!(!server.run(&cron("* * * * * *")).started);
        }
    }
}

#[test]
fn earlier_and_present_clients_exclude_each_other() {
    for (mut server, job) in daily_jobs() {
        assert!(server.run(&job).started && !run_with_delay(&mut server));
        for _ in 0..2 {
            server.date += DAY;
            assert!(run_with_delay(&mut server) && !lock(&mut server));
            let skipped = server.run(&job);
            assert_eq!((skipped.reason, skipped.warning), (Some(SkipName::Done), None));
        }
        server.pass(9 * HOUR);
        server.apply(None, break_any());
        assert!(run_with_delay(&mut server));
        server.pass(15 * HOUR);
        assert!(server.run(&job).started);
        assert_eq!(
            server.view().runs.iter().filter(|run| run.outcome == JobOutcome::Finished).count(),
            5
        );
    }
}

#[test]
fn delay_from_before_the_format_rose_counts_by_date() {
    for (server, job) in daily_jobs() {
        let mut server = upgraded_after_a_run(server.storage, Note::cleaned("report"));
        server.date += HOUR;
        assert_eq!(server.run(&job).reason, Some(SkipName::Done));
        server.date += 23 * HOUR;
        assert!(server.run(&job).started);
    }
}

#[test]
fn limit_refuses_only_new_jobs() {
    let [mut server, _] = servers();
    server.machine.set_other_jobs(limits::JOBS_MAX);
    let mut client = server.connect(&every(0));
    let limit = Refusal::Limit(DeniedBy { limit: "jobs", max: 200_000 });
    assert_eq!(server.send(&mut client), Err(Answer::Refused(Box::new(limit))));
    server.machine.set_other_jobs(limits::JOBS_MAX - 1);
    assert!(server.run(&every(0)).started && server.run(&every(0)).started);
}

#[test]
fn record_stays_small() {
    let ([_, mut server], mut job) = (servers(), cron("@daily"));
    job.host = Note::new("h".repeat(1000)).ok();
    for _ in 0..40 {
        server.run(&job);
        server.pass(DAY);
    }
    assert_eq!(server.view().runs.len(), limits::JOB_RUNS_MAX);
    assert!(server.machine.close().len() < 4096);
}
