//! Tells which waiting requests belong to one call for a pool. Only views use this, and no rule.
//!
//! A client that wants any one of several locks waits for each with a request of its own. Their owners have the form
//! `pool-CALL-INDEX`, or `pool-CALL-INDEX-OUTER` if the call runs under another lock. Every version of the server accepts and stores
//! that, and none searches for deadlocks through it.

use crate::id::LeaseKey;
use crate::text::Owner;

/// The letters and digits that identify a call.
const CALL_BYTES: usize = 12;

/// What the owner of a request says about its call for a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolRequest {
    /// The position of the member in the client's list, from 0.
    pub index: u8,
    /// The grant under which the call was made. This is a part of a hash, and gives no right.
    pub outer_lease: Option<LeaseKey>,
}

impl PoolRequest {
    /// The first word of the owner.
    pub const LABEL: &str = "pool";

    /// `None`: the owner is not that of a request for a pool.
    pub fn of(owner: &Owner) -> Option<Self> {
        let mut words = owner.as_str().strip_prefix(Self::LABEL)?.strip_prefix('-')?.splitn(3, '-');
        words.next().filter(|call| call.len() == CALL_BYTES)?;
        let index = words.next()?.parse().ok()?;
        let outer_lease = match words.next() {
            Some(digits) => Some(u128::from_str_radix(digits, 16).ok()?.to_be_bytes()),
            None => None,
        };
        Some(PoolRequest { index, outer_lease })
    }

    /// The owner of a request. `call` has the label, a hyphen, and 12 letters and digits.
    pub fn owner(call: &Owner, index: usize, outer_lease: Option<LeaseKey>) -> Owner {
        let outer = outer_lease.map(|key| format!("-{:x}", u128::from_be_bytes(key)));
        Owner::new(format!("{call}-{index}{}", outer.unwrap_or_default()))
            .expect("it is short and plain")
    }

    /// Whether both are owners of requests of one call.
    pub fn is_same_call(one: &Owner, other: &Owner) -> bool {
        let end = Self::LABEL.len() + 1 + CALL_BYTES;
        PoolRequest::of(one).is_some() && one.as_str().get(..end) == other.as_str().get(..end)
    }

    /// Whether a request is left out of counts, because the one for the first member stands for the whole call.
    pub fn is_uncounted(owner: &Owner) -> bool {
        PoolRequest::of(owner).is_some_and(|request| request.index > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_names_its_call_and_other_owners_do_not() {
        let call = Owner::new("pool-0123456789aZ").unwrap();
        for outer_lease in [None, Some([0; 16]), Some([0xf1; 16])] {
            let expected = PoolRequest { index: 31, outer_lease };
            assert_eq!(
                PoolRequest::of(&PoolRequest::owner(&call, 31, outer_lease)),
                Some(expected)
            );
        }
        let [first, second] = [0, 1].map(|index| PoolRequest::owner(&call, index, None));
        assert!(PoolRequest::is_same_call(&first, &second));
        assert!(!PoolRequest::is_same_call(&first, &Owner::new("pool-0123456789aY-1").unwrap()));
        for other in ["pool", "pool-worker-3", "pool-1-thread-3", "pool-0123456789aZ-1-x"] {
            assert_eq!(PoolRequest::of(&Owner::new(other).unwrap()), None, "{other}");
        }
    }
}
