//! `tenure man-pages`: writes a manual page for each command.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Command, CommandFactory};
use clap_mangen::Man;

use super::CommandLine;
use crate::connection::resolve_paths;
use crate::failure::{Exit, Failure};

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
    resolve_paths(|paths| paths.reject_url(directory))?;
    let mut program = CommandLine::command().disable_help_subcommand(true);
    program.build();
    let written = std::fs::create_dir_all(directory).and_then(|()| write(&program, directory));
    written.map_err(|error| {
        Failure::new(Exit::Given(74), format!("cannot write to {}: {error}", directory.display()))
    })
}

fn write(command: &Command, directory: &Path) -> io::Result<()> {
    let mut shown = command.clone().mut_args(|argument| argument.hide_env(false));
    if let Some(details) = command.get_before_help() {
        shown = shown.long_about(details.clone());
    }
    let page = Man::new(shown).source(concat!("tenure ", env!("CARGO_PKG_VERSION")));
    let mut text = Vec::new();
    page.render(&mut text)?;
    // Without hyphenation and justification, which would change flags and URLs.
    let text = String::from_utf8_lossy(&text).replacen("\n.SH", "\n.nh\n.ad l\n.SH", 1);
    std::fs::write(directory.join(page.get_filename()), text)?;
    command.get_subcommands().try_for_each(|below| write(below, directory))
}
