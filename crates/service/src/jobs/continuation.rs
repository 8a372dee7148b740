//! What a waiting start carries from one request to the next, so that any server can continue it.

use std::fmt;
use std::time::Duration;

use tenure_api::{BadReason, StartJobRequest};
use tenure_core::job::{Place, Wait};
use tenure_core::{Acquire, Attributes, Purpose, RequestId, RequestName, WallTime, limits};

use crate::Error;

/// How much longer than its start a place would wait. The start ends it, by date and not by machine time.
const PLACE_SLACK: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Continuation {
    pub(crate) until: WallTime,
    /// Its place in the queue, and the number in the request id of that.
    pub(crate) place: Option<(Place, u64)>,
}

impl Continuation {
    pub(crate) fn new(wait: Wait, place_id: u64) -> Self {
        Continuation { until: wait.until, place: wait.place.map(|place| (place, place_id)) }
    }

    pub(crate) fn of(request: &StartJobRequest) -> Result<Option<Self>, Error> {
        let Some(text) = &request.continuation else { return Ok(None) };
        Self::parse(text).map(Some).ok_or_else(|| {
            let detail = "`continuation` must be that of the previous response";
            Error::field("continuation", BadReason::Syntax, detail)
        })
    }

    /// Turns the acquire of a start into the one that takes its place, or returns to it.
    pub(crate) fn acquire_place(&self, start: Acquire, now: WallTime) -> Option<Acquire> {
        let (place, id) = self.place?;
        let id = RequestId::new(format!("place-{id:016x}")).expect("a word and a number are an id");
        let (purpose, place) = (Some(Purpose::Job), Some(place));
        Some(Acquire {
            wait: (self.until.since(now) + PLACE_SLACK).min(limits::WAIT_MAX),
            request: RequestName::Client(id),
            attributes: Attributes { purpose, place, has_not_begun: true, ..start.attributes },
            start: None,
            ..start
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let numbers: Vec<u64> =
            text.splitn(4, '.').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let (until, place) = match numbers[..] {
            [until] => (until, None),
            [until, group, standby, id] => {
                (until, Some((Place { group, is_standby: standby == 1 }, id)))
            }
            _ => return None,
        };
        Some(Continuation { until: WallTime(until), place })
    }
}

impl fmt::Display for Continuation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.until.0)?;
        self.place.map_or(Ok(()), |(place, id)| {
            write!(f, ".{}.{}.{id}", place.group, u8::from(place.is_standby))
        })
    }
}
