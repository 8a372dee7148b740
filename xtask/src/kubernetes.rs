//! Tries the chart, the manifests, the image and the compose file with a real kubelet and Docker, which run in namespaces of
//! their own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Outcome;
use crate::packages::{self, as_root};
use crate::step::{at, program_path, remove_directory, run_command};
use crate::tools::{self, MICROMAMBA, OPENSSL, Tool};

const NODE_TOOLS: &[Tool] = &[
    Tool::Root,
    Tool::Library("libdevmapper1.02.1"),
    Tool::Program("ip", "iproute2"),
    Tool::Program("iptables-legacy", "iptables"),
    MICROMAMBA,
    OPENSSL,
];
const USAGE: &str =
    "usage: cargo xtask kubernetes [--release DIRECTORY] [-k TEST | -- COMMAND [ARGUMENT...]]";

/// Runs the tests or a command on a new node, with the files of a release or of the checkout.
///
/// # Errors
/// If an argument is unknown, the machine does not allow the node, or a test or the command fails.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let (release, rest) = match arguments {
        ["--release", directory, rest @ ..] => (Some(Path::new(directory)), rest),
        _ => (None, arguments),
    };
    if !matches!(rest, [] | ["-k", _] | ["--", _, ..]) {
        return Err(USAGE.to_owned());
    }
    let release = release.map(|path| fs::canonicalize(path).map_err(at(path))).transpose()?;
    let node_tools = install_node_tools(root)?;
    let files = release.map_or_else(|| make_image_and_chart(root, &node_tools), Ok)?;
    let mut node = Command::new(as_root());
    node.arg(root.join("packaging/tests/node/run.sh")).arg(node_tools);
    if let ["--", command @ ..] = rest {
        node.args(command).current_dir(files);
    } else {
        tools::provide(&[packages::TOOLS, &[Tool::Database("postgres")]].concat())?;
        node.args(["env", "PYTHONDONTWRITEBYTECODE=1", &format!("PACKAGES={}", files.display())]);
        node.arg(packages::lint(root)?).current_dir(root.join("packaging"));
        node.args(["-m", "pytest", "--verbose", "--basetemp=/run/tests", "tests/node"]).args(rest);
    }
    run_command(node)
}

fn install_node_tools(root: &Path) -> Result<PathBuf, String> {
    tools::provide(NODE_TOOLS)?;
    let directory = program_path("packaging", "tools");
    let mut install = Command::new(root.join("packaging/tests/node/install.sh"));
    install.arg(&directory);
    run_command(install).map(|()| directory)
}

fn make_image_and_chart(root: &Path, node_tools: &Path) -> Result<PathBuf, String> {
    tools::provide(packages::TOOLS)?;
    let directory = program_path("packaging", "kubernetes");
    remove_directory(&directory)?;
    let mut image = Command::new(root.join("packaging/image.sh"));
    image.arg(packages::build_stripped(root)?).env("OUT", &directory);
    image.env("BUILDAH", format!("{} buildah", as_root()));
    run_command(image)?;
    let mut chart = Command::new(node_tools.join("conda/bin/helm"));
    chart.arg("package").arg(root.join("packaging/chart")).current_dir(&directory);
    run_command(chart).map(|()| directory)
}
