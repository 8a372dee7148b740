//! Tests of a baseline that the present version does not pass.

/// Python tests of the baseline that do not apply, each with the reason.
pub(super) const EARLY_PYTHON_TESTS: &[(&str, &str)] = &[
    (
        "tests/test_arguments.py::test_wrong_argument_is_named[<lambda>-ValueError-every-",
        "it expects an error for `every=0`, which programs of 2237261f use",
    ),
    ("tests/test_runs.py::test_close_records_an_open_run_as_stopped", FREES_UNDER_WORK),
    (
        "tests/test_runs.py::test_close_ends_the_session_if_an_outcome_gets_no_response",
        FREES_UNDER_WORK,
    ),
    ("tests/test_interrupts.py::test_handler_can_close_at_any_step", FREES_UNDER_WORK),
    (
        "tests/test_losses.py::test_lost_grant_that_the_server_still_has_is_released",
        FREES_UNDER_WORK,
    ),
    ("tests/test_faults.py::test_lost_answers_are_asked_for_again", USES_INTERNALS),
    (
        "tests/test_faults.py::test_request_without_an_answer_is_cancelled_and_unavailable",
        USES_INTERNALS,
    ),
    ("tests/test_settings.py::test_proxy_and_its_headers_are_used", USES_INTERNALS),
    ("tests/test_failover.py::test_waiter_and_events_move_with_the_keep_alive", USES_INTERNALS),
    (
        "tests/test_interrupts.py::test_no_lock_stays_held_after_an_exception_at_any_step",
        USES_INTERNALS,
    ),
    ("tests/test_failover.py::test_release_leaves_a_bad_node", FOREIGN_ERROR),
    ("tests/test_failover.py::test_connection_is_not_used_after_a_503", FOREIGN_ERROR),
    ("tests/test_credentials.py::test_key_file_can_be_missing_for_a_moment", FOREIGN_ERROR),
    (
        "tests/test_runs.py::test_failed_run_is_released_if_its_outcome_gets_no_response",
        USES_INTERNALS,
    ),
    (
        "tests/test_decorators.py::test_job_runs_once_per_interval",
        "it expects the wording of the server's message for a skipped run",
    ),
    (
        "tests/test_runs.py::test_run_is_stopped_at_the_exit",
        "it expects a job to block a plain lock between runs: see docs/upgrade-steps.md",
    ),
];
const FREES_UNDER_WORK: &str = "it expects the release of a lock whose work still runs";
const USES_INTERNALS: &str = "it depends on private names, or on the routes that the client uses";
const FOREIGN_ERROR: &str = "its mock sends an error that is not in Tenure's format";
