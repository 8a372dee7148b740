//! Rules for pages: what they must document, titles and links.

use std::collections::BTreeSet;

use super::Finding;
use super::tree::{File, Tree};

const ARCHITECTURE: &str = "ARCHITECTURE.md";
const HTTP_API: &str = "docs/reference/http-api.md";
const MONITORING: &str = "docs/reference/monitoring.md";
/// Source files that register metrics.
const METRICS_SOURCE: &str = "crates/server/src/metrics/";
/// Code before the name of a metric where it is registered.
const METRIC_PREFIXES: [&str; 3] = ["r,", "name:", "encode_descriptor("];

/// Crates that are missing from the code map.
pub(super) fn unlisted_crates(tree: &Tree) -> Vec<Finding> {
    let page = tree.file(ARCHITECTURE).map_or("", |file| file.text.as_str());
    let missing =
        tree.crates.iter().filter(|member| !page.contains(&format!("`{}`", member.directory)));
    missing
        .map(|member| format!("{ARCHITECTURE}: add `{}` to the code map", member.directory))
        .collect()
}

/// Top-level folders that are missing from the code map.
pub(super) fn unlisted_folders(tree: &Tree) -> Vec<Finding> {
    let page = tree.file(ARCHITECTURE).map_or("", |file| file.text.as_str());
    let folders: BTreeSet<&str> =
        tree.files.iter().filter_map(|file| Some(file.path.split_once('/')?.0)).collect();
    let missing = folders.into_iter().filter(|folder| !page.contains(&format!("| `{folder}` |")));
    missing.map(|folder| format!("{ARCHITECTURE}: add `{folder}` to the code map")).collect()
}

/// Routes, log events and metrics that are not documented, and log lines without an event.
pub(super) fn undocumented(tree: &Tree) -> Vec<Finding> {
    [undocumented_routes(tree), undocumented_events(tree), undocumented_metrics(tree)].concat()
}

fn undocumented_metrics(tree: &Tree) -> Vec<Finding> {
    let page = tree.file(MONITORING).map_or("", |file| file.text.as_str());
    let files = tree.rust_files().filter(|file| file.path.starts_with(METRICS_SOURCE));
    let names: BTreeSet<&str> = files.flat_map(|file| metric_names(&file.text)).collect();
    let missing = names.into_iter().filter(|name| !page.contains(&format!("`{name}")));
    missing.map(|name| format!("{MONITORING}: document the metric `{name}`")).collect()
}

fn metric_names(text: &str) -> impl Iterator<Item = &str> {
    let registrations =
        METRIC_PREFIXES.into_iter().flat_map(move |prefix| text.split(prefix).skip(1));
    let names =
        registrations.filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next());
    names.filter(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '_'))
}

fn undocumented_events(tree: &Tree) -> Vec<Finding> {
    let page = tree.file(MONITORING).map_or("", |file| file.text.as_str());
    let mut findings = Vec::new();
    let is_code = |file: &&File| file.path.starts_with("crates/") && file.path.contains("/src/");
    for file in tree.rust_files().filter(is_code) {
        for line in file.text.split("tracing::").skip(1).filter_map(log_arguments) {
            let Some(rest) = line.strip_prefix("event") else {
                findings.push(format!("{}: begin each log line with its `event`", file.path));
                continue;
            };
            // The value of a variable is not known here.
            let name = rest.strip_prefix(" = \"").and_then(|rest| rest.split('"').next());
            if name.is_some_and(|name| !page.contains(&format!("`{name}`"))) {
                let name = name.unwrap_or_default();
                findings.push(format!("{MONITORING}: document the event `{name}`"));
            }
        }
    }
    findings
}

/// The arguments of a log macro, if `rest` begins with one.
fn log_arguments(rest: &str) -> Option<&str> {
    let levels = ["error!(", "warn!(", "info!(", "debug!("];
    levels.iter().find_map(|level| rest.strip_prefix(level)).map(str::trim_start)
}

fn undocumented_routes(tree: &Tree) -> Vec<Finding> {
    let page = tree.file(HTTP_API).map_or("", |file| file.text.as_str());
    let server = tree.rust_files().filter(|file| file.path.starts_with("crates/server/src/"));
    let routes: BTreeSet<&str> = server.flat_map(|file| routes(&file.text)).collect();
    let missing = routes.into_iter().filter(|route| !page.contains(&format!("/{route}`")));
    missing.map(|route| format!("{HTTP_API}: document `/{route}`")).collect()
}

/// Pages without exactly one title, and broken links.
pub(super) fn broken_pages(tree: &Tree) -> Vec<Finding> {
    tree.pages().flat_map(|page| broken_page(page, tree)).collect()
}

fn broken_page(page: &File, tree: &Tree) -> Vec<Finding> {
    let prose = without_code(&page.text);
    let mut findings = Vec::new();
    let titles = prose.lines().filter(|line| line.starts_with("# ")).count();
    if titles != 1 {
        findings
            .push(format!("{}: {titles} titles: one `# Title` at the top, `##` below", page.path));
    }
    for target in links(&prose).filter(|target| !is_valid_link(target, page, tree)) {
        findings
            .push(format!("{}: the link to {target} is broken: correct or delete it", page.path));
    }
    findings
}

/// Paths in the annotations that the OpenAPI document is generated from.
fn routes(text: &str) -> impl Iterator<Item = &str> {
    let annotations = text.split("path = \"/").skip(1);
    annotations.filter_map(|rest| rest.split('"').next())
}

/// Removes fenced code, in which `#` is no heading and `](` no link.
fn without_code(text: &str) -> String {
    let mut fenced = false;
    let mut prose = String::new();
    for line in text.lines() {
        let is_fence = line.trim_start().starts_with("```");
        fenced ^= is_fence;
        if !fenced && !is_fence {
            prose.push_str(line);
            prose.push('\n');
        }
    }
    prose
}

fn links(prose: &str) -> impl Iterator<Item = &str> {
    prose.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

fn is_valid_link(target: &str, page: &File, tree: &Tree) -> bool {
    if target.starts_with("https://")
        || target.starts_with("http://")
        || target.starts_with("mailto:")
    {
        return true;
    }
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if path.is_empty() { page.path.clone() } else { resolve_path(&page.path, path) };
    let file = tree.file(&path);
    let is_directory = || tree.files.iter().any(|file| file.path.starts_with(&format!("{path}/")));
    match file {
        Some(file) => anchor.is_empty() || has_heading(&file.text, anchor),
        None => anchor.is_empty() && is_directory(),
    }
}

/// The path in the repository for a relative link on the page `from`.
fn resolve_path(from: &str, target: &str) -> String {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in target.trim_end_matches('/').split('/') {
        match part {
            "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

fn has_heading(text: &str, anchor: &str) -> bool {
    let prose = without_code(text);
    prose
        .lines()
        .filter_map(|line| line.strip_prefix('#'))
        .any(|rest| slug(rest.trim_start_matches('#')) == anchor)
}

/// The anchor of a heading, as GitHub generates it.
fn slug(heading: &str) -> String {
    let kept = heading
        .trim()
        .chars()
        .filter(|letter| letter.is_alphanumeric() || [' ', '-', '_'].contains(letter));
    kept.map(|letter| if letter == ' ' { '-' } else { letter.to_ascii_lowercase() }).collect()
}
