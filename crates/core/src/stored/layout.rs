//! The stored fields of each command, in their order. A released line never changes.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::amend::{Amend, RenewByToken};
use crate::command::{
    Acquire, Break, Cancel, Convert, EndDelay, EndSession, HandOver, OpenSession, RecallHolders,
    Release, Renew, Resize, Shorten,
};
use crate::job::JobCommand;
use crate::row::{TakeIds, WriteRow};
use crate::transaction::Transaction;

/// The fields of a command: borrowed for encoding, owned after decoding.
pub(super) struct Fields<'a, T: Clone>(Cow<'a, Box<T>>);

impl<T: Clone> Fields<'_, T> {
    pub(super) fn into_box(self) -> Box<T> {
        self.0.into_owned()
    }

    /// Adds a field that the variant stores.
    pub(super) fn with(self, add: impl FnOnce(&mut T)) -> Box<T> {
        let mut fields = self.into_box();
        add(&mut fields);
        fields
    }
}

impl<'a, T: Clone> From<&'a Box<T>> for Fields<'a, T> {
    fn from(fields: &'a Box<T>) -> Self {
        Fields(Cow::Borrowed(fields))
    }
}

/// Each line names all fields of a type, so a new field does not compile until it has a place. Those after `without` are
/// stored by another variant of [`StoredCommand`](super::command::StoredCommand).
macro_rules! layouts {
    ($($type:ident { $($field:ident),+ } $(without { $($other:ident),+ })?;)+) => {$(
        impl Serialize for Fields<'_, $type> {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                ($(&self.0.$field,)+).serialize(to)
            }
        }

        impl<'de> Deserialize<'de> for Fields<'_, $type> {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let ($($field,)+) = Deserialize::deserialize(from)?;
                let fields = $type { $($field,)+ $($($other: Default::default(),)+)? };
                Ok(Fields(Cow::Owned(Box::new(fields))))
            }
        }
    )+};
}

layouts! {
    Acquire { caller, wants, life, wait, owner, reentrant, lock_delay, at_least, note, request, lease }
        without { under, attributes, start };
    Amend { name, lease, new_lease, note, ttl } without { can_hand_over, attributes };
    Break { caller, scope, name, reason, token };
    Cancel { caller, names, session, request } without { attributes };
    Convert { caller, name, lease, to, wait } without { if_token, attributes };
    EndDelay { caller, scope, name, reason };
    EndSession { caller, id, by };
    HandOver { caller, name, lease, life, new_lease, request };
    JobCommand { name, action };
    OpenSession { caller, ttl, note, request, secret };
    RecallHolders { caller, name, within, reason, token };
    Release { caller, name, target, names, request } without { receipt };
    Renew { caller, name, target, ttl, note } without { attributes };
    RenewByToken { name, token, ttl } without { attributes };
    Resize { caller, name, permits };
    Shorten { name, lease, ttl, if_expires_at } without { attributes };
    TakeIds { caller, table, count, request };
    Transaction { caller, steps };
    WriteRow { caller, name, condition, put, request };
}
