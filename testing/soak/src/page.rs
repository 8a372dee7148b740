//! Draws the curves of all set-ups on one page of HTML.

use crate::curves::{Curves, Quantity};
use crate::scenario::Report;

/// The size of a plot in pixels, without its labels.
const WIDTH: f64 = 240.0;
const HEIGHT: f64 = 100.0;
const HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<title>Soak test</title>
<style>
body { font: 14px sans-serif; margin: 16px; color: #222; background: white }
h2 { margin: 16px 0 4px } pre { white-space: pre-wrap } .failed { color: #b00020 }
text { font-size: 11px } .title { font-size: 12px; font-weight: bold }
polyline { fill: none; stroke: currentColor; stroke-width: 1.3 } path { stroke: #777; fill: none }
.server0 { color: #0058a3 } .server1 { color: #e08000 } .server2 { color: #009e73 }
.orders { fill: white } .restart { fill: #f8d0d0; background: #f8d0d0 }
.clean-up { fill: #e0f2e0; background: #e0f2e0 } .overload { fill: #eee; background: #eee }
</style>
<h1>Soak test</h1>
<p>Lines: <b class="server0">server 1, the storage or the clients</b>, <b class="server1">server 2</b>,
<b class="server2">server 3</b>. Phases, with their names as tooltips: <span class="overload">overload</span>,
<span class="restart">restart</span>, <span class="clean-up">clean-up</span>. A dashed line begins a round.</p>
"#;

/// The whole page. It needs no other file.
pub fn render(reports: &[Report]) -> String {
    HEAD.to_owned() + &reports.iter().map(render_setup).collect::<String>()
}

fn render_setup(Report { setup, checks, curves }: &Report) -> String {
    let failures = escape(&checks.failures().collect::<Vec<_>>().join("\n"));
    let charts: String = curves.points.keys().map(|it| render_chart(curves, *it)).collect();
    let (summary, all) = (checks.summary(), escape(&checks.to_string()));
    format!(
        "<h2>{setup}</h2><details><summary>{summary}</summary><pre>{all}</pre></details>\n\
         <pre class='failed'>{failures}</pre>\n{charts}"
    )
}

fn render_chart(curves: &Curves, quantity: Quantity) -> String {
    let lines = &curves.points[&quantity];
    let end = lines.values().flatten().map(|point| point.0).fold(1.0, f64::max);
    let top = round_up(lines.values().flatten().map(|point| point.1).fold(1.0, f64::max));
    let mut plot = render_phases(curves, end);
    for (server, points) in lines.iter().rev() {
        let place = |(at, value): &(f64, f64)| {
            format!("{:.1},{:.1} ", at / end * WIDTH, (1.0 - value / top) * HEIGHT)
        };
        let points: String = points.iter().map(place).collect();
        plot += &format!("<polyline class='server{server}' points='{points}'/>");
    }
    let (width, height, title) = (WIDTH + 60.0, HEIGHT + 45.0, quantity.title());
    format!(
        "<svg width='{width}' height='{height}'><g transform='translate(55 22)'>{plot}\
         <path d='M0 0V{HEIGHT}H{WIDTH}'/><text class='title' y='-8'>{title}</text>\
         <g text-anchor='end'><text x='-4' y='8'>{top}</text><text x='-4' y='{HEIGHT}'>0</text>\
         <text x='{WIDTH}' y='{HEIGHT}' dy='13'>{end:.0} s</text></g></g></svg>\n"
    )
}

/// Each phase reaches to the right edge, and the next one covers the rest of it.
fn render_phases(curves: &Curves, end: f64) -> String {
    let phases = curves.phases.iter().filter(|(at, _)| *at < end).map(|(at, name)| {
        let class = ["clean-up", "restart", "orders"].into_iter().find(|it| name.contains(it));
        let (class, x) = (class.unwrap_or("overload"), at / end * WIDTH);
        let size = format!("width='{:.1}' height='{HEIGHT}'", WIDTH - x);
        format!("<rect class='{class}' x='{x:.1}' {size}><title>{name}</title></rect>")
    });
    let round =
        |at: &f64| format!("<path stroke-dasharray='3' d='M{:.1} 0V{HEIGHT}'/>", at / end * WIDTH);
    phases.chain(curves.rounds.iter().map(round)).collect()
}

/// The next higher number with one significant digit.
fn round_up(value: f64) -> f64 {
    let unit = 10_f64.powf(value.log10().floor());
    ((value / unit).floor() + 1.0) * unit
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
