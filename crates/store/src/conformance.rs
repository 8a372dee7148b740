//! The conformance suite: each guarantee of [`Store`](crate::Store) is a function that tries to violate it on a real
//! database.
//!
//! The tests run the suite for every driver (`tests/drivers`), and [`vet`](crate::vet) runs it on a user's own
//! database. Each promise works below a prefix of its own. It leaves a few rows below [`ROOT`], which `vet` removes.

mod batches;
mod conditional_writes;
mod fixture;
mod lists;
mod revisions;
mod topics;
mod values;
mod watches;

pub use fixture::{Fixture, ROOT, Violation};
pub(crate) use fixture::{WAIT_MAX, bytes, ensure, revision_of, wait_for};
pub(crate) use watches::ChangeStream;

use futures::future::BoxFuture;

/// A guarantee that the suite checks.
pub struct Promise {
    /// Its topic, in words joined by underscores.
    pub about: &'static str,
    /// Its name, in words joined by underscores.
    pub name: &'static str,
    /// Checks it.
    pub run: for<'a> fn(&'a Fixture) -> BoxFuture<'a, Result<(), Violation>>,
}

/// Passes the list of all promises to a macro, as `module::name`.
#[macro_export]
macro_rules! each_promise {
    ($then:path, $($context:tt)*) => {
        $then! {
            ($($context)*)
            conditional_writes::a_write_on_the_expected_revision_is_read_back,
            conditional_writes::a_stale_writer_changes_nothing,
            conditional_writes::creating_an_existing_key_conflicts,
            conditional_writes::writing_an_absent_key_conflicts,
            conditional_writes::a_deletion_needs_the_current_revision,
            conditional_writes::exactly_one_of_many_creators_wins,
            conditional_writes::exactly_one_of_many_writers_wins,
            conditional_writes::concurrent_increments_are_not_lost,
            conditional_writes::acknowledged_writes_are_read_on_other_connections,
            revisions::revisions_rise_across_deletion_and_creation,
            revisions::writing_the_same_value_makes_a_new_revision,
            revisions::an_absent_key_has_a_floor,
            revisions::an_old_revision_never_matches_again,
            values::keys_with_special_characters_are_distinct,
            values::the_longest_key_is_stored,
            values::a_value_may_contain_any_bytes,
            values::an_empty_value_is_not_a_deletion,
            values::the_largest_value_is_stored,
            values::a_value_that_is_too_large_is_refused,
            lists::a_list_is_in_byte_order,
            lists::pages_have_no_gap_and_no_overlap,
            lists::a_prefix_is_not_a_pattern,
            lists::a_list_without_matches_is_empty,
            watches::a_watch_reports_creation_change_and_deletion,
            watches::a_watch_reports_only_its_prefix,
            watches::every_write_is_reported_once_and_in_order,
            watches::a_watch_from_a_list_misses_nothing,
            watches::a_watch_resumes_from_a_cursor,
            watches::a_foreign_cursor_causes_a_resync,
            batches::each_write_of_a_batch_has_its_own_result,
            batches::the_largest_batch_is_stored,
            batches::batches_in_opposite_orders_have_one_winner_for_each_key,
            batches::a_watch_resumes_within_a_batch,
            topics::a_message_reaches_every_subscriber,
            topics::a_subscriber_receives_only_its_topics,
            topics::messages_of_one_publisher_arrive_in_order,
            topics::publishing_without_subscribers_succeeds,
            topics::a_message_that_is_too_large_is_refused,
        }
    };
}

macro_rules! list_promises {
    (() $($module:ident :: $name:ident,)*) => {
        /// All promises.
        pub const PROMISES: &[Promise] = &[
            $(Promise {
                about: stringify!($module),
                name: stringify!($name),
                run: |fixture| Box::pin($module::$name(fixture)),
            }),*
        ];
    };
}
crate::each_promise!(list_promises,);

/// Defines a module with one test for each promise. `$fixture` is an expression that creates a [`Fixture`]; each test
/// evaluates and awaits it.
///
/// ```
/// use std::sync::Arc;
///
/// use tenure_store::conformance::Fixture;
/// use tenure_store::{Memory, conformance};
///
/// conformance!(memory, memory_fixture());
///
/// async fn memory_fixture() -> Fixture {
///     let store = Arc::new(Memory::new());
///     Fixture::new(store.clone(), store, "a namespace for this test")
/// }
/// # fn main() {}
/// ```
#[macro_export]
macro_rules! conformance {
    ($driver:ident, $fixture:expr) => {
        $crate::each_promise!($crate::conformance_tests, $driver, $fixture);
    };
}

/// The tests of [`conformance!`].
#[doc(hidden)]
#[macro_export]
macro_rules! conformance_tests {
    (($driver:ident, $fixture:expr) $($module:ident :: $name:ident,)*) => {
        mod $driver {
            #[allow(unused_imports)]
            use super::*;

            $(
                #[tokio::test]
                async fn $name() {
                    $crate::conformance::assert_promise(stringify!($name), &$fixture.await).await;
                }
            )*
        }
    };
}

/// Checks the promise of this name, and panics if it does not hold.
pub async fn assert_promise(name: &str, fixture: &Fixture) {
    let promise = PROMISES.iter().find(|promise| promise.name == name);
    let promise = promise.expect("every test has a promise");
    if let Err(violation) = (promise.run)(fixture).await {
        panic!("{} breaks `{name}`: {violation}", fixture.store.capabilities().driver);
    }
}
