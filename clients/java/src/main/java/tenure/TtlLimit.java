package tenure;

import java.util.concurrent.TimeUnit;

/** The longest TTL of an API key. A server reports it only in a rejection. */
final class TtlLimit {
    private static final long NANOS_MIN = TimeUnit.MILLISECONDS.toNanos(100);
    private static final long NANOS_MAX = TimeUnit.DAYS.toNanos(366);

    private long limitNanos = NANOS_MAX;

    long clamp(long ttlNanos) {
        return Math.max(Math.min(ttlNanos, limitNanos), NANOS_MIN);
    }

    /** Returns whether the response has rejected this TTL, and a shorter one can be tried. */
    boolean learn(Response response, long ttlNanos) {
        long namedNanos = response.maxNanos("ttl").orElse(ttlNanos);
        if (Math.max(namedNanos, NANOS_MIN) >= ttlNanos) {
            return false;
        }
        limitNanos = namedNanos;
        return true;
    }
}
