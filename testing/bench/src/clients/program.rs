//! Controls a program that takes locks with one library.

use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use clap::ValueEnum;
use tenure_bench::BenchError;
use tenure_bench::process::Process;
use tenure_bench::spread::micros;

use super::load::{Figures, Load};
use super::rust_program;
use super::setup::Endpoint;
use crate::servers::KEY;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "lower")]
pub(super) enum Language {
    Go,
    Java,
    Python,
    Rust,
    TypeScript,
}

/// Dropping it closes the input, and waits for the exit.
pub(super) struct Program {
    process: Child,
    language: Language,
    library: &'static str,
    server: Option<Process>,
    turns: usize,
}

impl Program {
    /// Returns when the program is built and warmed up.
    pub(super) fn start(
        checkout: &Path,
        language: Language,
        at: Endpoint,
    ) -> Result<Self, BenchError> {
        let spawn = |mut command: Command| {
            command.env("BENCH_LIBRARY", at.library.to_lowercase()).env("BENCH_URL", &at.url);
            command.env("TENURE_API_KEY", KEY).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()
        };
        let process = language.command(checkout).and_then(spawn);
        let process = process.map_err(BenchError::io(format!("starting {language:?}")))?;
        let mut program =
            Program { process, language, library: at.library, server: at.server, turns: 0 };
        for load in [Load::Free, Load::Contended] {
            program.run(load, language.warm_up_seconds())?;
        }
        Ok(program)
    }

    pub(super) fn library(&self) -> &'static str {
        self.library
    }

    pub(super) fn run(&mut self, load: Load, seconds: f64) -> Result<Figures, BenchError> {
        let doing = format!("measuring {} in {:?}", self.library, self.language);
        self.exchange(load, seconds).map_err(BenchError::io(doing))
    }

    fn exchange(&mut self, load: Load, seconds: f64) -> io::Result<Figures> {
        self.turns += 1;
        let turn = load.turn(seconds, format!("bench/{}-{}/", self.process.id(), self.turns));
        let pipes = self.process.stdin.as_mut().zip(self.process.stdout.as_mut());
        let (input, output) = pipes.expect("both are piped");
        let before = self.server.and_then(Process::cpu_time);
        writeln!(input, "{}", serde_json::to_string(&turn)?)?;
        let line = BufReader::new(output).lines().next();
        let line = line.ok_or_else(|| io::Error::other("the program has ended"))??;
        let figures: Figures = serde_json::from_str(&line)?;
        let after = self.server.and_then(Process::cpu_time);
        // The rate leaves out the last cycle of each worker.
        let cycles = figures.cycles_per_second * seconds + turn.workers as f64;
        let server_cpu_us =
            after.zip(before).map(|(after, before)| micros(after - before) / cycles);
        Ok(Figures { server_cpu_us, ..figures })
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // It has reported its figures, or its error.
        let _ = self.process.wait();
    }
}

impl Language {
    fn command(self, checkout: &Path) -> io::Result<Command> {
        let path = match self {
            Language::Go => checkout.join("clients/go/bench"),
            Language::Java => checkout.join("clients/java/bench"),
            Language::Python => checkout.join("python/bench"),
            Language::TypeScript => checkout.join("clients/typescript/bench"),
            Language::Rust if checkout == Path::new(".") => std::env::current_exe()?,
            Language::Rust => checkout.join("target/release/tenure-versus"),
        };
        let mut command = Command::new(path);
        command.args((self == Language::Rust).then_some(rust_program::FLAG));
        Ok(command)
    }

    /// Until a just-in-time compiler has done most of its work.
    fn warm_up_seconds(self) -> f64 {
        match self {
            Language::Java => 15.0,
            Language::TypeScript => 6.0,
            Language::Go | Language::Python | Language::Rust => 0.5,
        }
    }
}
