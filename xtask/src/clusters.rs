//! Runs `tenure vet` on a cluster of each database: the conformance suite, races of many writers, and injected faults.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use tenure_test_databases::{CLUSTERS, ClusterKind};

use crate::step::program_path;
use crate::{Outcome, rust_tests, servers};

/// Time limit for all tests with faults, longer than the default: all servers of a cluster share one machine, and
/// `tenure vet` skips the tests that are left when the time is over.
const FAULTS_MAX: &str = "3m";

/// A row of the table, and the failures that are printed below the table.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Row {
    cluster: String,
    version: String,
    pub(crate) passed: String,
    skipped: String,
    pub(crate) failures: Vec<String>,
}

/// Arguments: `[--program PATH] [NAME…]`.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let (program, names) = match arguments {
        ["--program", program, names @ ..] => (Some(PathBuf::from(program)), names),
        names => (None, names),
    };
    let clusters = find_clusters(names)?;
    let databases: Vec<&str> = clusters.iter().map(|cluster| cluster.database).collect();
    servers::install_named(&databases)?;
    let program = match program {
        Some(program) => program,
        None => {
            rust_tests::build_program(root)?;
            program_path("debug", "tenure")
        }
    };
    let mut rows = Vec::new();
    for cluster in clusters {
        eprintln!("testing {}", cluster.name);
        rows.push(test_cluster(cluster, &program).unwrap_or_else(|why| Row {
            cluster: cluster.name.to_owned(),
            passed: "none".to_owned(),
            failures: vec![why],
            ..Row::default()
        }));
    }
    print!("{}", table(&rows));
    let failures = rows.iter().flat_map(|row| row.failures.iter().map(|why| (&row.cluster, why)));
    let failures: Vec<String> =
        failures.map(|(cluster, why)| format!("{cluster}: {why}")).collect();
    if failures.is_empty() { Ok(()) } else { Err(format!("\n{}", failures.join("\n"))) }
}

fn find_clusters(names: &[&str]) -> Result<Vec<&'static ClusterKind>, String> {
    let all = CLUSTERS.map(|cluster| cluster.name);
    let find = |name: &&str| {
        named(name)
            .ok_or_else(|| format!("unknown cluster `{name}`, available are {}", all.join(", ")))
    };
    let names = if names.is_empty() { &all[..] } else { names };
    names.iter().map(find).collect()
}

/// The cluster with this name.
pub(crate) fn named(name: &str) -> Option<&'static ClusterKind> {
    const ALL: &[ClusterKind] = &CLUSTERS;
    ALL.iter().find(|cluster| cluster.name == name)
}

/// Starts the cluster, runs `tenure vet` on it, and stops it.
fn test_cluster(cluster: &ClusterKind, program: &Path) -> Result<Row, String> {
    let running_cluster = cluster.start().map_err(|error| error.to_string())?;
    let report = vet(program, &running_cluster.running.url)?;
    Ok(parse_report(cluster.name, running_cluster.version, &report))
}

/// The report of `tenure vet` on a database.
pub(crate) fn vet(program: &Path, url: &str) -> Result<Value, String> {
    let mut vet = Command::new(program);
    vet.args(["vet", "--json", "--for", FAULTS_MAX]).env("TENURE_STORE", url);
    let output = vet.stderr(Stdio::piped()).output().map_err(|error| error.to_string())?;
    serde_json::from_slice(&output.stdout)
        .map_err(|_| String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

/// Converts a report of `tenure vet --json`.
pub(crate) fn parse_report(cluster: &str, version: String, report: &Value) -> Row {
    let findings = |kind: &str| report[kind].as_array().cloned().unwrap_or_default();
    let all = [findings("promises"), findings("faults")].concat();
    let text = |finding: &Value, field: &str| finding[field].as_str().unwrap_or("?").to_owned();
    // Grouped by reason, because most reasons apply to several tests.
    let mut skipped: Vec<(String, Vec<String>)> = Vec::new();
    let mut failures = Vec::new();
    let mut passed = 0;
    for finding in &all {
        let (name, why) = (text(finding, "name").replace('_', " "), text(finding, "why"));
        match finding["verdict"].as_str() {
            Some("holds") => passed += 1,
            Some("not_tried" | "does_not_apply") => {
                let what = finding["fault"].as_str().map_or(name, str::to_owned);
                let index = skipped.iter().position(|(reason, _)| *reason == why);
                let index = index.unwrap_or_else(|| {
                    skipped.push((why, Vec::new()));
                    skipped.len() - 1
                });
                if !skipped[index].1.contains(&what) {
                    skipped[index].1.push(what);
                }
            }
            _ => failures.push(format!("{name}: {why}")),
        }
    }
    if report["holds"] != true && failures.is_empty() {
        failures.push("`tenure vet` does not report that all checks passed".to_owned());
    }
    let skipped: Vec<String> =
        skipped.iter().map(|(why, what)| format!("{}: {why}", what.join(", "))).collect();
    Row {
        cluster: cluster.to_owned(),
        version,
        passed: format!("{passed} of {}", all.len()),
        skipped: if skipped.is_empty() { "–".to_owned() } else { skipped.join("; ") },
        failures,
    }
}

fn table(rows: &[Row]) -> String {
    let mut text = String::new();
    let mut line = |cluster: &str, version: &str, passed: &str, skipped: &str| {
        text += format!("{cluster:<16}{version:<10}{passed:<15}{skipped}").trim_end();
        text.push('\n');
    };
    line("CLUSTER", "VERSION", "CHECKS PASSED", "NOT TESTED");
    for row in rows {
        line(&row.cluster, &row.version, &row.passed, &row.skipped);
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn report_becomes_a_row_and_its_failures() {
        let (holds, broken, not) = ("holds", "broken", "does_not_apply");
        let mut report = json!({
            "holds": true,
            "promises": [{ "name": "a_b", "verdict": holds }],
            "faults": [
                { "name": "c", "fault": "race", "verdict": holds },
                { "name": "d", "fault": "cut", "verdict": not, "why": "no network" },
                { "name": "e", "fault": "cut", "verdict": not, "why": "no network" },
                { "name": "f", "fault": "late", "verdict": not, "why": "no network" },
            ],
        });
        let passing = parse_report("nats", "2.11.17".to_owned(), &report);
        assert_eq!((passing.passed.as_str(), passing.failures.len()), ("2 of 5", 0));
        let shown = table(&[passing]);
        assert_eq!(
            shown.lines().nth(1),
            Some("nats            2.11.17   2 of 5         cut, late: no network")
        );
        report["holds"] = false.into();
        report["promises"][0] =
            json!({ "name": "a_b", "verdict": broken, "why": "two writers won" });
        assert_eq!(parse_report("nats", String::new(), &report).failures, ["a b: two writers won"]);
    }
}
