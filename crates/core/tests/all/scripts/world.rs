//! Runs the commands of a script, and keeps the labels that it gives to tickets and sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_core::*;

use super::rows::format_tables;
use super::words::{Read, Words};

pub(super) struct World {
    machine: Machine,
    pub(super) batches: Vec<Batch>,
    now: Time,
    /// Whether the machine is restored from a snapshot after every batch.
    restart: bool,
    random: u64,
    leases: BTreeMap<String, Lease>,
    tickets: BTreeMap<String, TicketId>,
    labels: BTreeMap<TicketId, String>,
    requests: BTreeMap<String, RequestId>,
    sessions: BTreeMap<String, SessionHandle>,
    session_labels: BTreeMap<SessionId, String>,
}

impl World {
    pub(super) fn new(restart: bool) -> Self {
        World {
            machine: Machine::new(),
            batches: Vec::new(),
            now: Time::ZERO,
            restart,
            random: 0,
            leases: BTreeMap::new(),
            tickets: BTreeMap::new(),
            labels: BTreeMap::new(),
            requests: BTreeMap::new(),
            sessions: BTreeMap::new(),
            session_labels: BTreeMap::new(),
        }
    }

    /// Runs one line. Commands separated by ` ; ` form one batch.
    pub(super) fn run(&mut self, line: &str) -> Read<Vec<String>> {
        let mut words = Words::of(line);
        match words.word("a command")?.as_str() {
            "at" => {
                self.now = Time::ZERO + words.seconds("a time")?;
                words.end()?;
                Ok(self.apply(vec![(format!("at {}", line[3..].trim()), Command::Tick)]))
            }
            "show" => self.show(words),
            "repeat" => self.repeat(words, line),
            _ => {
                let commands: Read<Vec<_>> =
                    line.split(" ; ").map(|part| self.command(part)).collect();
                Ok(self.apply(commands?))
            }
        }
    }

    /// `repeat N LINE` runs a line N times, with `%` replaced by the number, and returns the last answers.
    fn repeat(&mut self, mut words: Words, line: &str) -> Read<Vec<String>> {
        let times = words.number("how often")?;
        let (_, rest) = line.split_once(&times.to_string()).ok_or("a line is missing")?;
        let mut last = vec![];
        for number in 1..=times {
            last = self.run(rest.trim().replace('%', &number.to_string()).as_str())?;
        }
        Ok(last)
    }

    fn apply(&mut self, commands: Vec<(String, Command)>) -> Vec<String> {
        let (labels, commands): (Vec<String>, Vec<Command>) = commands.into_iter().unzip();
        let batch = Batch { now: self.now, wall: WallTime(0), commands };
        let applied = self.machine.apply(&batch);
        self.batches.push(batch);
        let mut lines = Vec::new();
        for (label, answer) in labels.iter().zip(&applied.answers) {
            self.note(label, answer);
            lines.push(format!("{label} {}", self.format_answer(answer)));
        }
        for change in &applied.changes {
            lines.push(format!("  ~ {}", self.format_change(change)));
        }
        for (ticket, settled) in &applied.settled {
            let label = self.label(*ticket);
            let output = match settled {
                Settled::Granted(granted) => {
                    self.note(&label, &Answer::Granted(granted.clone()));
                    self.format_granted(granted)
                }
                Settled::Refused(refusal) => self.format_refusal(refusal),
            };
            lines.push(format!("  {label} {output}"));
        }
        if self.restart {
            self.go_through_a_snapshot();
        }
        lines
    }

    fn go_through_a_snapshot(&mut self) {
        let bytes = self.machine.snapshot();
        let restored = Machine::restore(&bytes).expect("a machine reads its own snapshot");
        assert_eq!(restored.snapshot(), bytes, "a snapshot of a restored machine is the same");
        self.machine = restored;
    }

    /// Remembers the ids in an answer, so that later lines can refer to them.
    fn note(&mut self, label: &str, answer: &Answer) {
        match answer {
            Answer::Granted(granted) => {
                let label = label.trim_end_matches('^').to_owned();
                if let Some(lease) = granted.lease {
                    self.leases.insert(label.clone(), lease);
                }
                self.requests.insert(label.clone(), granted.request.clone());
                self.tickets.insert(label.clone(), granted.ticket);
                self.labels.entry(granted.ticket).or_insert(label);
            }
            Answer::Queued(queued) => {
                self.requests.insert(label.to_owned(), queued.request.clone());
                self.tickets.insert(label.to_owned(), queued.ticket);
                self.labels.entry(queued.ticket).or_insert_with(|| label.to_owned());
            }
            Answer::Opened(opened) => {
                self.sessions.insert(label.to_owned(), opened.session);
                self.session_labels.entry(opened.session.id).or_insert_with(|| label.to_owned());
            }
            _ => {}
        }
    }

    pub(super) fn random_bits(&mut self) -> [u8; 32] {
        self.random += 1;
        let mut random = [0; 32];
        random[..8].copy_from_slice(&self.random.to_le_bytes().map(|byte| byte % 62));
        random[8] = u8::try_from(self.random / 62 % 62).expect("below 62");
        random
    }

    /// A new lease, as a caller generates for each request. A label that already has a ticket keeps that
    /// ticket's lease.
    pub(super) fn draw_lease(&mut self, label: &str) -> Lease {
        let lease = Lease::from_random(self.random_bits());
        if !self.tickets.contains_key(label) {
            self.leases.insert(label.to_owned(), lease);
        }
        lease
    }

    pub(super) fn lease(&self, label: &str) -> Read<Lease> {
        self.leases.get(label).copied().ok_or_else(|| format!("{label} has no lease"))
    }

    pub(super) fn ticket(&self, label: &str) -> Read<TicketId> {
        self.tickets.get(label).copied().ok_or_else(|| format!("{label} has no ticket"))
    }

    pub(super) fn received_request_id(&self, label: &str) -> Read<RequestId> {
        self.requests.get(label).cloned().ok_or_else(|| format!("{label} has no request id"))
    }

    pub(super) fn session(&self, label: &str) -> Read<SessionHandle> {
        self.sessions.get(label).copied().ok_or_else(|| format!("{label} is no session"))
    }

    pub(super) fn label(&self, ticket: TicketId) -> String {
        self.labels.get(&ticket).cloned().unwrap_or_else(|| format!("ticket {}", ticket.0))
    }

    /// The name of an owner. For a generated owner, the script's label.
    pub(super) fn owner(&self, owner: &Owner) -> String {
        let made = owner.as_str().strip_prefix("o-").and_then(|number| number.parse().ok());
        if let Some(label) = made.and_then(|number| self.labels.get(&TicketId(number))) {
            return label.clone();
        }
        let session = owner.as_str().parse().ok().and_then(|id| self.session_labels.get(&id));
        session.cloned().unwrap_or_else(|| owner.to_string())
    }

    pub(super) fn session_label(&self, id: SessionId) -> String {
        self.session_labels.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }

    fn show(&mut self, mut words: Words) -> Read<Vec<String>> {
        let what = words.word("what to show")?;
        let lines = match what.as_str() {
            "lock" => {
                let name = LockName::new(words.word("a lock")?).map_err(|why| why.to_string())?;
                self.format_lock(&self.machine.lock(&name))
            }
            "history" => {
                let name = LockName::new(words.word("a lock")?).map_err(|why| why.to_string())?;
                self.format_history(&self.machine.lock(&name))
            }
            "session" => {
                let id = self.session(&words.word("a session")?)?.id;
                vec![self.format_session(self.machine.session(id).as_ref())]
            }
            "usage" => {
                let key = KeyName::new(words.word("a key")?).map_err(|why| why.to_string())?;
                let usage = self.machine.usage(&key);
                vec![format!(
                    "{key}: {} held, {} waiting, {} sessions",
                    usage.held, usage.waiting, usage.sessions
                )]
            }
            "rows" => self.show_rows(&self.machine, &mut words)?,
            "tables" => format_tables(&self.machine.tables(None, 100)),
            "stats" => vec![format_stats(&self.machine.stats())],
            "deadline" => vec![match self.machine.next_deadline() {
                Some(at) => format!("next deadline at {}", seconds(at.since(Time::ZERO))),
                None => "no deadline".into(),
            }],
            "check" => {
                let name = LockName::new(words.word("a lock")?).map_err(|why| why.to_string())?;
                let token = Token::new(words.number("a token")?);
                let (current, latest) = self.machine.check(&name, token);
                let latest = latest.map_or("none".into(), |token| format!("#{token}"));
                vec![format!("{name} #{token} is current: {current}, latest {latest}")]
            }
            _ => return Err(format!("`{what}` cannot be shown")),
        };
        words.end()?;
        Ok(lines)
    }
}

fn format_stats(stats: &Stats) -> String {
    format!(
        "locks: {} held, {} waited, {} idle; {} waiters, {} sessions, {} grants; oldest wait {}, oldest hold {}",
        stats.held,
        stats.waited,
        stats.idle,
        stats.waiters,
        stats.sessions,
        stats.grants,
        seconds(stats.oldest_wait),
        seconds(stats.oldest_hold)
    )
}

/// Formats a duration such as `1.5s`.
pub(super) fn seconds(span: Duration) -> String {
    format!("{}s", span.as_secs_f64())
}
