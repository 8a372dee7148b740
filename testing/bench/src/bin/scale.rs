//! `tenure-scale PROGRAM URL… [--quick]`: measures reads with many locks, and a busy lock with several servers. Run by
//! `cargo xtask bench --scale`, which starts the databases.

use std::path::Path;
use std::process::ExitCode;

use tenure_bench::scale;

fn main() -> ExitCode {
    let (flags, words): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|word| word.starts_with('-'));
    let Some((program, urls)) =
        words.split_first().filter(|_| flags.iter().all(|f| f == "--quick"))
    else {
        eprintln!("usage: tenure-scale PROGRAM URL... [--quick]");
        return ExitCode::FAILURE;
    };
    match scale::run(Path::new(program), urls, !flags.is_empty()) {
        Ok(tables) => println!("{tables}"),
        Err(error) => {
            eprintln!("tenure-scale: {error}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
