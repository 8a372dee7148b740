//! Tests each rule with files that break it, and with similar ones that do not.

use super::tree::{Crate, File, Tree};
use super::{
    Finding, cycles, database_tests, dependencies, drivers, prose, rules, sleeps, version,
};

fn tree(files: &[(&str, &str)]) -> Tree {
    let files = files.iter().map(|(path, text)| File {
        path: (*path).to_owned(),
        bytes: text.len(),
        digest: 0,
        text: (*text).to_owned(),
    });
    Tree { files: files.collect(), ..Tree::default() }
}

fn tree_with_crate(name: &str, directory: &str, dependencies: &[&str]) -> Tree {
    let dependencies = dependencies.iter().map(|dependency| (*dependency).to_owned()).collect();
    let (name, directory) = (name.to_owned(), directory.to_owned());
    let member = Crate { name, directory, dependencies, ..Crate::default() };
    Tree { crates: vec![member], ..Tree::default() }
}

/// Compares the beginnings of all findings.
#[track_caller]
fn assert_findings(findings: &[Finding], beginnings: &[&str]) {
    assert_eq!(findings.len(), beginnings.len(), "{findings:#?}");
    for (finding, beginning) in findings.iter().zip(beginnings) {
        assert!(finding.starts_with(beginning), "{finding} does not begin with {beginning}");
    }
}

#[test]
fn long_source_file_is_found_without_counting_tests() {
    let code = "fn a() {}\n".repeat(601);
    let tested = format!("{}#[cfg(test)]\nmod tests {{\n{code}}}\n", "fn a() {}\n".repeat(600));
    let tree = tree(&[
        ("crates/a/src/long.rs", &code),
        ("crates/a/src/fits.rs", &tested),
        ("crates/a/tests/all/x.rs", &code),
    ]);
    assert_findings(&rules::large_files(&tree), &["crates/a/src/long.rs: 601 lines"]);
}

#[test]
fn big_file_is_found() {
    let big = "x".repeat(256 * 1024 + 1);
    assert_findings(
        &rules::large_files(&tree(&[("a.bin", &big), ("Cargo.lock", &big)])),
        &["a.bin: 262145 bytes"],
    );
}

#[test]
fn unfinished_work_is_found_with_its_line() {
    let later = concat!("fn a() {}\n// TO", "DO later\n");
    let skipped = concat!("#[ign", "ore]\nfn a() {}\n");
    let tree = tree(&[("a.rs", later), ("b.rs", skipped), ("c.rs", "fn todo_list() {}\n")]);
    assert_findings(&rules::unfinished_work(&tree), &["a.rs:2:", "b.rs:1:"]);
}

#[test]
fn clock_is_found_only_in_core() {
    let clock = "let now = Instant::now();\n";
    let tree = tree(&[("crates/core/src/lock.rs", clock), ("crates/log/src/clock.rs", clock)]);
    assert_findings(&rules::impure_core(&tree), &["crates/core/src/lock.rs:1:"]);
}

#[test]
fn driver_without_tests_is_found() {
    let list = "    \"etcd\" => etcd,\n    \"redis\" => redis,\n    \"re\" => re,\n";
    let tests = "test_driver!(etcd, a());\ntest_driver!(redis_cluster, b());\n";
    let [listed, unlisted] = [list, "moved"].map(|list| {
        tree(&[
            ("crates/store/src/drivers.rs", list),
            ("crates/store/tests/drivers/main.rs", tests),
        ])
    });
    let found = drivers::untested_drivers(&listed);
    assert_findings(
        &found,
        &["crates/store/tests/drivers/main.rs: test the driver: `test_driver!(re, …);`"],
    );
    assert_findings(
        &drivers::untested_drivers(&unlisted),
        &["crates/store/src/drivers.rs: no drivers found"],
    );
}

#[test]
fn test_that_needs_a_driver_is_found_outside_its_module() {
    let url = "fn a() {}\nconnect(\"sqlite:locks.db\");\n";
    let condition = "#[cfg(feature = \"databases\")]\n";
    let mut tree = tree(&[
        ("crates/tenure/tests/all/main.rs", &format!("{condition}mod databases;\n")),
        ("crates/tenure/tests/all/databases/a.rs", url),
        ("crates/tenure/tests/all/note.rs", "\"redis:a\""),
        ("crates/store/tests/all/a.rs", url),
        ("crates/tenure/tests/all/url.rs", url),
        ("crates/tenure/tests/all/import.rs", "use crate::databases::Database;"),
        ("crates/tenure/tests/all/other.rs", &format!("{condition}mod other;\n")),
        ("crates/tenure/tests/all/always.rs", "mod databases;\n"),
    ]);
    tree.crates = tree_with_crate("tenure", "crates/tenure", &[]).crates;
    let places = ["url.rs:2:", "import.rs:1:", "other.rs:1:", "always.rs:1:"];
    let places = places.map(|place| format!("crates/tenure/tests/all/{place}"));
    assert_findings(&database_tests::misplaced(&tree), &places.each_ref().map(String::as_str));
}

#[test]
fn test_of_another_command_is_found_without_its_condition() {
    let text = "\n#[cfg(feature = \"all-tests\")]\nmod guard;\nmod lock;\nmod new;\nmod server;\n";
    let findings = database_tests::misplaced(&tree(&[("crates/cli/tests/all/main.rs", text)]));
    assert_findings(&findings, &["crates/cli/tests/all/main.rs: put"]);
    assert!(findings[0].contains("`mod new;`"), "{findings:?}");
}

#[test]
fn outward_dependency_is_found() {
    assert_findings(
        &dependencies::forbidden_dependencies(&tree_with_crate(
            "tenure-log",
            "crates/log",
            &["tenure-core", "tenure-server"],
        )),
        &["crates/log/Cargo.toml: tenure-log must not depend on tenure-server"],
    );
}

#[test]
fn external_dependency_of_core_is_found() {
    assert_findings(
        &dependencies::forbidden_dependencies(&tree_with_crate(
            "tenure-core",
            "crates/core",
            &["serde", "tokio"],
        )),
        &["crates/core/Cargo.toml: tenure-core must not depend on tokio"],
    );
}

#[test]
fn crate_without_allowed_dependencies_is_found() {
    assert_findings(
        &dependencies::forbidden_dependencies(&tree_with_crate("tenure-new", "crates/new", &[])),
        &["crates/new/Cargo.toml: add tenure-new"],
    );
}

#[test]
fn dependency_on_test_code_is_found_only_in_the_product() {
    let members = [
        tree_with_crate("cli", "crates/cli", &["core", "load", "tokio"]),
        tree_with_crate("core", "crates/core", &[]),
        tree_with_crate("load", "testing/load", &["core"]),
        tree_with_crate("sim", "testing/sim", &["load"]),
    ];
    let crates = members.into_iter().flat_map(|tree| tree.crates).collect();
    assert_findings(
        &dependencies::dependencies_on_test_code(&Tree { crates, ..Tree::default() }),
        &["crates/cli/Cargo.toml: cli must not depend on testing/load"],
    );
}

#[test]
fn forbidden_package_is_found() {
    let packages = ["ring", "spring"].map(str::to_owned).into();
    assert_findings(
        &dependencies::forbidden_packages(&Tree { packages, ..Tree::default() }),
        &["Cargo.toml: ring is forbidden"],
    );
}

/// The cycles of a crate in which `f1.rs` imports from `f2.rs`, and so on. `last` is the text of the last file.
fn cycles_of_chain(files: usize, last: &str) -> Vec<Finding> {
    let link = |number| format!("use crate::f{0}::Item{0};", number + 1);
    let mut files: Vec<(String, String)> = (1..=files)
        .map(|number| {
            (
                format!("a/src/f{number}.rs"),
                if number < files { link(number) } else { last.to_owned() },
            )
        })
        .collect();
    let root = "mod f1; pub use f1::{First, inner::Inner as Renamed}; pub use other::Foreign;";
    files.push(("a/src/lib.rs".to_owned(), root.to_owned()));
    let files: Vec<_> = files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
    cycles::long_cycles(&Tree { files: tree(&files).files, ..tree_with_crate("a", "a", &[]) })
}

#[test]
fn cycle_of_more_than_five_files_is_found_with_its_imports() {
    let last = "use crate::f1::LIMIT;";
    assert_findings(&cycles_of_chain(5, last), &[]);
    let findings = cycles_of_chain(6, last);
    assert_findings(&findings, &["a/src/: 6 files import each other"]);
    assert!(
        findings[0].ends_with("f5.rs -> f6.rs: Item6\n  f6.rs -> f1.rs: LIMIT"),
        "{findings:?}"
    );
}

#[test]
fn each_form_of_import_closes_a_cycle() {
    let forms = [
        "use super::f1::First;",
        "use crate::{f9::Other, f1::{Trait as _,},};",
        "use crate::f1::*;",
        "use crate::f1::{self}; fn a() { f1::b() }",
        "use crate::First;",
        "use crate::Renamed;",
        "pub(crate) use crate::f1::First; fn a(first: First) {}",
        "fn a<'a>(b: &'a str) { c('\"', '\\'', \"\\\"//\", 0..crate::f1::LIMIT) }",
    ];
    for last in forms {
        assert_findings(&cycles_of_chain(6, last), &["a/src/: 6 files"]);
    }
}

#[test]
fn comments_strings_tests_and_reexports_close_no_cycle() {
    let forms = [
        "/// See [`crate::f1::First`].\n/* crate::f1::First */",
        "const A: [&str; 2] = [\"crate::f1::First\", r#\"\" crate::f1::First\"#];",
        "#[cfg(test)]\nmod tests {\n    use crate::f1::First;\n}\n",
        "pub use crate::f1::First;",
        "use crate::Foreign; use other::f1::First;",
    ];
    for last in forms {
        assert_findings(&cycles_of_chain(6, last), &[]);
    }
}

#[test]
fn crate_missing_from_the_code_map_is_found() {
    let mut tree = tree_with_crate("tenure-log", "crates/log", &[]);
    assert_findings(&prose::unlisted_crates(&tree), &["ARCHITECTURE.md: add `crates/log`"]);
    tree.files = self::tree(&[("ARCHITECTURE.md", "| `crates/log` | the log |")]).files;
    assert_findings(&prose::unlisted_crates(&tree), &[]);
}

#[test]
fn folder_missing_from_the_code_map_is_found() {
    let tree = tree(&[("ARCHITECTURE.md", "| `docs` |"), ("docs/a.md", ""), (".ci/run", "")]);
    assert_findings(&prose::unlisted_folders(&tree), &["ARCHITECTURE.md: add `.ci`"]);
}

#[test]
fn different_or_missing_version_is_found() {
    let findings = |module| {
        let manifest = ("Cargo.toml", "[workspace.package]\nversion = \"1.2.3\"");
        let mut findings = version::wrong_copies(&tree(&[manifest, ("python/src/a.py", module)]));
        findings.retain(|finding| finding.starts_with("python"));
        findings
    };
    assert_findings(&findings("__version__ = \"1.2.3\""), &[]);
    assert_findings(&findings("__version__ = \"1.2.30\""), &["python/src/a.py: another version"]);
    assert_findings(&findings("VERSION = \"1.2.3\""), &["python/src/: no version"]);
}

#[test]
fn undocumented_route_is_found() {
    let code = "#[utoipa::path(get, path = \"/v1/stats\")]\n#[utoipa::path(\n    post, path = \"/v1/drain\")]";
    let tree = tree(&[
        ("crates/server/src/routes.rs", code),
        ("docs/reference/http-api.md", "| GET `/v1/stats` |"),
    ]);
    assert_findings(
        &prose::undocumented(&tree),
        &["docs/reference/http-api.md: document `/v1/drain`"],
    );
}

#[test]
fn undocumented_event_and_log_line_without_event_are_found() {
    let code = "tracing::info!(event = \"known\"); tracing::warn!(\n    event = \"new\", 1);\n\
                tracing::info!(event, x); use tracing::Level; tracing::error!(\"plain\");";
    let page = ("docs/reference/monitoring.md", "| `known` | info |");
    let tree = tree(&[("crates/log/src/a.rs", code), page]);
    assert_findings(
        &prose::undocumented(&tree),
        &[
            "docs/reference/monitoring.md: document the event `new`",
            "crates/log/src/a.rs: begin each",
        ],
    );
}

#[test]
fn undocumented_metric_is_found() {
    let code = "gauge(r, \"waiters\", \"Help\", 1.0); labelled(\n    r,\n    \"locks\", help);\n\
                Measured { name: \"log_sync_seconds\" }; encode_descriptor(\"log_errors\", x);";
    let page =
        ("docs/reference/monitoring.md", "| `waiters`, `locks{state}` | `log_errors_total` |");
    let tree = tree(&[("crates/server/src/metrics/a.rs", code), page]);
    assert_findings(
        &prose::undocumented(&tree),
        &["docs/reference/monitoring.md: document the metric `log_sync_seconds`"],
    );
}

/// The sleeps in one file. `nap` stands for `sleep`, so that this file does not break the rule.
fn sleeps_in(path: &str, text: &str) -> Vec<Finding> {
    sleeps::fixed_sleeps(&tree(&[(path, &text.replace("nap", "sleep"))]))
}

#[test]
fn fixed_sleep_is_found_only_in_tests() {
    let code = "fn a() {\n    std::thread::nap(X);\n}\n";
    assert_findings(&sleeps_in("a/tests/all/b.rs", code), &["a/tests/all/b.rs:2:"]);
    assert_findings(&sleeps_in("a/src/b.rs", code), &[]);
    let unit = format!("{code}#[cfg(test)]\nmod tests {{\n    nap_until(x).await;\n}}\n");
    assert_findings(&sleeps_in("a/src/b.rs", &unit), &["a/src/b.rs:6:"]);
    let python = "def a():\n    time.nap(0.5)\n    await asyncio.nap(0)\n";
    assert_findings(&sleeps_in("a/tests/b.py", python), &["a/tests/b.py:2:"]);
    assert_findings(&sleeps_in("a/src/b.py", python), &[]);
}

#[test]
fn sleep_is_allowed_with_a_reason_in_a_polling_function_or_on_another_clock() {
    let rust = [
        "fn a() {\n    // Real time: the TTL\n    // must pass.\n    nap(X);\n}\n",
        "fn a() {\n    // Paused clock.\n    nap(X);\n}\n",
        "pub(crate) async fn eventually<T>(\n    a: T,\n) {\n    loop {\n        nap(X);\n    }\n}\n",
        "#[tokio::test(start_paused = true)]\nasync fn a() {\n    fn b() {}\n    nap(X);\n}\n",
        "fn nap() {\n    // No nap(X).\n    runtime.nap(X);\n    is_anap(X);\n}\n",
    ];
    let python = ["def wait_until(a):\n    time.nap(1)\n", "# Real time: a reason.\ntime.nap(1)\n"];
    for (path, texts) in [("a/tests/b.rs", &rust[..]), ("a/tests/b.py", &python)] {
        for text in texts {
            assert_findings(&sleeps_in(path, text), &[]);
            let next = format!("{text}fn next() {{\n    nap(X);\n}}\n");
            assert_eq!(sleeps_in(path, &next).len(), 1, "{next}");
        }
    }
    assert_eq!(sleeps_in("a/tests/b.rs", "// Real time:\nnap(X);\n").len(), 1, "no reason");
}

#[test]
fn page_without_exactly_one_title_is_found() {
    let tree = tree(&[
        ("two.md", "# A\n# B\n"),
        ("none.md", "## A\n"),
        ("one.md", "# A\n```sh\n# a comment\n```\n"),
    ]);
    assert_findings(&prose::broken_pages(&tree), &["two.md: 2 titles", "none.md: 0 titles"]);
}

#[test]
fn broken_link_is_found() {
    let page = "# A\n[x](gone.md) [x](../README.md) [x](../README.md#two-words) [x](../README.md#three) [x](https://example.org/)\n";
    let tree = tree(&[
        ("docs/a.md", page),
        ("README.md", "# R\n## Two words\n"),
        ("docs/design/b.md", "# B\n[x](.)\n"),
    ]);
    assert_findings(
        &prose::broken_pages(&tree),
        &[
            "docs/a.md: the link to gone.md is broken",
            "docs/a.md: the link to ../README.md#three is broken",
        ],
    );
}

#[test]
fn new_format_without_a_new_version_is_found() {
    for (version, format, findings) in [("0.2.1", 9, 0), ("0.2.0", 10, 1), ("0.1.0", 9, 1)] {
        let manifest = format!("[workspace.package]\nversion = \"{version}\"");
        let formats = format!("A = FormatVersion({format}); B = FormatVersion(8);");
        let tree =
            tree(&[("Cargo.toml", &manifest), ("crates/core/src/stored/format.rs", &formats)]);
        assert_eq!(version::format_without_version(&tree).len(), findings, "{version} {format}");
    }
}
