//! Behaviour that is the same with every backend.

mod acquire;
pub(crate) mod changes;
pub(crate) mod messages;
mod owners;
mod pool;
mod release;
mod renewal;
mod resources;
mod tables;
mod views;

/// Defines one test for each behaviour on each backend. Backends in brackets need the driver of a database.
macro_rules! behaviors {
    ($group:ident on $($world:ident),* $([$($database:ident),+])?: $list:tt) => {
        mod $group {
            $( behaviors!(@in $world, crate::world::World::$world, $list); )*
            $(
                #[cfg(feature = "databases")]
                mod databases {
                    $( behaviors!(@in $database, crate::databases::$database, $list); )+
                }
            )?
        }
    };
    (@in $world:ident, $start:path, { $($module:ident::$name:ident,)+ }) => {
        mod $world {
            $(
                #[tokio::test]
                async fn $name() {
                    crate::behavior::$module::$name($start().await).await;
                }
            )+
        }
    };
}

behaviors!(everywhere on embedded, server, server_over_a_store [sqlite, etcd, rethinkdb, ramcloud]: {
    acquire::a_lock_has_one_holder_and_rising_tokens,
    acquire::a_failed_try_returns_the_holder,
    acquire::a_timeout_returns_the_holder,
    acquire::waiters_get_the_lock_in_order,
    acquire::an_acquire_that_is_dropped_leaves_the_queue,
    acquire::a_semaphore_grants_up_to_its_permits,
    acquire::shared_holders_exclude_an_exclusive_one,
    acquire::several_locks_are_granted_together_or_not_at_all,
    acquire::a_held_semaphore_with_other_permits_is_an_error,
    acquire::an_invalid_name_is_rejected,
    release::a_dropped_grant_is_released,
    release::many_dropped_grants_are_released,
    release::releasing_a_lost_grant_reports_the_loss,
    release::a_lock_is_not_free_during_a_hand_over,
    release::a_shared_grant_is_upgraded_and_downgraded,
    release::a_second_upgrade_is_a_deadlock_and_keeps_its_grant,
    release::work_runs_under_the_lock_and_releases_it,
    renewal::a_broken_grant_is_lost_at_once,
    renewal::protected_work_is_dropped_when_the_grant_is_lost,
    renewal::a_recall_reaches_the_holder,
    renewal::a_grant_with_its_own_ttl_is_renewed,
    renewal::the_loss_of_a_grant_with_its_own_ttl_is_reported,
    renewal::a_session_ends_after_its_grants,
    renewal::the_operator_and_reason_of_an_ended_session_are_reported,
    renewal::a_waiter_gets_an_error_if_its_session_ends,
    owners::a_deadlock_is_refused_with_the_cycle,
    owners::an_owner_acquires_a_lock_again_only_if_reentrant,
    owners::tasks_without_an_owner_exclude_each_other,
    views::a_new_note_is_seen_by_others,
    views::the_next_page_of_locks_continues_the_first,
    views::followers_see_each_new_leader,
    views::a_task_runs_once_per_interval,
    views::a_run_that_has_not_begun_gives_its_turn_back,
    views::the_history_shows_how_a_task_ended,
    views::raw_leases_are_not_renewed_or_released,
    views::operators_see_and_end_sessions,
    tables::a_stale_writer_changes_nothing,
    tables::concurrent_updates_are_not_lost,
    tables::a_bound_row_is_deleted_with_its_session,
    tables::a_value_is_read_as_it_was_written,
    tables::an_id_is_returned_once,
    messages::messages_reach_all_subscribers_in_order,
    messages::topics_can_be_added_and_removed_during_a_subscription,
    messages::a_slow_handler_delays_no_other_topic,
    messages::invalid_messages_and_topics_are_rejected,
});

behaviors!(pools on embedded, server, server_over_a_store: {
    pool::only_the_first_free_member_is_taken,
    pool::waiters_get_members_in_the_order_of_their_calls,
    pool::a_surplus_grant_is_passed_on_without_a_delay,
    pool::a_wait_that_ends_leaves_all_queues,
    pool::a_wait_under_another_lock_is_no_deadlock,
    pool::a_grant_gets_its_own_ttl_after_a_wait,
});

behaviors!(pools_at_a_server on server: {
    pool::a_member_is_under_its_outer_lock_after_a_wait,
    pool::a_try_outlasts_a_surplus_grant,
    pool::options_without_a_meaning_are_rejected,
});

behaviors!(crowded_pools on server_over_a_store: {
    pool::no_cancelled_request_returns_to_a_long_queue,
});

behaviors!(through_databases on [postgres, redis, redis_cluster, nats]: {
    messages::messages_reach_all_subscribers_in_order,
    messages::topics_can_be_added_and_removed_during_a_subscription,
});

behaviors!(one_owner on embedded, server, server_over_a_store [sqlite, postgres, etcd]: {
    resources::all_programs_see_each_status_of_a_resource,
    resources::a_resource_has_one_owner_at_a_time,
    resources::a_dead_owner_cannot_commit_work_that_was_taken_over,
    resources::each_orphan_is_taken_over_once,
    resources::dropped_work_is_reported_as_failed,
    resources::a_cancelled_begin_leaves_no_owner,
});

behaviors!(paused_engines on server, server_over_a_store [sqlite, postgres]: {
    resources::a_program_that_was_paused_past_its_ttl_has_lost_its_work,
});

behaviors!(in_order on embedded, server, server_over_a_store [sqlite, etcd, postgres, redis, rethinkdb, ramcloud]: {
    changes::changes_contain_the_previous_value_if_requested,
    changes::a_row_that_changes_its_topic_is_deleted_from_the_old_one,
    changes::a_dispatcher_misses_nothing_over_restarts,
    changes::a_copy_follows_concurrent_writers,
});

behaviors!(shared_cursors on embedded, server, server_over_a_store [sqlite, etcd, postgres, redis, ramcloud]: {
    views::the_feed_continues_from_a_cursor,
    tables::changes_continue_a_list_of_rows,
    changes::a_consumer_continues_at_its_last_commit,
    changes::a_replaced_consumer_gets_an_error,
});

// RethinkDB stores no changes, so a cursor is valid only in the process that issued it.
behaviors!(local_cursors on [rethinkdb]: {
    changes::a_consumer_in_another_process_continues_after_a_resync,
});

behaviors!(several_programs on server [sqlite]: {
    views::a_task_that_is_running_at_the_limit_of_close_is_stopped,
});

behaviors!(over_a_log on embedded, server: {
    views::an_invalid_cursor_is_rejected,
});

behaviors!(over_a_database on server_over_a_store [sqlite, etcd]: {
    views::an_unknown_cursor_is_a_gap,
});

behaviors!(without_a_server on [sqlite, etcd]: {
    owners::a_deadlock_of_two_programs_ends_with_a_timeout,
});

behaviors!(on_its_own_thread on embedded, server: {
    renewal::a_blocked_executor_keeps_its_locks,
});
