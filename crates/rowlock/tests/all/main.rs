//! Tests of row locks. Each runs on PostgreSQL, MariaDB and SQLite.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

/// For tests that SQLite cannot run, because they need a network connection or concurrent writers.
macro_rules! on_servers {
    ($($promise:ident),*) => {
        mod postgres {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $promise() {
                super::$promise(&crate::POSTGRES).await;
            })*
        }
        mod mariadb {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $promise() {
                super::$promise(&crate::MARIADB).await;
            })*
        }
    };
}

mod changes;
mod fixture;
mod late_statements;
mod locking;
mod migration;
mod network_faults;
mod standby;
mod stress;
mod unsynced_commits;

use fixture::{Fixture, MARIADB, POSTGRES, SQLITE};

/// One test per function and database: `postgres::one_of_many_concurrent_takes_succeeds`.
macro_rules! on_every_database {
    ($($file:ident::$promise:ident),* $(,)?) => {
        on_every_database!(@ postgres POSTGRES $($file::$promise)*);
        on_every_database!(@ mariadb MARIADB $($file::$promise)*);
        on_every_database!(@ sqlite SQLITE $($file::$promise)*);
    };
    (@ $database:ident $server:ident $($file:ident::$promise:ident)*) => {
        mod $database {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $promise() {
                crate::$file::$promise(crate::Fixture::new(&*crate::$server).await).await;
            })*
        }
    };
}

on_every_database! {
    locking::one_of_many_concurrent_takes_succeeds,
    locking::a_stale_atomic_key_loses,
    locking::null_atomic_key_counts_as_zero,
    locking::engine_that_lost_the_row_cannot_write_it,
    locking::unlocked_write_is_refused_while_the_row_is_held,
    locking::a_paused_engine_changes_nothing_after_a_take_over,
    locking::rows_of_live_engines_cannot_be_taken_over,
    locking::wall_clock_jumps_kill_no_engine,
    locking::waiter_gets_a_released_row,
    locking::a_dropped_row_is_freed,
    locking::rows_of_an_engine_that_left_can_be_taken_over,
    locking::one_of_many_concurrent_take_overs_succeeds,
    locking::engine_that_was_declared_dead_notices_and_gets_no_row,
    locking::recovery_frees_only_rows_of_dead_engines,
    locking::sql_in_names_and_values_is_not_executed,
    locking::different_spellings_of_an_id_cannot_lock_a_row_twice,
    locking::a_row_that_is_deleted_while_it_is_held_is_lost,
    locking::invalid_value_is_rejected_and_the_row_stays_held,
    locking::a_thousand_rows_are_updated_while_one_is_held,
    migration::migration_can_be_undone,
    migration::unsuitable_tables_are_refused_with_the_reason,
    migration::tables_and_columns_may_have_any_name,
    migration::existing_heat_columns_are_used,
    migration::undoing_keeps_the_columns_of_other_programs,
    network_faults::lock_wait_timeout_is_reported_as_not_executed,
    changes::changes_by_any_client_are_reported,
    changes::no_change_is_lost_or_reordered_among_many_transactions,
    changes::old_changes_are_pruned_and_late_readers_get_resync,
    changes::changes_are_kept_until_undone,
    changes::tables_whose_changes_triggers_would_miss_are_refused,
    stress::no_update_is_lost_while_engines_are_killed_and_paused,
}
