//! Formats the comparison as Markdown.

use std::fmt;

use super::{Comparison, Figures};
use crate::cycles::Cycles;
use crate::goal::{Goal, goals_table, grouped};
use crate::idle_programs::PROGRAMS;

/// The goals of the project.
const ETCD_TIMES: f64 = 8.0;
const REDIS_TIMES: f64 = 1.0;
const PROGRAM_REDIS_TIMES: f64 = 2.0;
const ONE_CLIENT_REDIS_TIMES: f64 = 0.9;
const ONE_CLIENT_TIMES_MAX: f64 = 1.3;
const IDLE_SHARE_MAX: f64 = 0.1;
const HAND_OVER_SHARE_MAX: f64 = 1.0 / 3.0;
const HELD_BYTES_MAX: f64 = 400.0;
const CROWD_RELEASE_MS_MAX: f64 = 10.0;
/// The number of clients in the goals.
const GOAL_CLIENTS: usize = 64;

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cycles_table(f)?;
        self.program_line(f)?;
        self.latency_table(f)?;
        goals_table(f, &self.goals())
    }
}

impl Comparison {
    fn cycles_table(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| clients | Tenure cycles/s | etcd | Redis, `appendfsync always` | Tenure : etcd | Tenure : Redis |"
        )?;
        writeln!(f, "| ---: | ---: | ---: | ---: | ---: | ---: |")?;
        for (own, etcd, redis) in self.rows() {
            let [own_s, etcd_s, redis_s] = [own, etcd, redis].map(|run| run.per_second);
            writeln!(
                f,
                "| {} | {} | {} | {} | {:.1} × | {:.2} × |",
                own.clients,
                grouped(own_s),
                grouped(etcd_s),
                grouped(redis_s),
                own_s / etcd_s,
                own_s / redis_s,
            )?;
        }
        writeln!(f)
    }

    fn program_line(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cycles { clients, per_second, latency, cpu_seconds_per_10000: cpu } = self.program;
        write!(f, "{clients} tasks of one program with the Rust library, on one connection: ")?;
        write!(f, "{} cycles/s", grouped(per_second))?;
        if let Some(redis) = per_second_of(&self.redis.cycles, clients) {
            write!(f, " ({:.2} × Redis with as many clients)", per_second / redis)?;
        }
        write!(f, ", p50 {:.2} ms", latency.p50_us / 1e3)?;
        let cpu = cpu.map_or("–".to_owned(), |cpu| format!("{cpu:.2}"));
        writeln!(f, ", {cpu} s of the server's processor time for 10,000.\n")
    }

    fn latency_table(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| clients | server | p50 ms | p99 ms | p99.9 ms | server CPU s per 10,000 cycles |"
        )?;
        writeln!(f, "| ---: | --- | ---: | ---: | ---: | ---: |")?;
        for (own, etcd, redis) in self.rows() {
            for (name, run) in [("Tenure", own), ("etcd", etcd), ("Redis", redis)] {
                let [p50, p99, p999] =
                    [run.latency.p50_us, run.latency.p99_us, run.latency.p999_us]
                        .map(|us| us / 1e3);
                let cpu =
                    run.cpu_seconds_per_10000.map_or("–".to_owned(), |cpu| format!("{cpu:.2}"));
                writeln!(
                    f,
                    "| {} | {name} | {p50:.2} | {p99:.2} | {p999:.2} | {cpu} |",
                    run.clients
                )?;
            }
        }
        writeln!(f)
    }

    fn rows(&self) -> impl Iterator<Item = (&Cycles, &Cycles, &Cycles)> {
        let own = self.tenure.cycles.iter();
        own.zip(&self.etcd.cycles)
            .zip(&self.redis.cycles)
            .map(|((own, etcd), redis)| (own, etcd, redis))
    }

    /// All goals for which this run has figures.
    fn goals(&self) -> Vec<Goal> {
        let own = |clients| per_second_of(&self.tenure.cycles, clients);
        let redis = |clients| per_second_of(&self.redis.cycles, clients);
        let ratio =
            |peer: &Figures| Some(own(GOAL_CLIENTS)? / per_second_of(&peer.cycles, GOAL_CLIENTS)?);
        let own_hand_over = self.tenure.hand_over.latency.p50_us;
        let share = self.etcd.hand_over.map(|etcd| own_hand_over / etcd.latency.p50_us);
        let held = self.tenure.held.map(|held| held.bytes_per_lock);
        let crowd = self.tenure.waiting.map(|waiting| waiting.release.p99_us / 1e3);
        [
            ratio(&self.etcd)
                .map(|times| Goal::at_least("cycles/s of 64 clients, × etcd", times, ETCD_TIMES)),
            ratio(&self.redis)
                .map(|times| Goal::at_least("cycles/s of 64 clients, × Redis", times, REDIS_TIMES)),
            own(1).zip(redis(1)).map(|(own, redis)| {
                Goal::at_least("cycles/s of 1 client, × Redis", own / redis, ONE_CLIENT_REDIS_TIMES)
            }),
            redis(self.program.clients).map(|redis| {
                let times = self.program.per_second / redis;
                Goal::at_least(
                    "cycles/s of 64 tasks on one connection, × Redis",
                    times,
                    PROGRAM_REDIS_TIMES,
                )
            }),
            self.tenure.one_client_ratio().map(|times| {
                Goal::at_most(
                    "a request of 1 client, × (fdatasync + round trip)",
                    times,
                    ONE_CLIENT_TIMES_MAX,
                )
            }),
            share.map(|share| {
                Goal::at_most("hand-over p50 with 32 waiters, × etcd", share, HAND_OVER_SHARE_MAX)
            }),
            held.map(|bytes| {
                Goal::at_most("bytes per held lock at 100,000 locks", bytes, HELD_BYTES_MAX)
            }),
            crowd.map(|ms| {
                Goal::at_most(
                    "release p99 while 10,000 wait for another lock, ms",
                    ms,
                    CROWD_RELEASE_MS_MAX,
                )
            }),
        ]
        .into_iter()
        .flatten()
        .chain([self.idle_goal()])
        .collect()
    }

    fn idle_goal(&self) -> Goal {
        let subject =
            format!("processors for {} programs with a session each", grouped(PROGRAMS.into()));
        Goal::at_most(subject, self.idle_share, IDLE_SHARE_MAX)
    }
}

fn per_second_of(cycles: &[Cycles], clients: usize) -> Option<f64> {
    cycles.iter().find(|run| run.clients == clients).map(|run| run.per_second)
}
