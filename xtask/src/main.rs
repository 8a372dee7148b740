//! `cargo xtask`: commands for contributors.
//!
//! Each command is a module that runs other programs through `step`, and returns an [`Outcome`]. `levels` runs most of them
//! as `jobs`, side by side. Tests in other languages use the program that `rust_tests` has built, so that nothing is compiled
//! twice.

mod bench;
mod clients;
mod clusters;
mod compatibility;
mod conformance;
mod cross;
mod dashboard;
mod demo;
mod deny;
mod flakes;
mod fuzz;
mod jobs;
mod kubernetes;
mod levels;
mod lint;
mod newest;
mod openstack;
mod packages;
mod pytest;
mod python;
mod redis_port;
mod release;
mod rust_tests;
mod scratch;
mod seeds;
mod servers;
mod soak;
mod step;
mod tidy;
mod tools;
mod torture;
mod version;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use levels::{Build, Level};
use step::Outcome;

const USAGE: &str = "\
usage: cargo xtask COMMAND

  demo [--listen ADDRESS]   build a small program, start a server and take a lock; the server runs until Ctrl-C
  test                      test rules, log, routes, library and `tenure lock`; needs only Rust and a C compiler
  test --full-build         the same tests, from the build that `ci` uses
  ci                        run linters and unit tests; test databases, five clients, Redis port, dashboard, compatibility; installs tools
  ci --all                  both, and packages, newest databases, OpenStack, all seeds, and each `--all` below
  tools                     install what `ci` needs, or name all that is missing
  flakes [RUNS] [NAME...]   run the Rust tests ten times, or this often, on busy processors; or only these, or `--skip NAME`
  fuzz [INPUTS]             give each parser of the server 100,000 changed inputs, or this many
  python [--all]            check the Python package: format, linter, types, and tests with the newest Python, or also the oldest
  clients [LANGUAGE...]     check the clients for go, typescript and java: format, linter, types, tests and installation
  redis-port [--all]        test the Redis port: commands, faults, and four lock libraries, or all that the manual lists
  conformance [--all]       test the clients and the command line under faults; --all also tests the suite itself
  conformance DRIVER...     test another client, by the command of its driver
  linearizability [--all]   test the checker of histories; --all also runs it on real nodes, with and without injected bugs
  compatibility [--all] [PART...]
                            run the last release's drivers and tests with the present server and libraries; needs the git history;
                            --all adds its slow tests, the Rust interface, output, data, mixed clusters and an early build
  compatibility build       only compile what runs without --all
  openstack                 run the recipes for OpenStack in its own programs
  dashboard [--screenshots] check the dashboard: format, linter, types, and tests in Chromium; or take screenshots of it
  packages [PROGRAM]        make all packages from this program or the debug one, try them, and print their sizes
  kubernetes [--release DIRECTORY] [-k TEST | -- COMMAND...]
                            try chart, manifests, image and compose file with a real kubelet and Docker; or run a command there
  version NUMBER            set the version of the program, the chart and all clients
  release [PROGRAM]         make all files of a release from the static program or this one, and install each; publishes nothing
  deny                      check licenses and sources of the Rust dependencies, and advisories if their database can be reached
  tidy                      check the house rules that the compiler and clippy do not know
  alone                     build each backend without the others, after changes of features and before a release
  cross                     check that the program compiles for macOS and the library for Windows; needs micromamba
  servers up [NAME...]      install and start each database, or only these, on free ports, and print the URLs
  servers down              stop these servers and delete their data
  clusters [--program PATH] [NAME...]
                            run `tenure vet` on a cluster of each database, or only of these; takes minutes
  newest [--write | NAME...]
                            run `tenure vet` on the newest MySQL, PostgreSQL, Redis, Valkey and NATS; --write updates the manual
  bench [--quick] [--write] measure all figures of docs/reference/performance.md; --write updates that page and the README
  bench --cycles [--quick] [--sync-delay LIST] [--round-trip LIST] [--clients LIST] [--beside PATH] ...
                            compare one node with Redis and three with etcd, also on a slower disk and network; see `--help`
  bench --clients           compare the processor time of the clients for Go, TypeScript and Java with Redis lock libraries
  bench --costs [--quick | --check | --write] [--database NAME] [--rows NAME] [--names N] [--program PATH]
                            count the statements and bytes of locks in PostgreSQL, MariaDB, Redis and etcd; see `--help`
  bench --counts            count the server's allocations and system calls for a cycle; the system calls need root
  bench --http [--quick]    compare HTTP with etcd and Redis; also 10,000 waiters, and 5,000 idle programs
  bench --idle [--quick]    compare a cycle alone and beside 5,000 idle holders, on the built-in storage and over PostgreSQL
  bench --library [--quick] compare the Rust library with a Redis client, each with 64 tasks on one connection
  bench --cluster [--quick] [--leader-kills N]
                            compare three nodes with three of etcd, also after the leader is killed
  bench --databases [--quick]
                            compare locks on etcd, PostgreSQL, Redis, ZooKeeper and MariaDB with the databases' own locks
  bench --scale [--quick]   measure reads with up to a million locks, and one busy lock with four servers
  bench --tables [--quick]  compare tables, changes and row locks with plain statements
  soak [--short] [--setup NAME] [--names N] [--program PATH] ...
                            let shared servers grow old, check that holders keep their locks, and draw curves; see `--help`
  torture [--histories N] [--fault NAME] [--kills N] [--power-cuts N] ...
                            inject faults into real nodes and check the guarantees; `--help` lists all options
";

fn main() -> ExitCode {
    let owned: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = owned.iter().map(String::as_str).collect();
    let outcome = match arguments.as_slice() {
        ["test"] => levels::run(&root(), Level::Test, Build::Quick),
        ["test", "--full-build"] => levels::run(&root(), Level::Test, Build::Full),
        ["ci"] => levels::run(&root(), Level::Ci, Build::Full),
        ["ci", "--all"] => levels::run(&root(), Level::All, Build::Full),
        ["tools"] => tools::provide(&Level::Ci.tools()),
        ["flakes", rest @ ..] => flakes::run(&root(), rest),
        ["fuzz", rest @ ..] => fuzz::run(&root(), rest),
        ["newest", rest @ ..] => newest::run(&root(), rest),
        [newest::INSTALLED, name] => newest::check_installed(name),
        ["python", rest @ ..] => python::run(&root(), rest),
        ["compatibility", parts @ ..] => compatibility::run(&root(), parts),
        ["openstack"] => openstack::run(&root()),
        ["clients", languages @ ..] => clients::run(&root(), languages),
        ["redis-port", rest @ ..] => redis_port::run(&root(), rest),
        ["conformance", rest @ ..] => conformance::run(&root(), rest),
        ["dashboard", rest @ ..] => dashboard::run(&root(), rest),
        ["packages", rest @ ..] => packages::run(&root(), rest),
        ["kubernetes", rest @ ..] => kubernetes::run(&root(), rest),
        ["version", number] => version::set(&root(), number),
        ["release", rest @ ..] => release::run(&root(), rest),
        ["deny"] => deny::check_all(&root()).map(|checked| println!("{checked}")),
        ["tidy"] => tidy::run(&root()),
        ["alone"] => lint::check_backends_alone(&root()),
        ["cross"] => cross::check(&root()),
        ["servers", rest @ ..] => servers::run(&root(), rest),
        ["clusters", rest @ ..] => clusters::run(&root(), rest),
        ["demo", rest @ ..] => demo::run(&root(), rest),
        ["bench", rest @ ..] => bench::run(&root(), rest),
        ["linearizability", rest @ ..] => torture::check_linearizability(&root(), rest),
        ["soak", rest @ ..] => soak::run(&root(), rest),
        ["torture", rest @ ..] => torture::run(&root(), rest),
        _ => Err(USAGE.to_owned()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::FAILURE
        }
    }
}

/// The root directory of the repository.
fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().expect("xtask is a directory in the root").to_owned()
}
