//! Rules for the dependencies of each crate.

use super::Finding;
use super::tree::Tree;

/// The crates of the workspace, and those on which each may depend.
const ALLOWED_DEPENDENCIES: [(&str, &[&str]); 22] = [
    ("tenure-core", &[]),
    ("tenure-runtime", &[]),
    ("tenure-store", &[]),
    ("tenure-test-databases", &[]),
    ("tenure-stand-ins", &["tenure-store"]),
    ("tenure-log", &["tenure-core"]),
    ("tenure-database", &["tenure-core", "tenure-runtime", "tenure-store"]),
    ("tenure-api", &["tenure-core"]),
    (
        "tenure-service",
        &[
            "tenure-core",
            "tenure-api",
            "tenure-runtime",
            "tenure-log",
            "tenure-store",
            "tenure-database",
        ],
    ),
    ("tenure-guard", &["tenure-core", "tenure-api", "tenure-store"]),
    (
        "tenure",
        &[
            "tenure-core",
            "tenure-runtime",
            "tenure-log",
            "tenure-store",
            "tenure-database",
            "tenure-service",
            "tenure-api",
        ],
    ),
    ("tenure-roster", &["tenure-core", "tenure-runtime", "tenure-service"]),
    (
        "tenure-redis-port",
        &["tenure-core", "tenure-api", "tenure-runtime", "tenure-service", "tenure-roster"],
    ),
    (
        "tenure-server",
        &[
            "tenure-core",
            "tenure-runtime",
            "tenure-log",
            "tenure-store",
            "tenure-database",
            "tenure-service",
            "tenure-api",
            "tenure-redis-port",
        ],
    ),
    ("tenure-bench", &[]),
    (
        "tenure-versus",
        &[
            "tenure-bench",
            "tenure-core",
            "tenure-runtime",
            "tenure-store",
            "tenure-database",
            "tenure",
            "tenure-test-databases",
        ],
    ),
    ("tenure-rowlock", &["tenure-runtime", "tenure-store"]),
    (
        "tenure-sim",
        &[
            "tenure-core",
            "tenure-runtime",
            "tenure-store",
            "tenure-database",
            "tenure-log",
            "tenure-service",
            "tenure-roster",
            "tenure",
        ],
    ),
    (
        "tenure-cli",
        &[
            "tenure-service",
            "tenure-core",
            "tenure-runtime",
            "tenure-store",
            "tenure-api",
            "tenure",
            "tenure-server",
            "tenure-bench",
            "tenure-guard",
            "tenure-rowlock",
        ],
    ),
    // The checker shares no code with the server, so that it does not have the same bugs. Only the holders use the library.
    ("tenure-torture", &["tenure", "tenure-test-databases"]),
    ("tenure-soak", &["tenure-bench", "tenure-test-databases"]),
    ("xtask", &["tenure-test-databases"]),
];

/// External dependencies of `tenure-core`. None may read a clock, draw random numbers or do I/O.
const CORE_PACKAGES: [&str; 7] =
    ["arcstr", "hashbrown", "percent-encoding", "postcard", "serde", "sha2", "thiserror"];

/// A second TLS library can make a program panic at start, and doubles the security updates.
const FORBIDDEN_PACKAGES: [&str; 4] = ["ring", "openssl-sys", "native-tls", "bincode"];

/// Dependencies that neither [`ALLOWED_DEPENDENCIES`] nor [`CORE_PACKAGES`] lists.
pub(super) fn forbidden_dependencies(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for member in &tree.crates {
        let manifest = format!("{}/Cargo.toml", member.directory);
        let Some((_, allowed)) = ALLOWED_DEPENDENCIES.iter().find(|(name, _)| *name == member.name)
        else {
            findings.push(format!(
                "{manifest}: add {} and its allowed dependencies to xtask/src/tidy/dependencies.rs",
                member.name
            ));
            continue;
        };
        for dependency in &member.dependencies {
            let is_in_workspace = ALLOWED_DEPENDENCIES.iter().any(|(name, _)| name == dependency);
            if is_in_workspace && !allowed.contains(&dependency.as_str()) {
                findings.push(format!(
                    "{manifest}: {} must not depend on {dependency}: move the shared code to a crate that both may use",
                    member.name
                ));
            }
            if member.name == "tenure-core"
                && !is_in_workspace
                && !CORE_PACKAGES.contains(&dependency.as_str())
            {
                findings.push(format!(
                    "{manifest}: tenure-core must not depend on {dependency}: take its results as arguments"
                ));
            }
        }
    }
    findings
}

/// Dependencies of the product on test code. Dependencies of its tests do not count.
pub(super) fn dependencies_on_test_code(tree: &Tree) -> Vec<Finding> {
    let (product, others): (Vec<_>, Vec<_>) =
        tree.crates.iter().partition(|member| member.directory.starts_with("crates/"));
    let mut findings = Vec::new();
    for member in product {
        for other in others.iter().filter(|other| member.dependencies.contains(&other.name)) {
            findings.push(format!(
                "{}/Cargo.toml: {} must not depend on {}: move what it needs to `crates`",
                member.directory, member.name, other.directory
            ));
        }
    }
    findings
}

pub(super) fn forbidden_packages(tree: &Tree) -> Vec<Finding> {
    let present = FORBIDDEN_PACKAGES.iter().filter(|name| tree.packages.contains(**name));
    present
        .map(|name| format!("Cargo.toml: {name} is forbidden: find the package that requires it with `cargo tree -i {name}`, and enable its aws-lc-rs feature"))
        .collect()
}
