//! Runs `tenure vet`, which is the conformance suite and faults, on the newest databases. Debian's are years older.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use tenure_test_databases::{Database, Running, ServerError, mysql};

use crate::clusters::{self, Row};
use crate::step::{program_path, run_command, text_of};
use crate::tools::{self, GO, MICROMAMBA, Tool, version_in};
use crate::{Outcome, rust_tests};

pub(crate) const TOOLS: &[Tool] = &[GO, MICROMAMBA];
/// The argument by which this program runs itself, with the programs of one database first on the search path.
pub(crate) const INSTALLED: &str = "newest-installed";
const PAGE: &str = "docs/reference/databases.md";
const TABLE_BEGIN: &str = "<!-- generated: newest -->";
const TABLE_END: &str = "<!-- end -->";

/// A database, and where its newest version comes from.
struct Newest {
    name: &'static str,
    /// Its name in the manual.
    title: &'static str,
    source: Source,
    /// The program that prints the version.
    server: &'static str,
    start: fn() -> Result<Running, ServerError>,
}

enum Source {
    CondaForge(&'static str),
    GoModule(&'static str),
}

/// conda-forge has no newer etcd than Debian, and none of the other servers.
const ALL: [Newest; 5] = [
    Newest {
        name: "mysql",
        title: "MySQL",
        source: Source::CondaForge("mysql-server"),
        server: "mysqld",
        start: mysql::start,
    },
    Newest {
        name: "postgres",
        title: "PostgreSQL",
        source: Source::CondaForge("postgresql"),
        server: "postgres",
        start: || single("postgres"),
    },
    Newest {
        name: "redis",
        title: "Redis",
        source: Source::CondaForge("redis-server"),
        server: "redis-server",
        start: || single("redis"),
    },
    Newest {
        name: "valkey",
        title: "Valkey",
        source: Source::CondaForge("valkey-server"),
        server: "valkey-server",
        start: || single("redis"),
    },
    Newest {
        name: "nats",
        title: "NATS, three replicas",
        // Later ones need a newer Go than 1.26.
        source: Source::GoModule("github.com/nats-io/nats-server/v2@v2.14.5"),
        server: "nats-server",
        start: || Ok(clusters::named("nats").expect("it is one").start()?.running),
    },
];

/// Arguments: `[--write] [NAME…]`.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    tools::provide(TOOLS)?;
    rust_tests::build_program(root)?;
    match arguments {
        ["--write"] => write_table(&root.join(PAGE), &check(&[])?),
        names => check(names).map(drop),
    }
}

/// Tests these databases, or all. Returns the rows of a table.
fn check(names: &[&str]) -> Result<String, String> {
    let chosen: Vec<&Newest> = match names {
        [] => ALL.iter().collect(),
        _ => names.iter().map(|name| find(name)).collect::<Result<_, _>>()?,
    };
    let mut rows = String::new();
    for database in chosen {
        eprintln!("testing {}", database.title);
        let (_installation, path) = install_first_on_path(database.name)?;
        let mut test = Command::new(std::env::current_exe().map_err(|error| error.to_string())?);
        let output = test.args([INSTALLED, database.name]).env("PATH", path).output();
        let output = output.map_err(|error| error.to_string())?;
        if !output.status.success() {
            return Err(format!("{}: {}", database.title, text_of(&output)));
        }
        rows += &String::from_utf8_lossy(&output.stdout);
    }
    print!("{rows}");
    Ok(rows)
}

/// Installs a database into a temporary directory. Returns that, and a search path that begins with its programs.
pub(crate) fn install_first_on_path(name: &str) -> Result<(TempDir, String), String> {
    // Not below the home directory: PostgreSQL runs as another user than root.
    let prefix = tempfile::tempdir().map_err(|error| error.to_string())?;
    let programs = install(find(name)?, prefix.path())?;
    Ok((prefix, format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default())))
}

/// Starts the database from the search path, tests it, and prints its row of the table.
pub(crate) fn check_installed(name: &str) -> Outcome {
    let database = find(name)?;
    let printed = Command::new(database.server).arg("--version").output();
    let printed = text_of(&printed.map_err(|error| format!("{}: {error}", database.server))?);
    let version = version_in(&printed).ok_or(format!("no version in `{printed}`"))?;
    let running = (database.start)().map_err(|error| error.to_string())?;
    let report = clusters::vet(&program_path("debug", "tenure"), &running.url)?;
    let Row { passed, failures, .. } = clusters::parse_report(name, version.to_owned(), &report);
    if report["holds"] != true {
        return Err(format!("passed {passed}\n{}", failures.join("\n")));
    }
    println!("| {} | {version} | {passed} |", database.title);
    Ok(())
}

fn find(name: &str) -> Result<&'static Newest, String> {
    const KNOWN: &[Newest] = &ALL;
    let all = || ALL.map(|database| database.name).join(", ");
    let found = KNOWN.iter().find(|database| database.name == name);
    found.ok_or_else(|| format!("unknown database `{name}`, available are {}", all()))
}

fn single(name: &str) -> Result<Running, ServerError> {
    Database::named(name).expect("it is one").start()
}

/// Installs a database, and returns the directory of its programs.
fn install(database: &Newest, directory: &Path) -> Result<PathBuf, String> {
    let prefix = directory.join("installed");
    let command = match database.source {
        Source::CondaForge(package) => tools::conda_create(&prefix, package),
        Source::GoModule(module) => {
            let mut go = Command::new("go");
            go.args(["install", module]).current_dir(directory);
            go.env("GOBIN", prefix.join("bin")).env("CGO_ENABLED", "0");
            go
        }
    };
    run_command(command)?;
    let programs = prefix.join("bin");
    if database.name == "valkey" && !programs.join("redis-server").exists() {
        let linked = std::os::unix::fs::symlink(database.server, programs.join("redis-server"));
        linked.map_err(|error| error.to_string())?;
    }
    Ok(programs)
}

fn write_table(page: &Path, rows: &str) -> Outcome {
    let describe = |error| format!("{}: {error}", page.display());
    let text = std::fs::read_to_string(page).map_err(describe)?;
    let parts = text.split_once(TABLE_BEGIN);
    let parts = parts.and_then(|(before, rest)| Some((before, rest.split_once(TABLE_END)?.1)));
    let (before, after) = parts.ok_or(format!("{PAGE} has no `{TABLE_BEGIN}`"))?;
    let head = "| database | version | checks passed |\n| --- | --- | --- |";
    let text = format!("{before}{TABLE_BEGIN}\n\n{head}\n{rows}\n{TABLE_END}{after}");
    std::fs::write(page, text).map_err(describe)
}
