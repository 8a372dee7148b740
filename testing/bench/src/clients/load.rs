//! The lines that the benchmark exchanges with the program of a language. `docs/design/clients.md` describes them.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use tenure_bench::spread::median;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Load {
    /// One worker, a new name for each cycle
    Alone,
    /// 16 such workers
    Few,
    /// 64 such workers
    Free,
    /// 512 such workers, with 20 ms of work
    Working,
    /// 64 workers of 8 clients on 16 locks, with 5 ms of work
    Contended,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Turn {
    pub(super) clients: usize,
    pub(super) workers: usize,
    /// 0: each cycle has a new name.
    pub(super) locks: usize,
    pub(super) work_ms: u64,
    pub(super) seconds: f64,
    /// Begins each name, and differs from turn to turn.
    pub(super) prefix: String,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Figures {
    pub(super) cycles_per_second: f64,
    pub(super) wait_p99_ms: f64,
    /// The program's processor time for a cycle.
    pub(super) cpu_us: f64,
    /// The same for a single Tenure server, without its database. The benchmark measures it, not the program.
    #[serde(skip)]
    pub(super) server_cpu_us: Option<f64>,
}

impl Load {
    pub(super) fn name(self) -> &'static str {
        match self {
            Load::Alone => "1 worker",
            Load::Few => "16 workers",
            Load::Free => "64 workers",
            Load::Working => "512 workers",
            Load::Contended => "contended",
        }
    }

    pub(super) fn turn(self, seconds: f64, prefix: String) -> Turn {
        let alone = Turn { clients: 1, workers: 1, locks: 0, work_ms: 0, seconds, prefix };
        match self {
            Load::Alone => alone,
            Load::Few => Turn { workers: 16, ..alone },
            Load::Free => Turn { workers: 64, ..alone },
            Load::Working => Turn { workers: 512, work_ms: 20, ..alone },
            Load::Contended => Turn { clients: 8, workers: 64, locks: 16, work_ms: 5, ..alone },
        }
    }
}

impl Figures {
    pub(super) fn median(turns: &[Figures]) -> Self {
        let of = |figure: fn(&Figures) -> f64| median(turns.iter().map(figure).collect());
        let of_server: Option<Vec<f64>> = turns.iter().map(|it| it.server_cpu_us).collect();
        Figures {
            cycles_per_second: of(|it| it.cycles_per_second),
            wait_p99_ms: of(|it| it.wait_p99_ms),
            cpu_us: of(|it| it.cpu_us),
            server_cpu_us: of_server.map(median),
        }
    }
}
