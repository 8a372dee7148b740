//! Runs the baseline's tests of public behaviour, with the examples of its pages, on the present libraries and server.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::baseline::{Baseline, RELEASE, read};
use super::deselected::{
    OUTDATED_GO_TESTS, OUTDATED_JAVA_TESTS, OUTDATED_PYTHON_TESTS, OUTDATED_TYPESCRIPT_TESTS,
    PYTHON_MANUAL_FORMAT, RUST_UPGRADE_STEPS,
};
use super::{Extent, install_suite};
use crate::step::{
    at, git, list_files, program_path, read_output, remove_directory, run_command, shell,
};
use crate::{Outcome, python, tools};

pub(super) struct Library {
    language: &'static str,
    directory: &'static str,
    /// A pattern of `find` for the files of its tests.
    tests: &'static str,
}

pub(super) const RUST: Library =
    Library { language: "rust", directory: "crates/tenure", tests: "./tests/*" };
const PYTHON: Library = Library { language: "python", directory: "python", tests: "./tests/*" };
const GO: Library = Library { language: "go", directory: "clients/go", tests: "*_test.go" };
const TYPESCRIPT: Library =
    Library { language: "typescript", directory: "clients/typescript", tests: "./tests/*" };
const JAVA: Library =
    Library { language: "java", directory: "clients/java", tests: "./src/test/*" };

/// Files of Python's tests that install the package, need frameworks or databases, or interrupt it at each step.
const SLOW_PYTHON_TESTS: [&str; 7] =
    ["dragonflow", "frameworks", "interrupts", "package", "*recipes", "rowlock*", "tooz"];

/// Whether a part is for a library that still has each test file of the last release, unchanged.
pub(crate) fn is_redundant(root: &Path, part: &str) -> bool {
    let library = [RUST, PYTHON, GO, TYPESCRIPT, JAVA].into_iter().find(|it| it.language == part);
    let Some(Library { directory, tests, .. }) = library else { return false };
    // The quick tests of other languages run no example of a page.
    let page = (part == PYTHON.language).then_some("docs/program/python.md");
    let tests = format!("{directory}/{tests}");
    let diff = ["diff", "--quiet", "--diff-filter=MD", "--no-renames", RELEASE, "--", &tests];
    git(root, &[&diff, page.as_slice()].concat()).is_ok()
}

/// A copy of the baseline without the private tests of a library.
pub(super) fn public_tests(baseline: &Baseline, library: &Library) -> Result<PathBuf, String> {
    let (suite, name) = (install_suite(baseline)?, format!("tests-{}", library.language));
    baseline.make_once(&name, &(baseline.suite_digest()? + RUST_UPGRADE_STEPS), |_| {
        let mut remove = suite.module(&["public_tests", library.language]);
        let source = baseline.extract(&name)?;
        if library.language == GO.language {
            rename_go_module(&source, &baseline.repository)?;
        }
        let old = source.join(library.directory);
        remove.arg(&old).env("GOFLAGS", "-buildvcs=false");
        run_command(remove)?;
        find(&old, &["-name", "*.rs", "-exec", "sed", "-i", RUST_UPGRADE_STEPS, "{}", "+"])
            .map(drop)
    })
}

pub(super) fn test_python(baseline: &Baseline, extent: Extent) -> Outcome {
    let package = with_present_library(baseline, &PYTHON)?;
    find(
        &package,
        &["-name", "test_manual.py", "-exec", "sed", "-i", PYTHON_MANUAL_FORMAT, "{}", "+"],
    )?;
    let mut pytest = install_suite(baseline)?.module(&["pytest"]);
    pytest.args(OUTDATED_PYTHON_TESTS.iter().map(|test| format!("--deselect={test}")));
    if extent == Extent::Quick {
        pytest.args(SLOW_PYTHON_TESTS.map(|name| format!("--ignore-glob=*/test_{name}.py")));
        pytest.args(["--numprocesses=6", "-k", "not ten_thousand"]);
    } else {
        tools::provide(python::TOOLS)?;
    }
    run_in(&package, pytest)
}

pub(super) fn test_go(baseline: &Baseline, extent: Extent) -> Outcome {
    let mut go = Command::new("go");
    go.args(["test", "-vet=off", "-count=1", "-parallel=8"]).env("GOFLAGS", "-buildvcs=false");
    // The tests of the page install the module.
    let slow = if extent == Extent::Quick { "|^TestPage" } else { "" };
    go.arg(format!("-skip={OUTDATED_GO_TESTS}{slow}"));
    go.args([".", "./tenuretest"]);
    run_in(&with_present_library(baseline, &GO)?, go)
}

/// Also checks the types of the old tests against the present declarations.
pub(super) fn test_typescript(baseline: &Baseline, extent: Extent) -> Outcome {
    let package = with_present_library(baseline, &TYPESCRIPT)?;
    let skip = ["-name", "*.test.ts", "-exec", "sed", "-Ei", OUTDATED_TYPESCRIPT_TESTS, "{}", "+"];
    find(&package, &skip)?;
    if extent == Extent::Quick {
        // It installs the package.
        let installation = package.join("tests/package.test.ts");
        fs::remove_file(&installation).map_err(at(&installation))?;
    }
    let test = "node --test --test-concurrency=4 --test-timeout=400000 --test-reporter=spec build/tests/*.test.js";
    let recipes = "(cd recipes && npm ci --ignore-scripts --no-audit --no-fund)";
    let script = match extent {
        Extent::Quick => format!("node build.js && {test}"),
        Extent::All => format!("node build.js && {recipes} && {test}"),
    };
    run_in(&package, shell(&package, &script))
}

pub(super) fn test_java(baseline: &Baseline, _: Extent) -> Outcome {
    let mut maven = Command::new("mvn");
    maven.args(["--batch-mode", "--no-transfer-progress", "-DfailIfNoTests", "test"]);
    maven.arg(format!("-Dtest=*Test,{OUTDATED_JAVA_TESTS}"));
    run_in(&with_present_library(baseline, &JAVA)?, maven)
}

/// Gives the Go module of a baseline the present path, which `cargo xtask address` may have changed.
fn rename_go_module(source: &Path, repository: &Path) -> Outcome {
    let module_in = |root: &Path| {
        let manifest = read(&root.join(GO.directory).join("go.mod"))?;
        let module = manifest.split_whitespace().nth(1).map(str::to_owned);
        module.ok_or_else(|| "go.mod names no module".to_owned())
    };
    let rename = format!("s|{}|{}|g", module_in(source)?, module_in(repository)?);
    let files = ["(", "-name", "*.go", "-o", "-name", "go.m*", ")"];
    find(source, &[&files[..], &["-exec", "sed", "-i", &rename, "{}", "+"]].concat()).map(drop)
}

/// Copies the baseline, and replaces all of a library but its public tests with the present files. Returns its directory.
fn with_present_library(baseline: &Baseline, library: &Library) -> Result<PathBuf, String> {
    let copy = baseline.directory.join(format!("run-{}", library.language));
    remove_directory(&copy)?;
    fs::create_dir_all(&copy).map_err(at(&copy))?;
    // The present library refers to the present pages, and the old tests read the old ones.
    let mut cp = Command::new("cp");
    cp.arg("-R").arg(baseline.repository.join("docs")).arg(&copy);
    run_command(cp)?;
    let mut cp = Command::new("cp");
    cp.arg("-R").arg(public_tests(baseline, library)?.join(".")).arg(&copy);
    run_command(cp)?;
    let (old, present) =
        (copy.join(library.directory), baseline.repository.join(library.directory));
    find(&old, &["!", "-path", library.tests, "-delete"])?;
    let tests = find(&present, &["-path", library.tests])?;
    for file in list_files(&present)? {
        if !tests.lines().any(|test| test.strip_prefix("./") == Some(&file)) {
            let target = old.join(&file);
            fs::create_dir_all(target.parent().expect("it is in a directory"))
                .map_err(at(&target))?;
            fs::copy(present.join(&file), &target).map_err(at(&target))?;
        }
    }
    Ok(old)
}

/// Runs `find` on the files in a directory.
fn find(directory: &Path, expression: &[&str]) -> Result<String, String> {
    let mut find = Command::new("find");
    find.args([".", "-type", "f"]).args(expression).current_dir(directory);
    read_output(find)
}

fn run_in(directory: &Path, mut tests: Command) -> Outcome {
    tests.env("TENURE_BIN", program_path("debug", "tenure")).current_dir(directory);
    run_command(tests)
}
