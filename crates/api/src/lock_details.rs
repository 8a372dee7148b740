//! One lock with the API keys of its past grants. Programs construct [`HistoryView`], so it cannot gain a field.

use std::collections::BTreeMap;

use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::Value;
use tenure_core::{KeyName, Token};

use crate::lock::{HistoryView, LockView};

/// `GET /v1/locks/{name}`. Its JSON is that of the view, with `key` in each entry of `history`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockDetails {
    /// Holders, queue and history.
    pub view: LockView,
    keys: BTreeMap<Token, KeyName>,
}

#[derive(Serialize, Deserialize)]
struct PastGrant {
    #[serde(flatten)]
    view: HistoryView,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<KeyName>,
}

impl LockDetails {
    /// A view with the keys of its past grants, by their tokens.
    pub fn new(view: LockView, keys: BTreeMap<Token, KeyName>) -> Self {
        LockDetails { view, keys }
    }

    /// The API key that acquired a grant of the history; `None` if the grant ended before format version 8.
    pub fn key_of(&self, past: &HistoryView) -> Option<&KeyName> {
        self.keys.get(&past.token?)
    }
}

impl Serialize for LockDetails {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (view, mut map) = (&self.view, serializer.serialize_map(None)?);
        let with_key =
            |past: &HistoryView| PastGrant { view: past.clone(), key: self.key_of(past).cloned() };
        map.serialize_entry("name", &view.name)?;
        map.serialize_entry("state", &view.state)?;
        map.serialize_entry("kind", &view.kind)?;
        map.serialize_entry("permits", &view.permits)?;
        map.serialize_entry("latest_token", &view.latest_token)?;
        map.serialize_entry("opens_in", &view.opens_in)?;
        map.serialize_entry("holders", &view.holders)?;
        map.serialize_entry("queue_length", &view.queue_length)?;
        map.serialize_entry("queue", &view.queue)?;
        map.serialize_entry("history", &Vec::from_iter(view.history.iter().map(with_key)))?;
        add_optional(&mut map, "cursor", view.cursor.as_ref())?;
        add_optional(&mut map, "purpose", view.purpose)?;
        add_optional(&mut map, "standby", view.standby)?;
        add_optional(&mut map, "longest_wait", view.longest_wait)?;
        add_optional(&mut map, "overdue", view.overdue.then_some(true))?;
        add_optional(&mut map, "last_run", view.last_run.as_ref().map(with_key))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for LockDetails {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let view = LockView::deserialize(&json).map_err(de::Error::custom)?;
        let history = Vec::<PastGrant>::deserialize(&json["history"]).map_err(de::Error::custom)?;
        let keys = history.into_iter().filter_map(|past| past.view.token.zip(past.key)).collect();
        Ok(LockDetails { view, keys })
    }
}

fn add_optional<M: SerializeMap>(
    map: &mut M,
    name: &str,
    value: Option<impl Serialize>,
) -> Result<(), M::Error> {
    value.map_or(Ok(()), |value| map.serialize_entry(name, &value))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_string};

    use super::*;

    #[test]
    fn json_is_that_of_the_view_with_keys() {
        let old = json!({
            "token": 1, "owner": "o", "waited": 0, "held": 1.5, "ended": "released", "ended_ago": 2, "at": "",
        });
        let mut new = old.clone();
        (new["token"], new["key"]) = (json!(2), json!("ci"));
        let lock = json!({
            "name": "a", "state": "free", "kind": "plain", "permits": 1, "latest_token": 2, "opens_in": 0,
            "holders": [], "queue_length": 0, "queue": [], "history": [new, old], "cursor": "c", "purpose": "job",
            "standby": 1, "longest_wait": 3, "overdue": true, "last_run": new,
        });
        let details: LockDetails = from_value(lock).unwrap();
        let text = to_string(&details).unwrap();
        let around_keys = Vec::from_iter(text.split(r#","key":"ci""#));
        assert_eq!(around_keys.len(), 3);
        assert_eq!(around_keys.concat(), to_string(&details.view).unwrap());
    }
}
