//! Formats the figures as Markdown.

use std::fmt;

use super::fail_over::FailOver;
use super::{Findings, Memory};
use crate::cycles::Cycles;
use crate::goal::{Goal, goals_table, grouped};

/// The goals of the project.
const ETCD_TIMES: f64 = 5.0;
const HAND_OVER_SHARE_MAX: f64 = 1.0 / 3.0;
const MEMORY_TIMES_MAX: f64 = 1.3;
/// Two elections of two seconds, and one more second.
const FAIL_OVER_SECONDS_MAX: f64 = 5.0;
/// The number of clients in the first goal.
const GOAL_CLIENTS: usize = 64;

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Findings { setting, rounds, fdatasync_us, .. } = self;
        writeln!(
            f,
            "{setting} · median of {rounds} rounds · fdatasync alone {fdatasync_us:.0} µs\n"
        )?;
        self.cycles_table(f)?;
        self.hand_overs(f)?;
        if let Some(Memory { alone, together }) = self.memory {
            let [alone_bytes, bytes] = [alone, together].map(|held| held.bytes_per_lock);
            let locks = grouped(alone.locks as f64);
            writeln!(
                f,
                "{locks} locks held: {bytes:.0} bytes each at every node; {alone_bytes:.0} at a node alone.\n"
            )?;
        }
        if let Some(FailOver { kills, latency }) = self.fail_over {
            let [p50, p99, max] =
                [latency.p50_us, latency.p99_us, latency.max_us].map(|us| us / 1e6);
            writeln!(
                f,
                "{kills} times the leader was killed: the next lock {p50:.2} s later (p99 {p99:.2}, at most {max:.2}).\n"
            )?;
        }
        goals_table(f, &self.goals())
    }
}

impl Findings {
    fn cycles_table(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| clients | server | cycles/s | p50 ms | p99 ms | CPU s per 10,000 cycles, all three | Tenure : etcd |"
        )?;
        writeln!(f, "| ---: | --- | ---: | ---: | ---: | ---: | ---: |")?;
        for (own, etcd) in self.tenure.cycles.iter().zip(&self.etcd.cycles) {
            let times = format!("{:.1} ×", own.per_second / etcd.per_second);
            for (name, run, times) in [("Tenure", own, times.as_str()), ("etcd", etcd, "")] {
                let Cycles { clients, per_second, latency, cpu_seconds_per_10000 } = run;
                let [p50, p99] = [latency.p50_us, latency.p99_us].map(|us| us / 1e3);
                let cpu = cpu_seconds_per_10000.map_or("–".to_owned(), |cpu| format!("{cpu:.2}"));
                let per_second = grouped(*per_second);
                writeln!(
                    f,
                    "| {clients} | {name} | {per_second} | {p50:.2} | {p99:.2} | {cpu} | {times} |"
                )?;
            }
        }
        writeln!(f)
    }

    fn hand_overs(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, figures) in [("Tenure", &self.tenure), ("etcd", &self.etcd)] {
            let Some(run) = figures.hand_over else { continue };
            let [p50, p99] = [run.latency.p50_us, run.latency.p99_us].map(|us| us / 1e3);
            writeln!(
                f,
                "{name}, hand-over with {} waiters: p50 {p50:.2} ms, p99 {p99:.2} ms.\n",
                run.waiters
            )?;
        }
        Ok(())
    }

    /// All goals for which this run has figures.
    fn goals(&self) -> Vec<Goal> {
        let at_goal = |cycles: &[Cycles]| {
            cycles.iter().find(|run| run.clients == GOAL_CLIENTS).map(|run| run.per_second)
        };
        let cycles = at_goal(&self.tenure.cycles).zip(at_goal(&self.etcd.cycles));
        let hand_overs = self.tenure.hand_over.zip(self.etcd.hand_over);
        [
            cycles.map(|(own, etcd)| {
                Goal::at_least("cycles/s of 64 clients, × etcd", own / etcd, ETCD_TIMES)
            }),
            hand_overs.map(|(own, etcd)| {
                let share = own.latency.p50_us / etcd.latency.p50_us;
                Goal::at_most("hand-over p50 with 32 waiters, × etcd", share, HAND_OVER_SHARE_MAX)
            }),
            self.memory.map(|Memory { alone, together }| {
                let times = together.bytes_per_lock / alone.bytes_per_lock;
                Goal::at_most(
                    "bytes per held lock and node, × a node alone",
                    times,
                    MEMORY_TIMES_MAX,
                )
            }),
            self.fail_over.map(|FailOver { latency, .. }| {
                let seconds = latency.p99_us / 1e6;
                Goal::at_most(
                    "next lock after a lost leader, p99, s",
                    seconds,
                    FAIL_OVER_SECONDS_MAX,
                )
            }),
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}
