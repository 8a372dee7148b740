//! The time zone of this machine.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};

const HALF_YEAR: Duration = Duration::from_secs(182 * 86_400);

/// For the program `tenure`: the IANA name of this machine's zone. `None` if it has none and is not UTC, as with a
/// copied /etc/localtime, or if `TZ` is wrong.
pub fn host_time_zone() -> Option<String> {
    let zone = match (TimeZone::try_system(), std::env::var("TZ")) {
        (Ok(zone), _) => zone,
        // A container may have no files of zones.
        (Err(_), Ok(name)) => TimeZoneDatabase::bundled().get(name.trim_start_matches(':')).ok()?,
        (Err(_), Err(_)) => TimeZone::UTC,
    };
    let now = Timestamp::try_from(SystemTime::now()).ok()?;
    let is_utc = zone.to_offset(now) == Offset::UTC && zone.following(now).next().is_none();
    // UTC has many names, which would count as different schedules.
    if is_utc { Some("UTC".to_owned()) } else { true_name(&zone, now).map(str::to_owned) }
}

/// Seconds by which the zone is ahead of UTC, now and in the other season.
pub(crate) fn utc_offsets() -> Option<[i32; 2]> {
    let (zone, now) = (TimeZone::try_system().ok()?, SystemTime::now());
    let offset_at = |time: SystemTime| Some(zone.to_offset(time.try_into().ok()?).seconds());
    Some([offset_at(now)?, offset_at(now + HALF_YEAR)?])
}

/// A file that is mounted over the link /etc/localtime replaces the link's target, and so has the name of another zone.
fn true_name(zone: &TimeZone, now: Timestamp) -> Option<&str> {
    let name = zone.iana_name()?;
    let Ok(named) = TimeZoneDatabase::bundled().get(name) else { return Some(name) };
    let seasons = [now, now.checked_sub(HALF_YEAR).unwrap_or(now)];
    seasons.iter().all(|at| named.to_offset(*at) == zone.to_offset(*at)).then_some(name)
}
