//! Draws figures as a bar chart in SVG.

use std::fmt::Write;

use crate::markdown::grouped;

/// All lengths are in pixels.
const LINE_HEIGHT: usize = 20;
const BAR_LENGTH_MAX: f64 = 520.0;
/// Of the first bar of a group, and of the others.
const COLORS: [&str; 2] = ["#0969da", "#8c959f"];

/// A heading, and the name and value of each bar. The texts must not need escaping.
pub(crate) type BarGroup = (String, Vec<(&'static str, f64)>);

/// Horizontal bars, all to one scale.
pub(crate) fn bars(title: &str, groups: &[BarGroup]) -> String {
    let highest = groups.iter().flat_map(|(_, bars)| bars).map(|bar| bar.1).fold(1.0, f64::max);
    let mut lines = vec![format!(r#"<text font-size="16" font-weight="600">{title}</text>"#)];
    for (heading, bars) in groups {
        lines.push(format!(r#"<text y="3" font-weight="600">{heading}</text>"#));
        for (index, (name, value)) in bars.iter().enumerate() {
            let (length, color) = (BAR_LENGTH_MAX * value / highest, COLORS[index.min(1)]);
            let bar =
                format!(r#"<rect x="70" y="-12" width="{length:.0}" height="14" fill="{color}"/>"#);
            let label = format!(r#"<text x="76" dx="{length:.0}">{}</text>"#, grouped(*value));
            lines.push(format!(r#"<text x="12">{name}</text>{bar}{label}"#));
        }
    }
    let size = format!(r#"width="680" height="{}""#, LINE_HEIGHT * (lines.len() + 1));
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="system-ui, sans-serif" font-size="13">
  <rect {size} rx="8" fill="#f6f8fa"/>
"##
    );
    for (number, line) in (1..).zip(lines) {
        let _ =
            writeln!(svg, r#"  <g transform="translate(20 {})">{line}</g>"#, LINE_HEIGHT * number);
    }
    svg + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_groups_have_one_scale() {
        let svg = bars("", &[4e3, 1e3].map(|value| (String::new(), vec![("Tenure", value)])));
        assert!(svg.contains(r#"width="520""#) && svg.contains(r#"width="130""#), "{svg}");
    }
}
