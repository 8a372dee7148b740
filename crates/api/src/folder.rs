//! Locks by name, with many names below one prefix as a folder.

use serde::{Deserialize, Serialize};
use tenure_core::{LockName, Prefix};
use typed_builder::TypedBuilder;
use utoipa::{IntoParams, ToSchema};

use crate::lock::LockView;
use crate::wire;

/// `GET /v1/folders`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct FoldersQuery {
    /// Only names that begin with this. Names that are equal up to the next `/` or `:` are grouped in a folder.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub prefix: Option<Prefix>,
    /// Only locks with this text in their name, or in the note, owner or key of a holder or waiter; or with this session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<String>,
    /// Only names after this one: `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub after: Option<LockName>,
    /// The largest number of entries, 1 to 1,000; 100 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// A page of folders and locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Folders {
    /// By name.
    pub entries: Vec<FolderEntry>,
    /// The `after` of the next page; null on the last page.
    #[schema(value_type = Option<String>)]
    pub next: Option<LockName>,
}

/// A folder or a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct FolderEntry {
    /// Present if the entry is a folder, which stands for four or more locks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<Folder>,
    /// Present if the entry is one lock. It has no `queue` and `history`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<LockView>,
}

/// The locks below a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Folder {
    /// What their names begin with.
    pub prefix: String,
    /// Their number.
    pub locks: usize,
    /// The number of those with a holder.
    pub held: usize,
    /// The number of their waiters, without the candidates of elections.
    pub waiters: usize,
}
