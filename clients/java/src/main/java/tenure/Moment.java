package tenure;

import java.util.concurrent.TimeUnit;

/** A point in time on two clocks, because the monotonic clock stands still while the machine is suspended. */
record Moment(long monotonicNanos, long wallMillis) {
    static Moment now() {
        return new Moment(System.nanoTime(), System.currentTimeMillis());
    }

    Moment plus(long nanos) {
        return new Moment(monotonicNanos + nanos, wallMillis + TimeUnit.NANOSECONDS.toMillis(nanos));
    }

    /** By the clock that has advanced more. Negative if this moment has passed. */
    long nanosAfter(Moment now) {
        long wallNanos = TimeUnit.MILLISECONDS.toNanos(wallMillis - now.wallMillis);
        return Math.min(monotonicNanos - now.monotonicNanos, wallNanos);
    }
}
