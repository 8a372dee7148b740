//! The report, as text and as JSON.

use std::time::Duration;

use serde::Serialize;
use tenure_api::brief;
use tenure_store::vet::{Finding, Latency, Report, Verdict};
use tenure_store::{Capabilities, Reads, Survives};

use crate::failure::Failure;
use crate::output::{Cell, Output, Style};

/// Label of a headline. The warnings of some drivers begin with it, too.
const EFFICIENCY_ONLY: &str = "efficiency only: ";

/// What `--json` prints.
#[derive(Serialize)]
pub(super) struct JsonReport<'a> {
    url: &'a str,
    driver: &'a str,
    prefix: &'a str,
    holds: bool,
    efficiency_only: bool,
    capabilities: JsonCapabilities<'a>,
    promises: Vec<JsonFinding<'a>>,
    faults: Vec<JsonFinding<'a>>,
    latencies: Vec<JsonLatency<'a>>,
    left_behind: Option<&'a str>,
    interrupted: bool,
    took: f64,
}

#[derive(Serialize)]
struct JsonCapabilities<'a> {
    native_watch: bool,
    native_publish: bool,
    total_order: bool,
    reads: &'static str,
    survives: &'static str,
    value_bytes_max: usize,
    warnings: &'a [String],
}

#[derive(Serialize)]
struct JsonFinding<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    fault: Option<&'static str>,
    verdict: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<&'a str>,
}

/// In seconds.
#[derive(Serialize)]
struct JsonLatency<'a> {
    operation: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    samples: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    p50: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    p99: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<&'a str>,
}

impl<'a> JsonReport<'a> {
    pub(super) fn of(report: &'a Report) -> Self {
        JsonReport {
            url: &report.url,
            driver: report.capabilities.driver,
            prefix: &report.prefix,
            holds: report.holds(),
            efficiency_only: report.capabilities.is_efficiency_only(),
            capabilities: JsonCapabilities::of(&report.capabilities),
            promises: report.promises.iter().map(JsonFinding::of).collect(),
            faults: report.faults.iter().map(JsonFinding::of).collect(),
            latencies: report.latencies.iter().map(JsonLatency::of).collect(),
            left_behind: report.left_behind.as_deref(),
            interrupted: report.was_interrupted,
            took: report.took.as_secs_f64(),
        }
    }
}

impl<'a> JsonCapabilities<'a> {
    fn of(capabilities: &'a Capabilities) -> Self {
        JsonCapabilities {
            native_watch: capabilities.native_watch,
            native_publish: capabilities.native_publish,
            total_order: capabilities.total_order,
            reads: match capabilities.reads {
                Reads::Fresh => "fresh",
                Reads::MayBeStale => "may_be_stale",
            },
            survives: match capabilities.survives {
                Survives::Nothing => "nothing",
                Survives::Restart => "restart",
                Survives::Failover => "failover",
            },
            value_bytes_max: capabilities.value_bytes_max,
            warnings: &capabilities.warnings,
        }
    }
}

impl<'a> JsonFinding<'a> {
    fn of(finding: &'a Finding) -> Self {
        let verdict = match &finding.verdict {
            Verdict::Holds => "holds",
            Verdict::Broken(_) => "broken",
            Verdict::NotTried(_) => "not_tried",
            Verdict::DoesNotApply(_) => "does_not_apply",
        };
        let fault = finding.fault.map(|fault| fault.name());
        JsonFinding { name: finding.name, fault, verdict, why: why(&finding.verdict) }
    }
}

impl<'a> JsonLatency<'a> {
    fn of((operation, latency): &'a (&'static str, Result<Latency, String>)) -> Self {
        let taken = latency.as_ref().ok();
        let seconds = |of: fn(&Latency) -> Duration| taken.map(|taken| of(taken).as_secs_f64());
        JsonLatency {
            operation,
            samples: taken.map(|taken| taken.samples),
            p50: seconds(|taken| taken.p50),
            p99: seconds(|taken| taken.p99),
            max: seconds(|taken| taken.max),
            why: latency.as_ref().err().map(String::as_str),
        }
    }
}

/// Prints the report as text: the verdict first, details below.
pub(super) fn show(report: &Report, out: &Output) -> Result<(), Failure> {
    out.cells(&[Cell::new(format!("{}:", report.url), Style::Strong), headline(report)])?;
    labels(report, out)?;
    show_total("checks", &report.promises, out)?;
    let is_notable = |finding: &&Finding| out.verbose || finding.verdict != Verdict::Holds;
    show_findings(report.promises.iter().filter(is_notable), out)?;
    show_total("faults", &report.faults, out)?;
    show_findings(&report.faults, out)?;
    latencies(report, out)?;
    if let Some(why) = &report.left_behind {
        let left = format!("rows may be left under {} ({why}): delete them", report.prefix);
        out.cells(&[Cell::new(left, Style::Alert)])?;
    }
    out.cells(&[Cell::new(format!("took {}", brief(report.took)), Style::Faint)])
}

/// The worst finding, or that all checks passed.
fn headline(report: &Report) -> Cell {
    if report.was_interrupted {
        Cell::new("stopped before the end", Style::Alert)
    } else if report.is_broken() {
        Cell::new("NOT FIT", Style::Alert)
    } else if !report.holds() {
        Cell::new("no check failed, but not everything was tested", Style::Alert)
    } else if let Some(why) = weakness(&report.capabilities) {
        Cell::new(format!("{EFFICIENCY_ONLY}{why}"), Style::Alert)
    } else {
        Cell::new("all checks passed", Style::Good)
    }
}

/// Why locks in this database can only save duplicate work; `None` if they can protect data.
fn weakness(capabilities: &Capabilities) -> Option<&str> {
    let why = capabilities.warnings.first().map_or("a restart loses all locks", String::as_str);
    capabilities.is_efficiency_only().then(|| why.trim_start_matches(EFFICIENCY_ONLY))
}

/// Properties of the database.
fn labels(report: &Report, out: &Output) -> Result<(), Failure> {
    let capabilities = &report.capabilities;
    let survives = match capabilities.survives {
        Survives::Nothing => "nothing for sure",
        Survives::Restart => "a restart of the database, no failover",
        Survives::Failover => "the loss of a minority of its nodes",
    };
    let watch = if capabilities.native_watch { "notifications of the database" } else { "polling" };
    let messages =
        if capabilities.native_publish { "sent by the database" } else { "through rows" };
    let reads = match capabilities.reads {
        Reads::Fresh => "fresh",
        Reads::MayBeStale => "may be stale (decisions use conditional writes)",
    };
    for (what, value) in [
        ("survives", survives.to_owned()),
        ("watch", watch.to_owned()),
        ("messages", messages.to_owned()),
        ("reads", reads.to_owned()),
        ("values", format!("up to {} bytes", capabilities.value_bytes_max)),
    ] {
        out.cells(&[Cell::new(format!("{what:<9}"), Style::Faint), value.into()])?;
    }
    if capabilities.is_efficiency_only() {
        let means = "after a failure two clients may hold one lock: use such locks to avoid \
                     duplicate work, not to protect data";
        out.cells(&[Cell::new(means, Style::Alert)])?;
    }
    // The headline of a usable database already has the first warning.
    for warning in capabilities.warnings.iter().skip(usize::from(report.holds())) {
        out.cells(&["  -".into(), warning.into()])?;
    }
    Ok(())
}

fn show_total(what: &str, findings: &[Finding], out: &Output) -> Result<(), Failure> {
    let held = findings.iter().filter(|finding| finding.verdict == Verdict::Holds).count();
    let heading = format!("{held} of {} passed", findings.len());
    out.cells(&[Cell::new(format!("{what:<9}"), Style::Faint), heading.into()])
}

fn show_findings<'a>(
    findings: impl IntoIterator<Item = &'a Finding>,
    out: &Output,
) -> Result<(), Failure> {
    let mut last_reason = None;
    for finding in findings {
        show_finding(finding, out)?;
        // The same reason is printed once.
        let why = why(&finding.verdict);
        if let Some(why) = why.filter(|_| why != last_reason) {
            out.cells(&["            ".into(), Cell::new(why, Style::Faint)])?;
        }
        last_reason = why;
    }
    Ok(())
}

fn show_finding(finding: &Finding, out: &Output) -> Result<(), Failure> {
    let (mark, style) = match &finding.verdict {
        Verdict::Holds => ("holds", Style::Good),
        Verdict::Broken(_) => ("BROKEN", Style::Alert),
        Verdict::NotTried(_) => ("not tried", Style::Alert),
        Verdict::DoesNotApply(_) => ("not here", Style::Faint),
    };
    let fault = finding.fault.map(|fault| format!("[{fault}] ")).unwrap_or_default();
    let name = format!("{fault}{}", finding.name.replace('_', " "));
    out.cells(&["  ".into(), Cell::new(format!("{mark:<9}"), style), name.into()])
}

fn why(verdict: &Verdict) -> Option<&str> {
    match verdict {
        Verdict::Holds => None,
        Verdict::Broken(why) | Verdict::NotTried(why) | Verdict::DoesNotApply(why) => Some(why),
    }
}

fn latencies(report: &Report, out: &Output) -> Result<(), Failure> {
    let rows: Vec<_> = report
        .latencies
        .iter()
        .map(|(operation, latency)| match latency {
            Ok(taken) => vec![
                Cell::from(operation),
                Cell::from(taken.samples.to_string()),
                Cell::from(millis(taken.p50)),
                Cell::from(millis(taken.p99)),
                Cell::from(millis(taken.max)),
            ],
            Err(why) => vec![Cell::from(operation), Cell::new(why, Style::Alert)],
        })
        .collect();
    out.table(&["LATENCY IN MS", "SAMPLES", "P50", "P99", "MAX"], &rows)
}

/// Milliseconds with two decimals.
fn millis(span: Duration) -> String {
    format!("{:.2}", span.as_secs_f64() * 1_000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headline_is_the_worst_finding() {
        let mut capabilities = Capabilities {
            driver: "memory",
            native_watch: true,
            native_publish: true,
            total_order: true,
            reads: Reads::Fresh,
            survives: Survives::Nothing,
            value_bytes_max: 1,
            warnings: vec!["efficiency only: it forgets".into(), "another".into()],
            calls: Default::default(),
        };
        assert_eq!(weakness(&capabilities), Some("it forgets"));
        capabilities.warnings.clear();
        assert_eq!(weakness(&capabilities), Some("a restart loses all locks"));
        capabilities.survives = Survives::Restart;
        assert_eq!(weakness(&capabilities), None);
    }
}
