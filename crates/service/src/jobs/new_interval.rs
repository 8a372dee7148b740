//! Lets a new interval count from the last run, even if the period of that run's schedule has not ended.
//!
//! The rules do that only while machines disagree about the schedule, and they cannot change without a new format version.
//! So if such a period holds a start back, the server declares a *twin* of the start's interval, which is a nanosecond
//! longer, and submits the start again. The rules see a disagreement, and decide by the start's own interval. Responses
//! and views leave this disagreement out.

use std::time::Duration;

use tenure_core::job::{JobAction, Schedule, Start, StartAnswer, Warning};

const TWIN_DIFFERENCE: Duration = Duration::from_nanos(1);

/// What to execute before the start is submitted again; `None`: the answer is final.
pub(crate) fn twin_declaration(start: &Start, answer: &StartAnswer) -> Option<JobAction> {
    let (Schedule::Every(every), Some(Warning::LongerInterval)) =
        (&start.schedule, &answer.warning)
    else {
        return None;
    };
    let schedule = Schedule::Every(*every + TWIN_DIFFERENCE);
    Some(JobAction::Declare(Start { schedule, terms: None, ..start.clone() }, start.terms?))
}

pub(super) fn are_twins(one: &Schedule, other: &Schedule) -> bool {
    matches!((one, other), (Schedule::Every(one), Schedule::Every(other)) if one.abs_diff(*other) == TWIN_DIFFERENCE)
}
