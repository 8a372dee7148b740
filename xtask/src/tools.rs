//! What the tests need besides Rust. Installs what Debian has, and names everything else that is missing at once.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tenure_test_databases::{Database, install, install_missing, is_root, missing};

use crate::Outcome;
use crate::step::{program_path, run_command};

/// Something that a command needs on this machine.
#[derive(Clone, Copy)]
pub(crate) enum Tool {
    /// A program, and its Debian package.
    Program(&'static str, &'static str),
    /// A Debian package without a program. Other systems are assumed to have its content.
    Library(&'static str),
    /// A database, by its name.
    Database(&'static str),
    /// The module `venv` of `python3`, which Debian has in a package of its own.
    PythonVenv,
    /// A program that the user has to install.
    Toolchain(Toolchain),
    /// The rights of root, directly or by `sudo`.
    Root,
}

#[derive(Clone, Copy)]
pub(crate) struct Toolchain {
    /// The command that prints its version.
    command: &'static [&'static str],
    /// Major and minor version.
    version_min: (u32, u32),
    /// What the user has to install.
    description: &'static str,
}

pub(crate) const GO: Tool = toolchain(&["go", "version"], (1, 26), "Go 1.26 or newer");
pub(crate) const NODE: Tool = toolchain(&["node", "--version"], (20, 5), "Node.js 20.5 or newer");
pub(crate) const NPM: Tool = toolchain(&["npm", "--version"], (9, 0), "npm 9 or newer");
pub(crate) const PYTHON: Tool =
    toolchain(&["python3", "--version"], (3, 11), "Python 3.11 or newer, as `python3`");
pub(crate) const MICROMAMBA: Tool = toolchain(
    &["micromamba", "--version"],
    (1, 0),
    "micromamba, which gets programs from conda-forge",
);
pub(crate) const JDK: Tool = Tool::Program("javac", "openjdk-17-jdk-headless");
/// The benchmarks link it, and so each build of the whole workspace needs it.
pub(crate) const LIBSECCOMP: Tool = Tool::Library("libseccomp-dev");
pub(crate) const MAVEN: Tool = Tool::Program("mvn", "maven");
pub(crate) const OPENSSL: Tool = Tool::Program("openssl", "openssl");
pub(crate) const SHELLCHECK: Tool = Tool::Program("shellcheck", "shellcheck");

/// What this machine lacks.
#[derive(Default)]
struct Missing {
    packages: BTreeSet<&'static str>,
    toolchains: BTreeSet<&'static str>,
    needs_root: bool,
}

/// Installs the tools that are missing, as root or with `sudo`.
///
/// # Errors
/// If one cannot be installed here. Then nothing is installed, and the message names all that are missing.
pub(crate) fn provide(tools: &[Tool]) -> Outcome {
    let missing = Missing::among(tools);
    if let Some(message) = missing.message(can_become_root, has_apt()) {
        return Err(message);
    }
    if !missing.packages.is_empty() {
        install(&Vec::from_iter(missing.packages)).map_err(|error| error.to_string())?;
    }
    let databases = tools.iter().filter_map(|tool| match tool {
        Tool::Database(name) => Some(database(name)),
        _ => None,
    });
    // Cassandra is no package.
    install_missing(&databases.collect::<Vec<_>>()).map_err(|error| error.to_string())
}

/// A program of a package of conda-forge, which is installed in the target directory at its first use.
pub(crate) fn conda_program(package: &str, program: &str) -> Result<PathBuf, String> {
    let prefix = program_path("tools", &package.replace('=', "-"));
    let path = prefix.join("bin").join(program);
    if !path.exists() {
        provide(&[MICROMAMBA])?;
        run_command(conda_create(&prefix, package))?;
    }
    Ok(path)
}

/// The first number with a dot in the output of a program.
pub(crate) fn version_in(text: &str) -> Option<&str> {
    let mut words =
        text.split_whitespace().map(|word| word.trim_start_matches(['g', 'o', 'v', '=']));
    words.find(|word| word.starts_with(char::is_numeric) && word.contains('.'))
}

/// The standard output of a command, or `None` if it fails.
fn output_of(command: &[&str]) -> Option<String> {
    let output =
        Command::new(command[0]).args(&command[1..]).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A program that is named if it is missing, and never installed. `command` prints its version.
pub(crate) const fn toolchain(
    command: &'static [&'static str],
    version_min: (u32, u32),
    description: &'static str,
) -> Tool {
    Tool::Toolchain(Toolchain { command, version_min, description })
}

impl Missing {
    fn among(tools: &[Tool]) -> Self {
        let mut found = Missing::default();
        for tool in tools {
            match *tool {
                Tool::Program(program, package) => {
                    found.packages.extend(missing(program).then_some(package));
                }
                Tool::Library(package) => {
                    found.packages.extend(lacks_package(package).then_some(package));
                }
                Tool::Database(name) => found.packages.extend(database(name).missing_packages()),
                Tool::PythonVenv => {
                    let imported = output_of(&["python3", "-c", "import ensurepip, venv"]);
                    found.packages.extend(imported.is_none().then_some("python3-venv"));
                }
                Tool::Toolchain(Toolchain { command, version_min, description }) => {
                    let version = output_of(command).and_then(|text| parse_version(&text));
                    found.toolchains.extend((version < Some(version_min)).then_some(description));
                }
                Tool::Root => found.needs_root = true,
            }
        }
        found
    }

    /// What the user has to do. `None` if this program can install all that is missing.
    fn message(&self, can_become_root: impl FnOnce() -> bool, has_apt: bool) -> Option<String> {
        let has_packages = !self.packages.is_empty();
        let lacks_root = (self.needs_root || has_packages && has_apt) && !can_become_root();
        if self.toolchains.is_empty() && !lacks_root && (has_apt || !has_packages) {
            return None;
        }
        let mut lines: Vec<String> = self.toolchains.iter().map(ToString::to_string).collect();
        if self.needs_root && lacks_root {
            lines.push("root or sudo, for the tests of the packages".to_owned());
        }
        if has_packages {
            let packages = Vec::from_iter(self.packages.iter().copied()).join(" ");
            lines.push(match (has_apt, lacks_root) {
                (false, _) => format!("what Debian has in these packages: {packages}"),
                (true, true) => format!("packages, as root: apt-get install {packages}"),
                (true, false) => format!("packages, which the next run installs: {packages}"),
            });
        }
        Some(format!(
            "Missing or too old (see CONTRIBUTING.md, Tools):\n  - {}",
            lines.join("\n  - ")
        ))
    }
}

fn parse_version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = version_in(text)?.split(|character: char| !character.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn database(name: &str) -> &'static Database {
    Database::named(name).expect("the lists of tools name only known databases")
}

fn lacks_package(package: &str) -> bool {
    let query = ["dpkg-query", "--show", "--showformat=${db:Status-Status}", package];
    !missing(query[0]) && output_of(&query).is_none_or(|status| status != "installed")
}

fn has_apt() -> bool {
    !missing("apt-get")
}

/// The command that installs a package of conda-forge in a new directory.
pub(crate) fn conda_create(prefix: &Path, package: &str) -> Command {
    let mut create = Command::new("micromamba");
    create.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
    create.arg("--prefix").arg(prefix).arg(package);
    create
}

fn can_become_root() -> bool {
    let mut sudo = Command::new("sudo");
    sudo.args([
        "--prompt",
        "The tests need packages or namespaces. Password of %p for sudo: ",
        "true",
    ]);
    is_root() || sudo.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ABSENT: Tool = Tool::Program("no-such-program", "its-package");
    const TOO_OLD: Tool = toolchain(&["echo", "go version go1.9.7"], (1, 26), "Go 1.26");
    const NEW_ENOUGH: Tool = toolchain(&["echo", "v22.1.0"], (20, 5), "Node.js 20");
    const NOT_INSTALLED: Tool = toolchain(&["no-such-program"], (1, 0), "micromamba");

    #[test]
    fn one_message_names_all_that_is_missing() {
        let tools = [TOO_OLD, ABSENT, NEW_ENOUGH, NOT_INSTALLED, ABSENT, Tool::Root];
        let message = Missing::among(&tools).message(|| false, true).unwrap();
        let expected = [
            "  - Go 1.26",
            "  - micromamba",
            "  - root or sudo, for the tests of the packages",
            "  - packages, as root: apt-get install its-package",
        ];
        assert_eq!(message.lines().skip(1).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn packages_are_installed_only_by_root_on_debian() {
        let missing = Missing::among(&[ABSENT, NEW_ENOUGH]);
        assert_eq!(missing.message(|| true, true), None);
        assert!(missing.message(|| false, true).unwrap().contains("as root"));
        assert!(missing.message(|| true, false).unwrap().contains("what Debian has"));
    }

    #[test]
    fn complete_machine_needs_no_root() {
        let missing = Missing::among(&[Tool::Program("sh", "dash"), NEW_ENOUGH]);
        assert_eq!(missing.message(|| panic!("sudo would ask for a password"), true), None);
    }

    #[test]
    fn version_is_found_as_each_program_prints_it() {
        assert_eq!(version_in("/tmp/.t1/bin/mysqld  Ver 9.6.0 for Linux"), Some("9.6.0"));
        assert_eq!(version_in("Valkey server v=9.1.0 sha=0:1"), Some("9.1.0"));
        assert_eq!(version_in("nats-server: v2.15.4\n"), Some("2.15.4"));
        assert_eq!(parse_version("go version go1.27rc1 linux/amd64"), Some((1, 27)));
        assert_eq!(parse_version("Python 3.11.7\n"), Some((3, 11)));
    }
}
