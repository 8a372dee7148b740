//! The keys of stored incidents. A key is `COUNTDOWN.KIND.HASH`: the newest sorts first,
//! and all servers give one change the same key.

use tenure_api::{Incident, IncidentKind};
use tenure_core::{RequestKey, RowKey, WallTime};

pub(super) fn key_of(incident: &Incident) -> RowKey {
    let Incident { at, kind, name, owner, token, duration, .. } = incident;
    let hash = RequestKey::of(&[
        name.as_str().as_bytes(),
        owner.as_str().as_bytes(),
        &token.map_or(0, |token| token.get()).to_le_bytes(),
        &duration.get().as_micros().to_le_bytes(),
    ]);
    RowKey::new(format!("{}.{kind}.{}", start_of(at.0), hash.letters())).expect("the key is short")
}

/// Sorts after the keys of later incidents, and before all others.
pub(super) fn start_of(at: WallTime) -> String {
    format!("{:016x}", !at.0)
}

pub(super) fn parse(key: &RowKey) -> Option<(WallTime, IncidentKind)> {
    let mut parts = key.as_str().split('.');
    let countdown = u64::from_str_radix(parts.next()?, 16).ok()?;
    Some((WallTime(!countdown), IncidentKind::named(parts.next()?)))
}
