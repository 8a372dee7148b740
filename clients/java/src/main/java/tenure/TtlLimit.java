package tenure;

import java.util.concurrent.TimeUnit;

/** The longest TTL of an API key. A server reports it only in a rejection; before version 0.3.0, halving finds one that fits. */
final class TtlLimit {
    private static final long NANOS_MIN = TimeUnit.MILLISECONDS.toNanos(100);
    private static final long NANOS_MAX = TimeUnit.DAYS.toNanos(366);

    private long limitNanos = NANOS_MAX;

    long clamp(long ttlNanos) {
        return Math.max(Math.min(ttlNanos, limitNanos), NANOS_MIN);
    }

    /** Returns whether the response has rejected this TTL, and a shorter one can be tried. */
    boolean learn(Response response, long ttlNanos) {
        if (response.status() != 400 || !response.text("field").equals("ttl") || ttlNanos <= NANOS_MIN) {
            return false;
        }
        long namedNanos = response.maxNanos("ttl").orElse(ttlNanos);
        limitNanos = namedNanos < ttlNanos ? namedNanos : ttlNanos / 2;
        return true;
    }
}
