//! Nights of a job on real servers, whose clocks the test sets. The machines of the job have the true date, so theirs
//! are wrong by years.

use std::time::SystemTime;

use tenure_api::Timestamp;

use super::{job, once, runs};
use crate::examples::POSTGRES;
use crate::server::{Process, Server, eventually, run};

const NIGHTLY: [&str; 6] =
    ["--schedule", "15 2 * * *", "--time-zone", "Europe/Berlin", "--connect-timeout", "60s"];

#[test]
fn each_night_has_one_run_on_three_nodes() {
    Site::new(Server::start_cluster(3)).pass_all_nights();
}

#[test]
fn each_night_has_one_run_over_postgres() {
    Site::over_postgres().pass_all_nights();
}

#[test]
fn longer_interval_counts_from_the_last_run() {
    for server in [Server::start(), Server::start_over("memory:")] {
        let site = Site::new(vec![server]);
        let once = |every| {
            site.servers[0].stdout_of(&["once", "j", "--every", every, "--", "echo", "ran"])
        };
        assert_eq!([once("10m"), once("1d")], ["ran\n", ""]);
        site.set_date("03-27T02:15");
        assert_eq!(once("1d"), "");
        site.set_date("03-28T02:15");
        assert_eq!([once("1d"), once("1d")], ["ran\n", ""]);
    }
}

#[test]
fn longer_interval_does_not_cancel_a_retry() {
    let site = Site::new(vec![Server::start()]);
    let once = |every, command| {
        run(&mut site.servers[0].tenure([
            "once",
            "j",
            "--retries=3",
            "--every",
            every,
            "--",
            "sh",
            "-c",
            command,
        ]))
    };
    assert_eq!([once("10m", "false").code, once("1d", "false").code], [1, 1]);
    site.set_date("03-27T02:15");
    assert_eq!(once("1d", "echo ran").stdout, "ran\n");
}

#[test]
fn next_run_is_also_shown_in_the_zone_of_its_schedule() {
    let server = Server::start();
    server.stdout_of(&[
        "once",
        "j",
        "--schedule=15 2 * * *",
        "--time-zone=Asia/Tokyo",
        "--",
        "true",
    ]);
    let shown_in = |zone| run(server.tenure(["jobs", "show", "j"]).env("TZ", zone)).stdout;
    assert!(shown_in("UTC").contains("(02:15 in Asia/Tokyo)"), "{}", shown_in("UTC"));
    assert!(!shown_in("Asia/Tokyo").contains("in Asia/Tokyo"));
}

/// Servers, each with one machine that starts the job there.
pub(super) struct Site {
    pub(super) servers: Vec<Server>,
}

impl Site {
    pub(super) fn over_postgres() -> Self {
        let (login, database) = (POSTGRES.login(), POSTGRES.fresh_database().unwrap());
        let url = format!("postgres://{login}@127.0.0.1:{}/{database}", POSTGRES.port);
        Site::new(vec![Server::start_over(&url), Server::start_over(&url)])
    }

    pub(super) fn new(servers: Vec<Server>) -> Self {
        let mut site = Site { servers };
        site.set_date("03-27T01:15");
        site.restart_in_turn();
        site
    }

    fn pass_all_nights(mut self) {
        self.fail_during_an_outage_and_rerun();
        self.pass_the_change_in_spring();
        self.miss_nights();
        self.pass_the_change_in_autumn();
        let scheduled =
            runs(&self.servers[1]).into_iter().filter(|run| run.starts_with("scheduled"));
        assert_eq!(scheduled.count(), 10);
        self.count_an_outage_as_part_of_an_interval();
    }

    fn fail_during_an_outage_and_rerun(&mut self) {
        let mut failing =
            Process::start(&mut once(&self.servers[0], &NIGHTLY, "echo on; read line; exit 3"));
        assert_eq!(failing.line(), "on");
        self.with_outage(|_| failing.write("\n"));
        assert_eq!(failing.end().code, 3);
        self.set_date("03-27T08:00");
        for server in &self.servers {
            let skipped = run(&mut once(server, &NIGHTLY, "echo ran"));
            assert_eq!((skipped.code, skipped.stdout.as_str()), (1, ""), "{}", skipped.stderr);
        }
        self.servers[1].stdout_of(&["break", "report", "--any", "--reason", "run it again"]);
        self.expect_runs(&[("03-27T23:00", 1)]);
        run(&mut once(&self.servers[0], &[&NIGHTLY[..], &["--rerun"]].concat(), "true"));
        assert_eq!(
            runs(&self.servers[1]),
            ["scheduled failed", "rerun finished", "rerun finished"]
        );
        self.restart_in_turn();
        // A minute early, then hours late, then on time.
        self.expect_runs(&[
            ("03-28T01:14", 1),
            ("03-28T01:16", 0),
            ("03-29T19:00", 1),
            ("03-30T01:15", 1),
        ]);
    }

    /// At 01:00 UTC, the clocks in Berlin skip from 02:00 to 03:00.
    fn pass_the_change_in_spring(&self) {
        self.expect_runs(&[
            ("03-31T00:15", 0),
            ("03-31T01:00", 1),
            ("03-31T01:15", 0),
            ("04-01T00:15", 1),
        ]);
        // The servers' clocks are set back into the night before, and are corrected.
        self.expect_runs(&[("03-31T22:00", 0), ("04-01T00:30", 0)]);
    }

    fn miss_nights(&mut self) {
        self.with_outage(|site| site.set_date("04-04T09:00"));
        let overdue = job(&self.servers[0]);
        assert!(overdue["state"] == "overdue" && overdue["missed"] == 2, "{overdue}");
        assert_eq!(run(&mut self.servers[1].tenure(["jobs"])).code, 1);
        self.expect_runs(&[("04-04T09:05", 1)]);
        assert_eq!(job(&self.servers[0])["runs"][0]["missed_before"], 2);
    }

    /// 02:15 comes twice.
    fn pass_the_change_in_autumn(&self) {
        self.expect_runs(&[
            ("10-26T00:15", 1),
            ("10-27T00:15", 1),
            ("10-27T01:15", 0),
            ("10-28T00:15", 0),
            ("10-28T01:15", 1),
        ]);
    }

    fn count_an_outage_as_part_of_an_interval(&mut self) {
        let hourly = ["once", "hourly", "--every", "1h", "--", "echo", "ran"];
        assert_eq!(self.servers[0].stdout_of(&hourly), "ran\n");
        self.with_outage(|site| site.set_date("10-28T02:15"));
        assert_eq!(self.servers[1].stdout_of(&hourly), "ran\n");
    }

    /// At each date all machines start the job together, and this many of them must run it.
    fn expect_runs(&self, expected: &[(&str, usize)]) {
        for (date, count) in expected {
            self.set_date(date);
            let start = |server| Process::start(&mut once(server, &NIGHTLY, "echo ran"));
            let mut printed = String::new();
            for machine in Vec::from_iter(self.servers.iter().map(start)) {
                let done = machine.end();
                assert_eq!(done.code, 0, "{date}: {}", done.stderr);
                printed += &done.stdout;
            }
            assert_eq!(printed.lines().count(), *count, "{date}: {}", job(&self.servers[0]));
        }
    }

    /// `date` is in 2030, in UTC.
    pub(super) fn set_date(&self, date: &str) {
        let date = SystemTime::from(format!("2030-{date}:00Z").parse::<Timestamp>().unwrap());
        self.servers.iter().for_each(|server| server.set_date(date));
    }

    fn restart_in_turn(&mut self) {
        for server in &mut self.servers {
            server.kill_and_start_again();
            await_ready(server);
        }
    }

    pub(super) fn with_outage(&mut self, meanwhile: impl FnOnce(&Self)) {
        self.servers.iter_mut().for_each(Server::kill);
        meanwhile(self);
        Server::start_all(&mut self.servers);
        self.servers.iter().for_each(await_ready);
    }
}

fn await_ready(server: &Server) {
    eventually("it is ready", || {
        run(&mut server.tenure(["health", "--url", server.own_url()])).code == 0
    });
}
