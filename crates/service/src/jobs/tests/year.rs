//! A year of a job in Berlin, started by three machines with wrong clocks. The oracle has its own calendar, and sees
//! only responses and views.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tenure_api::{JobStateName, RunKindName};

use super::*;

/// The days of 2027 on which Berlin's clocks change, at 01:00 UTC.
pub(super) const SPRING: u64 = 86;
pub(super) const AUTUMN: u64 = 303;
/// Periods between two large steps of the server's clock.
const STEP_INTERVAL: usize = 9;

enum Event {
    Start(Box<StartJobRequest>),
    StartAgain(Box<Client>),
    End(Box<Client>),
    AllowRerun,
    /// No server for this long; then a restart.
    Outage(u64),
    /// The server's clock gets this error.
    Step(i64),
    /// The clock is wrong by this much for one start.
    WrongDate(i64),
    Inspect,
}

struct Year {
    server: Server,
    job: StartJobRequest,
    random: Random,
    /// By real time, then in order of insertion.
    events: BTreeMap<(u64, u64), Event>,
    event_count: u64,
    now: u64,
    down_until: u64,
    clients_wait: bool,
    /// The scheduled time of each period.
    times: Vec<u64>,
    reached: BTreeSet<usize>,
    ran: BTreeSet<usize>,
    is_running: bool,
    /// From a wrong date until the next scheduled run, views need not be exact.
    had_wrong_date: bool,
}

fn nightly_times() -> Vec<u64> {
    let time_of_day = |day| match day {
        SPRING => HOUR,
        _ if (SPRING..=AUTUMN).contains(&day) => 15 * MINUTE,
        _ => HOUR + 15 * MINUTE,
    };
    (0..372).map(|day| NEW_YEAR + day * DAY + time_of_day(day)).collect()
}

fn hourly_times(days: Range<u64>) -> Vec<u64> {
    (days.start * 24..days.end * 24).map(|hour| NEW_YEAR + hour * HOUR + 15 * MINUTE).collect()
}

fn in_berlin(expression: &str) -> StartJobRequest {
    let mut job = cron(expression);
    job.time_zone = Some("Europe/Berlin".into());
    job
}

impl Year {
    fn new(storage: Storage, seed: u64, job: StartJobRequest, times: Vec<u64>) -> Self {
        println!("seed {seed}, {storage:?}, {:?}", job.schedule);
        Year {
            server: Server::new(storage, FormatVersion::LATEST),
            job,
            random: Random(seed),
            events: BTreeMap::new(),
            event_count: 0,
            now: NEW_YEAR,
            down_until: 0,
            clients_wait: true,
            times,
            reached: BTreeSet::new(),
            ran: BTreeSet::new(),
            is_running: false,
            had_wrong_date: false,
        }
    }

    fn run(mut self) {
        (1..self.times.len() - 5).for_each(|period| self.plan(period));
        while let Some(((at, _), event)) = self.events.pop_first() {
            if at < self.down_until {
                if matches!(event, Event::StartAgain(_) | Event::End(_) | Event::Step(_)) {
                    self.add(self.down_until, event);
                }
                continue;
            }
            self.server.pass(at - self.now);
            self.now = at;
            self.handle(event);
        }
        let lost: Vec<_> = self.reached.difference(&self.ran).collect();
        assert!(lost.is_empty(), "oracle: periods with a start and no run: {lost:?}");
        assert!(self.ran.len() > self.times.len() / 2, "the faults leave too few runs");
    }

    fn add(&mut self, at: u64, event: Event) {
        self.event_count += 1;
        self.events.insert((at, self.event_count), event);
    }

    fn length(&self) -> u64 {
        self.times[1] - self.times[0]
    }

    /// The period of the server's date.
    fn period(&self) -> usize {
        self.times.partition_point(|time| time - 2 * MINUTE <= self.server.date) - 1
    }

    fn plan(&mut self, period: usize) {
        let (time, length) = (self.times[period], self.length());
        for (host, error) in [("exact", 1000), ("drifting", MINUTE), ("wrong", 5 * MINUTE)] {
            let (mut job, at) = (self.job.clone(), time - error + self.random.below(2 * error));
            // One machine has a client that polls.
            (job.host, job.hold) = (Note::new(host).ok(), HOLD.filter(|_| host != "drifting"));
            if self.random.below(4) > 0 {
                self.add(at, Event::Start(Box::new(job)));
            }
        }
        let (mut job, sometime) = (self.job.clone(), time + self.random.below(length));
        let (outage, error) =
            (self.random.below(3 * length), self.random.below(50_000) as i64 - 25_000);
        match self.random.below(12) {
            0 => self.add(time + length / 2, Event::Outage(outage)),
            1 => self.add(time, Event::Outage(outage % (6 * MINUTE))),
            2 => self.add(time - 2 * MINUTE, Event::Step(error)),
            3 | 4 => {
                self.add(sometime, Event::AllowRerun);
                self.add(sometime, Event::Start(Box::new(job)));
            }
            5 => {
                // Often still running when the next period begins.
                job.rerun = Some(true);
                self.add(time - 3 * MINUTE, Event::Start(Box::new(job)));
            }
            6 | 7 => {
                job.retries = Some(2);
                self.add(sometime, Event::Start(Box::new(job)));
            }
            _ => {}
        }
        if period.is_multiple_of(STEP_INTERVAL) {
            let errors =
                [-30 * DAY as i64, -(length as i64) / 2, 9 * DAY as i64, 4000 * DAY as i64];
            let error = errors[self.random.below(4) as usize];
            self.add(time + length / 3, Event::WrongDate(error));
        }
        self.add(time + length * 3 / 4, Event::Inspect);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Start(job) => {
                let client = self.server.start(&job);
                self.follow_response(Box::new(client));
            }
            Event::StartAgain(mut client) => {
                self.server.start_again(&mut client);
                self.follow_response(client);
            }
            Event::End(client) => {
                // The fourth case is a crash.
                if let Some(end) = [FINISHED, FINISHED, FAILED].get(self.random.below(4) as usize) {
                    assert!(self.server.finish(&client, *end));
                }
                self.server.disconnect(&client);
                self.is_running = false;
            }
            Event::AllowRerun | Event::WrongDate(_) if self.server.holder().is_some() => {}
            Event::AllowRerun => drop(self.server.apply(None, break_any())),
            Event::Outage(span) => {
                self.server.date += span;
                self.now += span;
                self.down_until = self.now;
                self.server.restart();
            }
            Event::Step(error) => self.server.date = self.now.strict_add_signed(error),
            Event::WrongDate(error) => self.start_with_wrong_date(error),
            Event::Inspect => self.inspect(),
        }
    }

    fn follow_response(&mut self, mut client: Box<Client>) {
        if client.request.rerun.is_none() {
            self.reached.insert(self.period());
        }
        if self.random.below(10) == 0 {
            let kind = client.response.kind;
            self.server.send(&mut client).unwrap();
            assert_eq!(client.response.kind, kind, "oracle: a repeated request has another result");
        }
        if client.response.kind == Some(RunKindName::Scheduled) {
            self.count_scheduled_run(&client.response);
        }
        if client.response.started {
            assert!(!std::mem::replace(&mut self.is_running, true), "oracle: two runs overlap");
            let ends = self.now + self.random.below(8 * MINUTE);
            self.add(ends, Event::End(client));
        } else if let Some(delay) = client.response.retry_after.filter(|_| self.clients_wait) {
            let delay = client.request.hold.unwrap_or(delay);
            self.add(self.now + delay.get().as_millis() as u64, Event::StartAgain(client));
        } else {
            self.server.disconnect(&client);
        }
    }

    fn count_scheduled_run(&mut self, response: &JobStart) {
        let (period, last) = (self.period(), self.ran.last().copied());
        assert!(self.ran.insert(period), "oracle: period {period} has two scheduled runs");
        assert!(
            response.scheduled_at.is_none_or(|at| at.0.0 == self.times[period]),
            "oracle: period {period} has another time"
        );
        let missed = last.map_or(0, |last| period - last - 1) as u64;
        assert_eq!(
            self.server.view().runs[0].missed_before,
            missed,
            "oracle: missed before period {period}"
        );
        self.had_wrong_date = false;
    }

    /// A run under a date in a distant period belongs to no period of the oracle, and must cost none its own.
    fn start_with_wrong_date(&mut self, error: i64) {
        let (date, period) = (self.server.date, self.period());
        if self.ran.contains(&period) && self.ran.contains(&(period - 1)) {
            self.server.date = date.strict_add_signed(error);
            let response = self.server.run(&self.job);
            let is_distant = error.unsigned_abs() > self.length();
            assert_eq!(
                response.started, is_distant,
                "oracle: a step of {error} in period {period}"
            );
            assert!(error > 0 || response.warning.is_some(), "oracle: no warning of a step back");
            (self.server.date, self.had_wrong_date) = (date, true);
        }
    }

    fn inspect(&self) {
        let Some(last) = self.ran.last().filter(|_| !self.is_running) else { return };
        let (view, period) = (self.server.view(), self.period());
        let is_overdue = view.state == JobStateName::Overdue;
        assert!(is_overdue || *last == period, "oracle: period {period} is not reported");
        if !self.had_wrong_date {
            let expected = (*last < period, period.saturating_sub(last + 1) as u64);
            assert_eq!((is_overdue, view.missed), expected, "oracle: the view in period {period}");
        }
    }
}

fn run_seeds(storage: Storage) {
    for seed in seeds(storage) {
        Year::new(storage, seed, in_berlin("15 2 * * *"), nightly_times()).run();
        for day in [SPRING, AUTUMN] {
            Year::new(storage, seed + day, in_berlin("15 * * * *"), hourly_times(day - 2..day + 2))
                .run();
        }
    }
}

#[test]
fn each_period_has_one_run_or_is_reported_on_a_log() {
    run_seeds(Storage::Log);
}

#[test]
fn each_period_has_one_run_or_is_reported_in_a_record() {
    run_seeds(Storage::Record);
}

#[test]
#[should_panic(expected = "oracle: ")]
fn oracle_rejects_a_delay_in_place_of_periods() {
    Year::new(Storage::Log, 0, every(DAY), nightly_times()).run();
}

#[test]
#[should_panic(expected = "oracle: ")]
fn oracle_rejects_a_calendar_without_daylight_saving_time() {
    Year::new(Storage::Log, 0, cron("15 1 * * *"), nightly_times()).run();
}

#[test]
#[should_panic(expected = "oracle: periods with a start and no run")]
fn oracle_rejects_starts_that_do_not_wait_for_a_rerun() {
    Year {
        clients_wait: false,
        ..Year::new(Storage::Log, 0, in_berlin("15 2 * * *"), nightly_times())
    }
    .run();
}
