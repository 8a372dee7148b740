//! `tenure man-pages`: writes a manual page for each command.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Command, CommandFactory};

use super::CommandLine;
use crate::failure::{Exit, Failure};
use crate::output::man_page;

/// Write a manual page for each command into a directory
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  tenure man-pages ~/.local/share/man/man1")]
pub(crate) struct ManPagesArgs {
    /// The directory; it is created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

/// Writes them.
pub(crate) fn run(ManPagesArgs { directory }: &ManPagesArgs) -> Result<(), Failure> {
    let mut program = CommandLine::command().disable_help_subcommand(true);
    program.build();
    let written = std::fs::create_dir_all(directory).and_then(|()| write(&program, directory));
    written.map_err(|error| {
        Failure::new(Exit::Given(74), format!("cannot write to {}: {error}", directory.display()))
    })
}

fn write(command: &Command, directory: &Path) -> io::Result<()> {
    let file = directory.join(format!("{}.1", man_page::name(command)));
    std::fs::write(file, man_page::render(command))?;
    command.get_subcommands().try_for_each(|below| write(below, directory))
}
