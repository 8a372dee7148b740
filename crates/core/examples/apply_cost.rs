//! Measures the machine alone: acquire and release cycles per second, and memory for each held lock.
//!
//! `MIMALLOC_PURGE_DELAY=0 cargo run --release -p tenure-core --example apply_cost`. Without this variable,
//! freed memory is still counted.

use std::time::Duration;

use tenure_core::*;

/// The allocator of the server, which affects the memory for each lock.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of held locks.
const HELD: u64 = 100_000;
/// Number of timed cycles.
const CYCLES: u64 = 300_000;

fn main() {
    // Measure memory first and keep everything: freed memory would be reused and not counted.
    let (mut machine, bytes) = holding_many(false);
    println!("without a session: {bytes} bytes for each of {HELD} held locks");
    let (in_session, bytes) = holding_many(true);
    println!("in a session:      {bytes} bytes for each of {HELD} held locks");
    println!("in a snapshot:     {} bytes for each", machine.snapshot().len() as u64 / HELD);
    println!("held locks  cycles per CPU second  µs per command");
    for (held, machine) in [(1, &mut Machine::new()), (HELD, &mut machine)] {
        hold(machine, 1, None);
        let micros = cycles(machine).as_secs_f64() * 1e6 / CYCLES as f64;
        println!("{held:>10}  {:>21.0}  {:>14.2}", 1e6 / micros, micros / 2.0);
    }
    assert_eq!(in_session.stats().grants as u64, HELD, "all are held");
}

/// Acquires and releases further locks.
fn cycles(machine: &mut Machine) -> Duration {
    let start = cpu_time();
    for cycle in 0..CYCLES {
        let acquire = acquire(&format!("cycle/{}", cycle % 1_000), HELD + cycle, None);
        let hash = acquire.lease.hash();
        apply(machine, Command::Acquire(Box::new(acquire)));
        let release = Release {
            caller: caller(),
            name: None,
            target: Target::Lease(hash),
            names: vec![],
            request: None,
            receipt: None,
        };
        apply(machine, Command::Release(Box::new(release)));
    }
    cpu_time() - start
}

fn hold(machine: &mut Machine, locks: u64, session: Option<SessionHandle>) {
    for number in 0..locks {
        // Names in random order, as in practice, so that the map of locks is filled realistically.
        let name = format!("held/{:08x}", (number as u32).wrapping_mul(0x9E37_79B1));
        let acquire = acquire(&name, number, session);
        apply(machine, Command::Acquire(Box::new(acquire)));
    }
}

/// A machine with many held locks, and the memory that the process needed for each.
fn holding_many(in_session: bool) -> (Machine, u64) {
    let mut machine = Machine::new();
    let session = in_session.then(|| open_session(&mut machine));
    let before = resident_bytes();
    hold(&mut machine, HELD, session);
    let grown = resident_bytes() - before;
    (machine, grown / HELD)
}

fn open_session(machine: &mut Machine) -> SessionHandle {
    let open = OpenSession {
        caller: caller(),
        ttl: Duration::from_secs(3_600),
        note: None,
        request: RequestName::Unnamed,
        secret: SessionSecret::from_random([1; 32]),
    };
    let Answer::Opened(opened) = apply(machine, Command::OpenSession(Box::new(open))) else {
        panic!("a session is opened")
    };
    opened.session
}

fn acquire(name: &str, number: u64, session: Option<SessionHandle>) -> Acquire {
    let mut random = [0; 32];
    // Each byte gives one character modulo 62, so base 62 makes the leases differ.
    let mut rest = number;
    for byte in &mut random[..8] {
        *byte = u8::try_from(rest % 62).expect("below 62");
        rest /= 62;
    }
    let mut acquire = Acquire::exclusive(name, Duration::from_secs(3_600));
    acquire.lease = LeaseRecord::Plain(Lease::from_random(random));
    // An owner for each lock, as the client library sends it.
    if let Some(session) = session {
        acquire.life = Life::Session(session);
        acquire.owner = Owner::new(format!("t-{number}")).ok();
    }
    acquire
}

fn caller() -> Caller {
    Caller::new(KeyName::new("local").expect("valid key name"))
}

fn apply(machine: &mut Machine, command: Command) -> Answer {
    machine.apply(&Batch::at(Time::ZERO, vec![command])).answers.remove(0)
}

/// Resident memory of this process.
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux provides this file");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("it has a size");
    let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number of KiB");
    kib * 1024
}

/// Processor time of this thread, so that other processes on the machine do not count.
fn cpu_time() -> Duration {
    let stat =
        std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux provides this file");
    let nanos = stat.split(' ').next().and_then(|nanos| nanos.parse().ok());
    Duration::from_nanos(nanos.expect("the first number is nanoseconds"))
}
