package tenure;

import static tenure.Arguments.require;

import java.time.Duration;
import java.util.concurrent.TimeUnit;

/** The durations among the settings of a client. */
record Timing(long ttlNanos, long graceNanos, long connectNanos, long closeNanos) {
    /** What a call may take beyond its wait, for requests in progress. */
    static final long ALLOWANCE_NANOS = TimeUnit.SECONDS.toNanos(1);
    /** How long a call that has its result waits for the server to clean up: the process may exit or be frozen next. */
    static final long CLEANUP_NANOS = TimeUnit.MILLISECONDS.toNanos(250);

    Timing {
        require(
                graceNanos <= ttlNanos / 2,
                "grace must be at most half of sessionTtl (" + Duration.ofNanos(ttlNanos) + ")",
                Duration.ofNanos(graceNanos));
        connectNanos = Math.max(connectNanos, ALLOWANCE_NANOS);
    }

    static long defaultGraceNanos(long ttlNanos) {
        return Math.min(ttlNanos / 4, TimeUnit.SECONDS.toNanos(5));
    }

    /** How long an acquire with this wait may take. */
    long limitNanos(long waitNanos) {
        return waitNanos == 0 ? connectNanos : waitNanos + ALLOWANCE_NANOS;
    }
}
