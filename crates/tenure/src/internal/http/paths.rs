//! The paths of calls, with every segment encoded.

use serde::Serialize;
use serde_json::Value;
use tenure_core::resource::Name;
use tenure_core::{KeyName, LockName, RowKey, RowName};

use crate::internal::url::encode;

/// A path with the query string of the fields that are set.
pub(crate) fn query(path: &str, fields: &impl Serialize) -> String {
    let value = serde_json::to_value(fields).expect("the types of the wire are JSON");
    let pairs: Vec<String> = (value.as_object().into_iter().flatten())
        .filter_map(|(name, value)| match value {
            Value::Null => None,
            Value::String(text) => Some(format!("{name}={}", encode(text))),
            other => Some(format!("{name}={}", encode(&other.to_string()))),
        })
        .collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

/// `verb` is empty or begins with a slash, here and below.
pub(crate) fn lock(name: &LockName, verb: &str) -> String {
    format!("/v1/locks/{}{verb}", encode(name.as_str()))
}

pub(crate) fn job(name: &LockName, verb: &str) -> String {
    format!("/v1/jobs/{}{verb}", encode(name.as_str()))
}

pub(crate) fn schedule_wait(name: &LockName) -> String {
    format!("/v1/schedules/{}/wait", encode(name.as_str()))
}

pub(crate) fn wait_chain(name: &LockName) -> String {
    format!("/v1/wait_chains/{}", encode(name.as_str()))
}

pub(crate) fn resource(name: &Name, verb: &str) -> String {
    format!("/v1/resources/{}/{}{verb}", name.kind(), encode(name.id().as_str()))
}

pub(crate) fn key(name: &KeyName, verb: &str) -> String {
    format!("/v1/keys/{}{verb}", encode(name.as_str()))
}

pub(crate) fn row(name: &RowName) -> String {
    format!("/v1/tables/{}/rows/{}", name.table(), encode(name.key().as_str()))
}

pub(crate) fn consumer(name: &RowKey) -> String {
    format!("/v1/consumers/{}", encode(name.as_str()))
}

#[cfg(test)]
mod tests {
    use tenure_api::{LocksQuery, SortName};
    use tenure_core::Prefix;

    use super::*;

    #[test]
    fn a_name_that_ends_in_a_verb_is_one_segment() {
        assert_eq!(lock(&LockName::new("a/acquire").unwrap(), ""), "/v1/locks/a%2Facquire");
    }

    #[test]
    fn a_query_has_what_is_set() {
        let mut fields = LocksQuery::default();
        (fields.prefix, fields.limit) = (Some(Prefix::new("a/ä").unwrap()), Some(5));
        fields.sort = Some(SortName::HeldFor);
        let text = query("/v1/locks", &fields);
        for part in ["prefix=a%2F%C3%A4", "limit=5", "sort=held_for"] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(query("/v1/locks", &LocksQuery::default()), "/v1/locks");
    }
}
