//! `cargo xtask`: commands for contributors.
//!
//! Each command is a module that runs other programs through `step`, and returns an [`Outcome`]. `levels` runs most of them
//! as `jobs`, side by side. Tests in other languages use the program that `rust_tests` has built, so that nothing is compiled
//! twice.

mod address;
mod bench;
mod clients;
mod clusters;
mod compatibility;
mod conformance;
mod cross;
mod dashboard;
mod demo;
mod deny;
mod features;
mod flakes;
mod fuzz;
mod jobs;
mod kubernetes;
mod levels;
mod lint;
mod newest;
mod once;
mod openstack;
mod packages;
mod pins;
mod pytest;
mod python;
mod redis_port;
mod release;
mod rust_tests;
mod scratch;
mod servers;
mod soak;
mod step;
mod tidy;
mod tools;
mod torture;
mod turn;
mod version;

use std::process::ExitCode;

use levels::Level;
use step::{Outcome, root};

const USAGE: &str = "\
usage: cargo xtask COMMAND

  demo [--listen ADDRESS]   build a small program, start a server and take a lock; the server runs until Ctrl-C
  test                      test rules, log, routes, library and `tenure lock`; needs only Rust and a C compiler
  test --full-build         the linters, and the same tests from the build that `ci` uses
  ci [NAME...]              also linters, databases, five clients, Redis port, dashboard, compatibility; or only these jobs
     --since COMMIT         only the jobs whose inputs have changed since this commit
     --continue             only the jobs that have not passed with their present inputs
     --all                  also packages, newest databases, OpenStack, all seeds, soak tests, and each `--all` below
  lint [LANGUAGE...]        check the format of all code, and run the linters that need no build
  tools                     install what `ci` needs, or name all that is missing
  flakes [RUNS] [NAME...]   run the Rust tests ten times, or this often, on busy processors; or only these, or `--skip NAME`
  fuzz [INPUTS]             give each parser of the server 100,000 changed inputs, or this many
  python [--all]            check the Python package: types, and tests with the newest Python, or also the oldest
  clients [LANGUAGE...]     check the clients for go, typescript and java: types, tests and installation
  redis-port [--all]        test the Redis port: commands, faults, and four lock libraries, or all that the manual lists
  conformance [PART]        test under faults: python, rust, go, typescript, java, command-line; `suite --all` tests the scenarios
  conformance DRIVER...     test another client, by the command of its driver
  linearizability [--all]   test the checker of histories, also on real nodes; --all adds more faults, and injected bugs
  database-faults [--all]   inject faults into PostgreSQL and MariaDB under real servers; --all into six databases, 106 times
  compatibility [--all] [PART...]
                            open the data of all releases, and run the last release's drivers and tests; needs the git history;
                            --all adds its slow tests, the Rust interface, output and mixed clusters
  compatibility build       only compile the last release's drivers and Rust tests
  features [build]          use the Rust libraries in a program that enables awkward features of their dependencies; or only build it
  openstack                 run the recipes for OpenStack in its own programs
  dashboard [--screenshots] check the dashboard: types, and tests in Chromium; or take screenshots of it
  packages [PROGRAM]        make all packages from this program or the debug one, try them, and print their sizes
  kubernetes [--release DIRECTORY] [-k TEST | -- COMMAND...]
                            try chart, manifests, image and compose file with a real kubelet and Docker; or run a command there
  version NUMBER            set the version of the program, the chart and all clients
  address URL [REGISTRY]    set the repository's public address in all packages and pages, and the host of the image's registry
  release [PROGRAM]         make all files of a release from the static program or this one, and install each; publishes nothing
  deny                      check licenses, sources and security advisories of the Rust dependencies
  tidy                      check the house rules that the compiler and clippy do not know
  alone                     build each backend without the others, after changes of features and before a release
  cross                     check that the program compiles for macOS and the library for Windows; needs micromamba
  servers [NAME...]         install and start each database, or only these, and print the URLs; they run until Ctrl-C
  clusters [--program PATH] [NAME...]
                            run `tenure vet` on a cluster of each database, or only of these; takes minutes
  newest [--write | NAME...]
                            run `tenure vet` on the newest MySQL, PostgreSQL, Redis, Valkey and NATS; --write updates the manual
  bench [--quick] [--write] measure the servers for docs/reference/performance.md; --write updates that page
  bench --cycles [--quick] [--sync-delay LIST] [--round-trip LIST] [--clients LIST] [--beside PATH] ...
                            compare one node with Redis and three with etcd, also on a slower disk and network; see `--help`
  bench --clients [--quick] [--setups LIST] [--languages LIST] [--loads LIST] [--beside DIRECTORY | --beside-server PATH] [--write]
                            compare the five client libraries with those of Redis and etcd, and with a lock table in PostgreSQL
  bench --costs [--quick | --check | --write] [--database NAME] [--rows NAME] [--names N] [--program PATH]
                            count the statements and bytes of locks in PostgreSQL, MariaDB, Redis and etcd; see `--help`
  bench --counts            count the server's allocations and system calls for a cycle; the system calls need root
  bench --names [--quick]   measure the memory of names that are used once
  bench --idle [--quick]    compare a cycle alone and beside 5,000 idle holders, on the built-in storage and over PostgreSQL
  soak [--short] [--setup NAME] [--names N] [--program PATH] ...
                            let shared servers grow old, check that holders keep their locks, and draw curves; see `--help`
  torture [--histories N] [--fault NAME] [--database NAME] [--kills N] [--power-cuts N] ...
                            inject faults into real nodes and check the guarantees; `--help` lists all options
";

fn main() -> ExitCode {
    let owned: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = owned.iter().map(String::as_str).collect();
    let outcome = match arguments.as_slice() {
        ["test"] => levels::test(&root()),
        ["test", "--full-build"] => levels::run(&root(), Level::Test, &[]),
        ["ci", rest @ ..] => levels::run(&root(), Level::Ci, rest),
        ["tools"] => levels::provide_tools(&root()),
        ["lint", parts @ ..] => lint::run(&root(), parts),
        ["flakes", rest @ ..] => flakes::run(&root(), rest),
        ["fuzz", rest @ ..] => fuzz::run(&root(), rest),
        ["newest", rest @ ..] => newest::run(&root(), rest),
        [newest::INSTALLED, name] => newest::check_installed(name),
        ["python", rest @ ..] => python::run(&root(), rest),
        ["compatibility", parts @ ..] => compatibility::run(&root(), parts),
        ["features"] => features::run(&root()),
        ["features", "build"] => features::build(&root()),
        ["openstack"] => openstack::run(&root()),
        ["clients", languages @ ..] => clients::run(&root(), languages),
        ["redis-port", rest @ ..] => redis_port::run(&root(), rest),
        ["conformance", rest @ ..] => conformance::run(&root(), rest),
        ["dashboard", rest @ ..] => dashboard::run(&root(), rest),
        ["packages", rest @ ..] => packages::run(&root(), rest),
        ["kubernetes", rest @ ..] => kubernetes::run(&root(), rest),
        ["version", number] => version::set(&root(), number),
        ["address", rest @ ..] => address::run(&root(), rest),
        ["release", rest @ ..] => release::run(&root(), rest),
        ["deny"] => deny::check_all(&root()),
        ["tidy"] => tidy::run(&root()),
        ["alone"] => lint::check_backends_alone(&root()),
        ["cross"] => cross::check(&root()),
        ["servers", rest @ ..] => servers::run(rest),
        ["clusters", rest @ ..] => clusters::run(&root(), rest),
        ["demo", rest @ ..] => demo::run(&root(), rest),
        ["bench", rest @ ..] => bench::run(&root(), rest),
        ["linearizability", rest @ ..] => torture::check_linearizability(&root(), rest),
        ["database-faults", rest @ ..] => torture::check_databases(&root(), rest),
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
