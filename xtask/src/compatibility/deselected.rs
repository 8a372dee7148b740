//! Tests of the last release that use only public names, and that the present version does not pass.

/// A script for `sed` that takes the changelog's steps in the Rust tests. The `run` of a job takes only work without a result,
/// requests have no literals, and a rotation takes a request.
pub(super) const RUST_UPGRADE_STEPS: &str = r#"
/\.once(\|Turn::Ran/{s/"done"\|"had it already"/()/;s/|| 7)/|| ())/;s/Ran(7)/Ran(())/}
s/AcquireRequest { name, owner, .* };/{ let mut it = AcquireRequest::default(); (it.name, it.owner) = (name, owner); it };/
s/LocksQuery { limit: Some(2), .* };/LocksQuery::default(); query.limit = Some(2);/
/let request = AcquireRequest {$/,/};/{s/let request = .*/let mut request = AcquireRequest::default();/;s/\(name\|ttl\): \(.*\),/request.\1 = \2;/;/\.\.Acq\|};/d}
s/rotate_key(name, Some(Duration::ZERO))/rotate_key(name, { let mut it = tenure::api::RotateRequest::default(); it.overlap = Some(tenure::api::Seconds::ZERO); it })/
"#;

/// A script for `sed`. The Python test of the manual expects tokens from 1, as format version 10 has them.
pub(super) const PYTHON_MANUAL_FORMAT: &str =
    r#"s/start(.--durability., .memory./&, "--format-version", "10"/"#;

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
    // Too old a server, and no dependency on Python 3.10.
    "tests/test_runs.py::test_run_records_its_outcome[older-",
    "tests/test_runs.py::test_failure_is_repeated_at_a_server_without_jobs",
    "tests/test_tooz.py::test_max_ttl_shortens_timeouts_with_one_warning[older-",
    "tests/test_package.py::test_wheel_has_types_and_no_dependencies",
];

/// A pattern for the Go tests that expect the text of a job's error at the server, no zone for a new job, status 0
/// from `tenure once` after a failed run, a fallback at too old a server, or the token 1.
pub(super) const OUTDATED_GO_TESTS: &str = "^TestScheduledJobIsRetriedSkippedAndRerun$|\
    ^TestLongPasswordInAnErrorIsNotStored$|^TestStartHasItsLatenessAndWithoutAZoneTheOffsets$|\
    ^TestFailedRunOfOnceCountsAlsoForTheCommandLine$|^TestWaitersKeepTheirOrderWhenANodeIsOlder$|\
    ^TestMissingRouteForReleasesIsTriedOnce$|^TestRunOfOnceRecordsItsOutcomeWithoutJobs$|\
    ^TestFailureIsRepeatedAtAServerWithoutJobs$|^TestClientEndsTheWaitIfThePlanHasNoHold$|\
    ^TestIntervalRunsWithLimitsAtAServerWithoutJobs$|^TestPageInstallsFrom";

/// The Java tests that expect such a fallback or the token 1, as Surefire excludes them.
pub(super) const OUTDATED_JAVA_TESTS: &str = "\
    !RunsTest#withoutJobsAnIntervalIsALockWithADelayAndItsFailureIsRepeated,\
    !ReportsTest#leaderCampaignsAgainAfterALossButOnlyAfterItsTerm,\
    !SharingTest#olderServerGetsEachEntryAlone,\
    !StartsTest#earlierServerGetsNoNewFieldsAndTheClientEndsTheWait+warningOfThePlanIsLogged,\
    !TimedLocksTest#ttlIsHalvedIfOnlyTheMessageHasTheLimit";

/// A script for `sed -E`. It skips the TypeScript tests that expect that text, no zone, an earlier example of fencing, such
/// a fallback, or the token 1.
pub(super) const OUTDATED_TYPESCRIPT_TESTS: &str = concat!(
    r#"/^ *test\(.(start and finish are repeated|failure is stored without a long password|"#,
    "start has its lateness|example rejects a late write|client ends the wait if the plan has no hold|",
    "examples of the page run|after .*an interval is a lock with a delay|older server is asked)/s/test/test.skip/"
);
