//! The keys of stored incidents, and which of them are deleted. A key is `COUNTDOWN.KIND.HASH`: the newest sorts first,
//! and all servers give one change the same key.

use std::collections::BTreeMap;

use tenure_api::{Incident, IncidentKind};
use tenure_core::{RequestKey, RowKey, WallTime};

/// Stored incidents of one kind.
pub(super) const STORED_MAX: usize = 1_000;
const HOUR_MILLIS: u64 = 3_600_000;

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

/// Those of the sorted keys that are too old or too many. The hours with the most incidents lose some, from their
/// middle: so a flood keeps its start and its end, and displaces nothing of a quiet night.
pub(super) fn surplus(keys: Vec<RowKey>, oldest: WallTime) -> Vec<RowKey> {
    let mut kinds: BTreeMap<IncidentKind, BTreeMap<u64, Vec<RowKey>>> = BTreeMap::new();
    let mut surplus = Vec::new();
    for key in keys {
        let Some((at, kind)) = parse(&key) else { continue };
        if at < oldest {
            surplus.push(key);
        } else {
            kinds.entry(kind).or_default().entry(at.0 / HOUR_MILLIS).or_default().push(key);
        }
    }
    for mut hours in kinds.into_values() {
        for _ in STORED_MAX..hours.values().map(Vec::len).sum() {
            // Of equal hours, the oldest.
            let fullest = hours.values_mut().rev().max_by_key(|keys| keys.len());
            surplus.extend(fullest.map(|keys| keys.remove(keys.len() / 2)));
        }
    }
    surplus
}
