package tenure;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;

/** The pauses between the attempts of a request. */
final class Backoff {
    private int failures;

    /** 50 ms, doubled for each earlier failure up to 1 s. A random number from 0 to 1 takes off up to half. */
    static long nanos(int failures, double random) {
        return (long) (Math.min(50e6 * Math.pow(2, failures), 1e9) * (1 - random / 2));
    }

    long nextNanos() {
        return nanos(failures++, ThreadLocalRandom.current().nextDouble());
    }

    /** Also observes the pause that the server asks for after too many requests. */
    long nanosAfter(Response response) {
        return Math.max(nextNanos(), response.isRateLimit() ? response.nanos("retry_after") : 0);
    }

    /** Blocks, outside the monitor. Keeps the interrupt status. */
    void pause() {
        Futures.awaitUninterruptibly(new CompletableFuture<>(), nextNanos());
    }

    void reset() {
        failures = 0;
    }
}
