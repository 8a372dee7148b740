//! Keeps the generated parts of `docs/reference/databases.md` and `docs/design/store.md` up to date.

use std::path::Path;

use crate::{DRIVERS, DriverInfo, Reads, Survives};

/// Writes the parts instead of comparing them.
const WRITE_DOCS: &str = "TENURE_WRITE_DOCS";
const COMMAND: &str = "TENURE_WRITE_DOCS=1 cargo test -p tenure-store --lib driver_info";
const END: &str = "<!-- end -->";

#[test]
fn generated_parts_are_up_to_date() {
    check_page("docs/design/store.md", &[("comparison", comparison())]);
    let drivers: Vec<_> = DRIVERS.iter().map(|info| (info.driver, facts(info))).collect();
    check_page("docs/reference/databases.md", &drivers);
}

/// Compares or writes these parts of a page, each given by its name and text.
fn check_page(file: &str, parts: &[(&str, String)]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    let page = std::fs::read_to_string(&path).expect("the page can be read");
    let generated =
        parts.iter().fold(page.clone(), |page, (name, text)| with_part(&page, name, text));
    if std::env::var_os(WRITE_DOCS).is_some() {
        std::fs::write(&path, &generated).expect("the page can be written");
        return;
    }
    assert!(page == generated, "{file} is out of date: {COMMAND}");
}

/// The page with `text` between the comment that names the part and the next [`END`].
fn with_part(page: &str, name: &str, text: &str) -> String {
    let begin = format!("<!-- generated: {name} -->");
    let parts = page.split_once(&begin).and_then(|(a, rest)| Some((a, rest.split_once(END)?.1)));
    let Some((before, after)) = parts else { panic!("add `{begin}` and `{END}` to the page") };
    format!("{before}{begin}\n\n{text}\n{END}{after}")
}

fn comparison() -> String {
    let head = "| driver | writes survive at best | changes | order of changes | messages | reads \
                | largest value, bytes |\n| --- | --- | --- | --- | --- | --- | ---: |\n";
    std::iter::once(head.to_owned()).chain(DRIVERS.iter().map(guarantees)).collect()
}

fn guarantees(info: &DriverInfo) -> String {
    let survives = match info.survives {
        Survives::Nothing => "nothing",
        Survives::Restart => "a restart",
        Survives::Failover => "a failover",
    };
    let reads = match info.reads {
        Reads::Fresh => "current",
        Reads::MayBeStale => "can be stale",
    };
    let DriverInfo { driver, value_bytes_max, .. } = info;
    let changes = if info.native_watch { "pushed" } else { "polled" };
    let messages = if info.native_publish { "pushed" } else { "stored" };
    let order = if info.total_order { "total" } else { "per key" };
    format!(
        "| `{driver}` | {survives} | {changes} | {order} | {messages} | {reads} | {value_bytes_max} |\n"
    )
}

/// A list of the facts that apply to this driver.
fn facts(info: &DriverInfo) -> String {
    // A driver without a port has no server, and so no version.
    let of_server = |text| if info.port.is_some() { text } else { "" };
    let (examples, options) = (quoted(info.examples), quoted(info.options));
    let facts = [
        ("URL", examples.as_str()),
        ("Options", options.as_str()),
        ("Oldest version", of_server(info.oldest)),
        ("Tested", of_server(info.tested)),
        ("Rejected", info.refused),
        ("Efficiency only", info.efficiency_only),
    ];
    let facts = facts.iter().filter(|(_, text)| !text.is_empty());
    facts.map(|(label, text)| item(label, text)).collect()
}

/// An item of a list. Several cases become a list of their own.
fn item(label: &str, text: &str) -> String {
    match text.contains("; ") {
        true => format!("- **{label}**:\n  - {}\n", text.replace("; ", "\n  - ")),
        false => format!("- **{label}**: {text}\n"),
    }
}

fn quoted(texts: &[&str]) -> String {
    texts.iter().map(|text| format!("`{text}`")).collect::<Vec<_>>().join(", ")
}
