package tenure;

import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The longest TTL of an API key. A server reports it only in the text of a rejection. */
final class TtlLimit {
    private static final long NANOS_MIN = TimeUnit.MILLISECONDS.toNanos(100);
    private static final long NANOS_MAX = TimeUnit.DAYS.toNanos(366);
    private static final Pattern BOUND = Pattern.compile(" to (\\d+(\\.\\d+)?) s$");

    private long limitNanos = NANOS_MAX;

    long clamp(long ttlNanos) {
        return Math.max(Math.min(ttlNanos, limitNanos), NANOS_MIN);
    }

    /** Returns whether the response has rejected this TTL, and a shorter one can be tried. */
    boolean learn(Response response, long ttlNanos) {
        if (response.status() != 400 || !response.text("field").equals("ttl") || ttlNanos <= NANOS_MIN) {
            return false;
        }
        Matcher bound = BOUND.matcher(response.text("detail"));
        long namedNanos = bound.find() ? Math.round(Double.parseDouble(bound.group(1)) * 1e9) : ttlNanos;
        limitNanos = namedNanos < ttlNanos ? namedNanos : ttlNanos / 2;
        return true;
    }
}
