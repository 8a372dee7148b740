//! Tests of earlier versions that use only public names, and that the present version does not pass.

/// A script for `sed`. It removes one case from the tests of Go, Java and TypeScript, which expects that a client refuses
/// `?prefix=`.
pub(super) const REFUSED_PREFIX: &str = r#"/TENURE_URL.*?prefix=.*, \("?prefix="\|\/prefix\/\)/d"#;

/// A script for `sed`. A Rust test counts the connections of 50 acquires, which share one call unless they may not wait.
pub(super) const UNSHARED_ACQUIRES: &str = r#"/one.lock.*"b\/{lock}"/s/\.acquire/.try_acquire/"#;

/// A script for `sed`. Two Rust tests return a value from the `run` of a job, which takes only work without a result.
pub(super) const RESULTS_OF_RUNS: &str =
    r#"/\.once(\|Turn::Ran/{s/"done"\|"had it already"/()/;s/|| 7)/|| ())/;s/Ran(7)/Ran(())/}"#;

/// A shell script. The harness of 0.5.0 and earlier can copy a node's files before SIGSTOP has stopped all its threads.
pub(super) const AWAIT_STOP: &str = "find testing -name cluster.py -exec sed -i \
    's/self.process.send_signal(signal.SIGSTOP)/&; os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WNOWAIT)/' {} +";

/// Python tests of behaviour that 0.8.0 has changed: see CHANGELOG.md.
pub(super) const OUTDATED_PYTHON_TESTS: &[&str] = &[
    // A file's key at another server, and an exception's text as a reason.
    "tests/test_settings.py::test_caller_comes_before_variables_and_files",
    "tests/test_tables.py::test_failed_operation_leaves_its_reason",
    // UTC for a new job, and the key in the working directory.
    "tests/test_starts.py::test_missing_zone[Europe/London-None-True]",
    "tests/test_dropped_privileges.py::test_missing_key_is_reported_with_the_skipped_files[tenure-data/",
    // A row lock keeps the user's `synchronous_commit`.
    "tests/test_rowlock_standby.py::test_interrupted_wait_locks_nothing",
];

/// A pattern for the Go tests that expect the text of a job's error at the server, no zone for a new job, or status
/// 0 from `tenure once` after a failed run.
pub(super) const OUTDATED_GO_TESTS: &str = "^TestScheduledJobIsRetriedSkippedAndRerun$|\
    ^TestLongPasswordInAnErrorIsNotStored$|^TestStartHasItsLatenessAndWithoutAZoneTheOffsets$|\
    ^TestFailedRunOfOnceCountsAlsoForTheCommandLine$";

/// A script for `sed -E`. It skips the TypeScript tests that expect that text, no zone, or an earlier example of fencing.
pub(super) const OUTDATED_TYPESCRIPT_TESTS: &str = concat!(
    r#"/^test\("(start and finish are repeated|failure is stored without a long password|"#,
    "start has its lateness|example rejects a late write)/s/test/test.skip/"
);

/// Python tests of the early build that do not apply, each with the reason.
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
    ("tests/test_faults.py::test_lost_answers_are_asked_for_again", EXPECTS_ROUTES),
    (
        "tests/test_faults.py::test_request_without_an_answer_is_cancelled_and_unavailable",
        EXPECTS_ROUTES,
    ),
    ("tests/test_settings.py::test_proxy_and_its_headers_are_used", EXPECTS_ROUTES),
    (
        "tests/test_runs.py::test_failed_run_is_released_if_its_outcome_gets_no_response",
        EXPECTS_ROUTES,
    ),
    (
        "tests/test_decorators.py::test_job_runs_once_per_interval",
        "it expects the wording of the server's message for a skipped run",
    ),
    (
        "tests/test_runs.py::test_run_is_stopped_at_the_exit",
        "it expects a job to block a plain lock between runs: see CHANGELOG.md",
    ),
];
const FREES_UNDER_WORK: &str = "it expects the release of a lock whose work still runs";
const EXPECTS_ROUTES: &str = "it depends on the routes that the client uses";
