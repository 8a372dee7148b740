//! A year of one job on machines in several zones, with one schedule or two, under cron or as schedulers. The oracle has
//! its own calendar. It demands that no due start is dropped in silence, and that no failure is hidden.

use std::collections::BTreeSet;

use tenure_api::{JobStateName, RunKindName};

use super::year::{AUTUMN, SPRING};
use super::*;

const DAYS: u64 = 365;

#[derive(Clone, Copy)]
struct Zone {
    name: &'static str,
    /// Hours ahead of UTC in winter.
    offset: i64,
    /// The first day of 2027 with daylight saving time, and the first without.
    summer: (u64, u64),
}

const BERLIN: Zone = Zone { name: "Europe/Berlin", offset: 1, summer: (SPRING, AUTUMN) };
const NEW_YORK: Zone = Zone { name: "America/New_York", offset: -5, summer: (72, 310) };
const TOKYO: Zone = Zone { name: "Asia/Tokyo", offset: 9, summer: (0, 0) };

/// An expression, and its hours and weekdays for the oracle.
#[derive(Clone, Copy)]
struct Line(&'static str, &'static [u64], &'static [u64]);

const WEEKDAYS: Line = Line("0 10 * * 1-6", &[10], &[1, 2, 3, 4, 5, 6]);
const SUNDAYS: Line = Line("0 10 * * 0", &[10], &[0]);
const OFFICE_HOURS: Line = Line("0 9,13,17 * * 1-5", &[9, 13, 17], &[1, 2, 3, 4, 5]);

enum Starter {
    Cron(StartJobRequest),
    Scheduler(WaitForJobRequest),
}

struct Host {
    starter: Starter,
    /// When its user expects a run.
    times: BTreeSet<u64>,
    down_until: u64,
}

struct Fleet {
    server: Server,
    random: Random,
    /// The times of the scheduled runs, and when the last one began.
    ran: BTreeSet<u64>,
    last_run_at: u64,
    has_failed: bool,
}

impl Host {
    fn new(starter: Starter, Line(_, hours, weekdays): Line, zone: Zone) -> Self {
        let times = (0..DAYS).filter(|day| weekdays.contains(&((day + 5) % 7))).flat_map(|day| {
            let offset = zone.offset + i64::from((zone.summer.0..zone.summer.1).contains(&day));
            hours
                .iter()
                .map(move |hour| NEW_YEAR + day * DAY + hour.strict_add_signed(-offset) * HOUR)
        });
        Host { starter, times: times.collect(), down_until: 0 }
    }

    fn under_cron(line: Line, zone: Zone) -> Self {
        let mut request = cron(line.0);
        request.time_zone = Some(zone.name.into());
        Host::new(Starter::Cron(request), line, zone)
    }

    /// Its user has forgotten the zone.
    fn without_zone(line: Line, zone: Zone) -> Self {
        let mut request = cron(line.0);
        request.utc_offsets = Some([zone.offset as i32 * 3_600; 2]);
        Host::new(Starter::Cron(request), line, zone)
    }

    /// It gives no zone. The first host is in Berlin, so the job is.
    fn as_scheduler(line: Line, zone: Zone) -> Self {
        let mut request = scheduler(line.0, zone.name);
        (request.host_time_zone, request.retries) = (Some(zone.name.into()), Some(1));
        Host::new(Starter::Scheduler(request), line, BERLIN)
    }

    fn lacks_zone(&self) -> bool {
        matches!(&self.starter, Starter::Cron(request) if request.time_zone.is_none())
    }
}

impl Fleet {
    /// Goes through the year by hours. The first week has no outages.
    fn run(server: Server, seed: u64, mut hosts: Vec<Host>) {
        println!("seed {seed}, {:?}", server.storage);
        let mut fleet = Fleet {
            server,
            random: Random(seed),
            ran: BTreeSet::new(),
            last_run_at: 0,
            has_failed: false,
        };
        let times: BTreeSet<u64> = hosts.iter().flat_map(|host| host.times.clone()).collect();
        for hour in (NEW_YEAR..NEW_YEAR + DAYS * DAY).step_by(HOUR as usize) {
            let is_of_interest =
                hour == NEW_YEAR || times.contains(&hour) || fleet.random.below(24) == 0;
            if is_of_interest && fleet.server.date <= hour {
                fleet.server.pass(hour - fleet.server.date);
                fleet.start_all(&mut hosts, hour);
                if hour > NEW_YEAR + 7 * DAY {
                    fleet.cause_outage(&mut hosts);
                }
            }
        }
        assert!(fleet.ran.len() > 200, "the faults leave too few runs");
        assert!(
            hosts.iter().any(Host::lacks_zone) || fleet.ran.is_subset(&times),
            "oracle: a run at another time"
        );
    }

    fn cause_outage(&mut self, hosts: &mut [Host]) {
        let (span, fault) = (self.random.below(2 * DAY), self.random.below(40) as usize);
        if let Some(host) = hosts.get_mut(fault) {
            host.down_until = self.server.date + span;
            if let Starter::Scheduler(request) = &mut host.starter {
                request.after = None;
            }
        } else if fault == hosts.len() {
            self.server.date += span;
            self.server.restart();
        }
    }

    /// All hosts start before any run ends, sometimes while other clients use the lock.
    fn start_all(&mut self, hosts: &mut [Host], hour: u64) {
        let is_busy = self.random.below(4) == 0;
        let mut clients = Vec::from_iter(is_busy.then(|| self.server.join_queue()));
        let mut expected = Vec::new();
        for host in hosts.iter_mut().filter(|host| host.down_until <= hour) {
            let last_time = host.times.range(..=hour).next_back().copied();
            let (client, due) = match &mut host.starter {
                Starter::Cron(_) if last_time != Some(hour) => continue,
                Starter::Cron(request) => (Some(self.server.start(request)), last_time),
                Starter::Scheduler(request) => (self.server.start_if_due(request), last_time),
            };
            let warning = client.as_ref().and_then(|it| it.response.warning.as_ref());
            let is_warned = warning.is_some_and(|it| it.contains("set `time_zone`"));
            expected.extend(due.filter(|_| !(host.lacks_zone() && is_warned)));
            clients.extend(client);
        }
        clients.extend(is_busy.then(|| self.server.join_queue()));
        clients.into_iter().for_each(|client| self.take_turn(client));
        for due in expected {
            let day = (due - NEW_YEAR) / DAY;
            assert!(self.last_run_at >= due, "oracle: a due start of day {day} was dropped");
        }
        assert_eq!(self.server.holder(), None);
    }

    fn take_turn(&mut self, mut client: Client) {
        if client.response.retry_after.is_some() {
            self.server.start_again(&mut client);
        }
        if client.response.kind == Some(RunKindName::Scheduled) {
            let time = client.response.scheduled_at.unwrap().0.0;
            assert!(self.ran.insert(time), "oracle: two runs for one time");
            assert!(time <= self.server.date, "oracle: an early run");
            self.last_run_at = self.server.date;
        }
        if client.response.started {
            let is_failed = self.server.view().state == JobStateName::Failed;
            assert_eq!(is_failed, self.has_failed, "oracle: the state during a run");
            self.server.pass(self.random.below(8 * MINUTE));
            // The fourth case is a crash.
            let end = [FINISHED, FINISHED, FAILED].get(self.random.below(4) as usize);
            assert!(end.is_none_or(|end| self.server.finish(&client, *end)));
            self.has_failed = end != Some(&FINISHED);
        }
        self.server.disconnect(&client);
    }
}

fn run_seeds(hosts: impl Fn() -> Vec<Host>) {
    for storage in [Storage::Log, Storage::Record] {
        for seed in seeds(storage) {
            Fleet::run(Server::new(storage, FormatVersion::LATEST), seed, hosts());
        }
    }
}

fn two_schedules(host: fn(Line, Zone) -> Host) -> Vec<Host> {
    [WEEKDAYS, SUNDAYS, WEEKDAYS].map(|line| host(line, BERLIN)).into()
}

#[test]
fn two_schedules_under_one_name_both_run() {
    run_seeds(|| two_schedules(Host::under_cron));
}

#[test]
fn schedulers_with_two_schedules_under_one_name_both_run() {
    run_seeds(|| two_schedules(Host::as_scheduler));
}

#[test]
fn schedulers_in_three_zones_and_cron_run_each_time_once() {
    run_seeds(|| {
        let schedulers = [BERLIN, NEW_YORK, TOKYO].map(|zone| Host::as_scheduler(WEEKDAYS, zone));
        schedulers.into_iter().chain([Host::under_cron(WEEKDAYS, BERLIN)]).collect()
    });
}

#[test]
fn cron_in_three_zones_runs_or_warns() {
    run_seeds(|| {
        vec![
            Host::without_zone(OFFICE_HOURS, NEW_YORK),
            Host::under_cron(WEEKDAYS, BERLIN),
            Host::under_cron(WEEKDAYS, TOKYO),
        ]
    });
}

#[test]
#[should_panic(expected = "was dropped")]
fn oracle_rejects_a_client_that_does_not_tell_its_zone() {
    let host = Host::new(Starter::Cron(cron(OFFICE_HOURS.0)), OFFICE_HOURS, NEW_YORK);
    Fleet::run(Server::new(Storage::Log, FormatVersion::LATEST), 0, vec![host]);
}
