//! Thirty jobs share three members while holders, waiters and a server are killed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::pages::postgres;
use crate::server::{Process, Server, wait_until};

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const JOBS: usize = 30;
/// Killed jobs can block all members until their sessions expire.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Works until its input ends. The kernel's lock on a file reveals a second job on the member.
const WORK: &str = r#"exec 9> "$TENURE_LOCK.busy"
    flock --nonblock 9 && echo "$TENURE_LOCK $TENURE_TOKEN" || echo collision
    exec cat"#;

#[derive(Default)]
struct Jobs {
    /// In the order of their arrival.
    waiting: Vec<Process>,
    running: Vec<Process>,
    tokens: BTreeMap<String, u64>,
}

impl Jobs {
    fn start(servers: &[Server]) -> Self {
        let mut jobs = Jobs::default();
        for (number, server) in (1..=JOBS).zip(servers.iter().cycle()) {
            let mut job = server.tenure(["lock", "--ttl", "20s", "--any"]);
            job.args(MEMBERS).args(["--", "sh", "-c", WORK]).current_dir(servers[0].home.path());
            jobs.waiting.push(Process::start(&mut job));
            jobs.await_full_use();
            let waiters = number.saturating_sub(MEMBERS.len());
            MEMBERS.iter().for_each(|name| server.await_waiters(name, waiters));
        }
        jobs
    }

    /// Waits until no member is idle or no job waits. Returns the positions of the jobs that have started.
    fn await_full_use(&mut self) -> Vec<usize> {
        let mut positions = Vec::new();
        let is_in_time = wait_until(Instant::now() + START_TIMEOUT, || {
            positions.extend(self.note_start());
            self.running.len() == MEMBERS.len() || self.waiting.is_empty()
        });
        assert!(is_in_time, "a member is idle while {} jobs wait", self.waiting.len());
        positions
    }

    fn note_start(&mut self) -> Option<usize> {
        if let Some(position) = self.waiting.iter_mut().position(Process::has_ended) {
            panic!("a waiter has ended: {}", self.waiting.remove(position).end().stderr);
        }
        let mut waiting = self.waiting.iter_mut().enumerate();
        let (position, line) = waiting.find_map(|(at, job)| Some((at, job.try_line()?)))?;
        let (member, token) = line.split_once(' ').expect("a member has one job");
        let token = token.parse().unwrap();
        assert!(self.tokens.insert(member.to_owned(), token) < Some(token), "{line}");
        self.running.push(self.waiting.remove(position));
        Some(position)
    }

    fn finish(&mut self, count: usize) {
        self.running[..count].iter_mut().for_each(Process::close_input);
        for done in self.running.drain(..count).map(Process::end) {
            assert_eq!(done.code, 0, "{}", done.stderr);
        }
    }
}

fn share_members(mut servers: Vec<Server>, failing: usize) {
    let mut jobs = Jobs::start(&servers);
    for _ in 0..6 {
        jobs.finish(1);
        assert_eq!(jobs.await_full_use(), [0], "the first waiter is next");
    }
    // Their input stays open, so the work does not end by itself.
    let mut killed = Vec::from([15, 7, 1, 0].map(|position| jobs.waiting.remove(position)));
    killed.extend(jobs.running.drain(..2));
    killed.iter().for_each(|job| job.signal(Signal::KILL));
    jobs.finish(1);
    servers[failing].kill();
    while !jobs.waiting.is_empty() {
        jobs.await_full_use();
        jobs.finish(jobs.running.len());
    }
    for name in MEMBERS {
        servers[0].await_waiters(name, 0);
        servers[0].stdout_of(&["lock", "-n", name, "--", "true"]);
    }
}

#[test]
fn surviving_jobs_run_alone_on_three_nodes() {
    let nodes = Server::start_cluster(3);
    let leader = nodes[0].json(&["cluster", "status"])["leader"].as_u64().unwrap();
    share_members(nodes, leader as usize - 1);
}

#[test]
fn surviving_jobs_run_alone_on_two_servers_over_postgres() {
    let store = format!("postgres://{}", postgres());
    let [mut one, mut other] = [(); 2].map(|()| Server::start_over(&store));
    (one.url, other.url) =
        (format!("{},{}", one.url, other.url), format!("{},{}", other.url, one.url));
    share_members(vec![one, other], 1);
}
