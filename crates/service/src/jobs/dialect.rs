//! Reads an expression as the cron of Linux does, and tells where other schedulers differ.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};

/// Longest cron expression in bytes.
const EXPRESSION_BYTES_MAX: usize = 512;
/// The fields from the last to the first, with their values.
const FIELDS: [(&str, &str); 6] = [
    ("weekday", "0 to 7, or SUN to SAT"),
    ("month", "1 to 12, or JAN to DEC"),
    ("day of the month", "1 to 31"),
    ("hour", "0 to 23"),
    ("minute", "0 to 59"),
    ("second", "0 to 59"),
];
/// For each of the [`FIELDS`], the number of its values, and the unit of a duration if there is one.
const STEPS: [(u32, Option<char>); 6] = [
    (7, Some('d')),
    (12, None),
    (31, Some('d')),
    (24, Some('h')),
    (60, Some('m')),
    (60, Some('s')),
];

/// Takes an expression in lower case, with single spaces. The error says what is wrong with it.
pub(super) fn parse(expression: &str) -> Result<Cron, String> {
    if expression.len() > EXPRESSION_BYTES_MAX
        || !expression.bytes().all(|byte| matches!(byte, b' '..=b'~'))
    {
        return Err(format!(
            "it must have only ASCII characters, and at most {EXPRESSION_BYTES_MAX}"
        ));
    }
    let fields: Vec<&str> = expression.split(' ').collect();
    match fields[..] {
        [name] if name.starts_with('@') => parser(false).parse(name).map_err(|_| {
            "a name must be @hourly, @daily, @midnight, @weekly, @monthly or @yearly".into()
        }),
        ["@every", interval] => Err(format!("for an interval, use `every` {interval:.20}")),
        [first, ..] if first.contains("tz=") => Err("give the zone in `time_zone`".into()),
        [_, _, day, _, weekday] | [_, _, _, day, _, weekday] => {
            let parsed = parser(needs_both_days(day, weekday)).parse(expression);
            parsed.map_err(|why| invalid_field(&fields).unwrap_or_else(|| why.to_string()))
        }
        _ => Err("it needs five fields, such as '15 2 * * *', or six with seconds first".into()),
    }
}

/// Takes an expression that [`parse`] accepts.
pub(super) fn warning(expression: &str) -> Option<String> {
    let fields: Vec<&str> = expression.split(' ').collect();
    let [.., day, _, weekday] = fields[..] else { return None };
    let is_limited = |field| !matches!(field, "*" | "?" | "*/1");
    let days = || weekday.split(',').filter_map(|part| part.split(['#', '/']).next());
    let meaning = if is_limited(day) && is_limited(weekday) && !weekday.starts_with('+') {
        match needs_both_days(day, weekday) {
            true => {
                "runs on days that match both day fields, as in cron; in Kubernetes one is enough"
            }
            false => {
                "runs on days that match either day field, as in cron; Spring and APScheduler need both"
            }
        }
    } else if day == "?" && days().any(|days| days.contains(|it: char| it.is_ascii_digit())) {
        "has 1 for Monday, as in cron; in Quartz 1 is Sunday. Write names, such as MON-FRI"
    } else if days().any(|days| matches!(days, "0-1" | "0-2" | "0-3" | "0-4" | "0-5")) {
        "has 0 for Sunday, as in cron; in APScheduler 0 is Monday. Write names, such as MON-FRI"
    } else {
        return None;
    };
    Some(format!("the schedule '{expression}' {meaning}"))
}

/// A step begins anew with each cycle of its field, so `*/90` in the minutes means every hour.
pub(super) fn step_warning(expression: &str) -> Option<String> {
    let mut fields = expression.rsplit(' ').zip(FIELDS).zip(STEPS);
    fields.find_map(|((field, (name, _)), (values, unit))| {
        let mut steps = field.split(',').filter_map(|part| part.split_once('/')?.1.parse().ok());
        let step: u32 = steps.find(|step| *step > values)?;
        let example = unit.map_or(format!("{}d", u64::from(step) * 30), |unit| format!("{step}{unit}"));
        Some(format!(
            "the schedule '{expression}' has the step {step}, but the {name} has only {values} values, so only the first one matches; for an interval, use `every` {example}"
        ))
    })
}

/// In cron, `*/2` does not make the two fields alternatives.
fn needs_both_days(day: &str, weekday: &str) -> bool {
    day.starts_with('*') || weekday.starts_with('*')
}

fn parser(needs_both_days: bool) -> CronParser {
    let builder = CronParser::builder().sloppy_ranges(true).dom_and_dow(needs_both_days);
    builder.fixed_time_rule(FixedTimeRule::NoWildcard).build()
}

/// The errors of the library name no field, so each is parsed alone.
fn invalid_field(fields: &[&str]) -> Option<String> {
    (0..fields.len()).rev().zip(FIELDS).find_map(|(index, (name, values))| {
        let mut alone = vec!["*"; fields.len()];
        alone[index] = fields[index];
        parser(false).parse(&alone.join(" ")).err()?;
        Some(format!("the {name} '{:.20}' is invalid; its values are {values}", fields[index]))
    })
}
