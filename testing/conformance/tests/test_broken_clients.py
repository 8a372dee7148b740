"""Tests of the suite itself: a client that breaks a rule fails a scenario of that rule, for the expected reason."""

import re

import pytest

import scenarios as s
from cluster import ROOT
from conftest import DRIVERS, REFERENCE

LOST = "the client has lost locks"
STILL_VALID = "expected `invalid`, got `valid`"
NOT_FREE = "not within .*: the lock is free"
NO_REPLY = "not within .*: the driver replies"
NO_NOTICE = "not within .*: the driver reports the loss"

# A bug of the reference client, a scenario that finds it, and the message of the failure.
BUGS = [
    ("no_keep_alives", s.locks_share_one_session_that_is_kept_alive, LOST),
    ("session_for_each_lock", s.locks_share_one_session_that_is_kept_alive, "different sessions"),
    ("ignores_losses", s.break_is_reported, NO_NOTICE),
    ("ignores_end_of_session", s.ended_session_is_replaced, "ignored the end"),
    ("keeps_ended_session", s.ended_session_is_replaced, "got `error session_ended`"),
    ("leaves_session_open", s.close_frees_all_locks, "still held"),
    ("counts_from_response", s.slow_response_does_not_extend_validity, STILL_VALID),
    ("no_timer", s.loss_is_reported_when_all_traffic_stops, NO_NOTICE),
    ("clock_stops_in_pause", s.grant_is_invalid_right_after_a_pause, STILL_VALID),
    ("revives_lost_grant", s.late_keep_alive_does_not_undo_a_loss, STILL_VALID),
    ("keeps_lost_lock", s.late_keep_alive_does_not_undo_a_loss, NOT_FREE),
    ("forgets_early_loss", s.break_overtakes_the_grant, "forgotten the break"),
    ("one_owner", s.callers_of_one_client_exclude_each_other, "got `error already_held`"),
    ("one_request_id", s.callers_of_one_client_exclude_each_other, "got `error request_id_reused`"),
    ("new_id_after_failure", s.dropped_responses_cause_one_grant_and_one_release, "got `error already_held`"),
    ("504_is_final", s.unknown_outcomes_cause_one_grant_and_one_release, "got `error unknown`"),
    ("new_request_after_waiting", s.waiter_keeps_its_position_after_waiting, NO_REPLY),
    ("releases_once", s.dropped_release_is_repeated, NOT_FREE),
    ("no_cancellation", s.cancelled_waiter_leaves_the_queue, "the queue has 0 waiters"),
    ("no_cancellation", s.grant_that_crosses_its_cancellation_is_released, NOT_FREE),
    ("cancels_without_session", s.request_that_arrives_after_its_cancellation_has_no_effect, "the lock is held"),
    ("cancels_without_session", s.request_that_arrives_after_its_refused_repetition_has_no_effect, "the lock is held"),
    ("one_limited_pool", s.thousand_waiters_do_not_delay_keep_alives, LOST),
    ("repeats_401", s.wrong_key_is_an_error_without_retries, "repeated a rejected request"),
    ("stays_at_first_address", s.holder_and_queue_stay_when_the_leader_is_killed, LOST),
    ("keeps_connections", s.one_address_with_a_node_that_responds_with_503, LOST),
    ("keeps_connections", s.one_address_with_a_silent_node, LOST),
    ("waits_for_each_keep_alive", s.two_silent_nodes_of_five, LOST),
    ("abandons_late_keep_alive", s.slow_keep_alives_count, LOST),
    ("waits_stay", s.waiter_leaves_a_silent_node, NO_REPLY),
    ("long_hold_behind_one_address", s.waiter_leaves_a_silent_node_behind_one_address, NO_REPLY),
    ("keep_alives_give_up", s.holder_and_queue_stay_when_all_nodes_restart, LOST),
    ("waits_give_up", s.holder_and_queue_stay_when_all_nodes_restart, "got `error unavailable`"),
    ("trusts_101", s.proxy_passes_on_101_and_then_nothing, "got `error unavailable`"),
    ("trusts_101", s.proxy_passes_on_101_and_closes, "got `error unavailable`"),
]


@pytest.mark.self_test
@pytest.mark.parametrize(
    ("bug", "scenario", "message"), BUGS, ids=[f"{scenario.name}-{bug}" for bug, scenario, _ in BUGS]
)
def test_bug_is_found(bug: str, scenario: s.Scenario, message: str) -> None:
    with pytest.raises(AssertionError, match=message):
        scenario.run([*REFERENCE, bug])


def test_each_rule_has_a_scenario_and_a_bug() -> None:
    page = (ROOT / "docs/design/clients.md").read_text()
    rules = {int(number) for number in re.findall(r"^(\d+)\. \*\*", page, re.MULTILINE)}
    assert rules == {scenario.rule for scenario in s.SCENARIOS} == {scenario.rule for _, scenario, _ in BUGS}


def test_each_bug_of_the_reference_client_is_tried() -> None:
    source = (DRIVERS / "reference_client.py").read_text()
    assert set(re.findall(r"has_bug\(.(\w+).\)", source)) == {bug for bug, _, _ in BUGS}
