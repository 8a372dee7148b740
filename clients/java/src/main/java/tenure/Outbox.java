package tenure;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.function.ToIntFunction;

/**
 * Lets the acquires, or the releases, that are ready together share a request.
 *
 * @param <P> a part of a request
 */
final class Outbox<P> {
    /** For one request. Counting locks in place of entries keeps a body below the 1 MiB that proxies often allow. */
    static final int LOCKS_MAX = 256;

    private static final int IMMEDIATE_REQUESTS_MAX = 4;
    private static final long DELAY_NANOS_MAX = TimeUnit.MILLISECONDS.toNanos(5);

    private final Client client;
    private final Pool.Priority priority;
    private final ToIntFunction<P> countLocks;
    private final Function<List<P>, Pool.Sender> combine;
    private final Set<P> ready = new LinkedHashSet<>();
    private final Set<SharedRequest> inFlight = new HashSet<>();
    private SharedRequest next = new SharedRequest();
    private long latestSentNanos;
    private boolean hasTimer;

    Outbox(Client client, Pool.Priority priority, ToIntFunction<P> countLocks, Function<List<P>, Pool.Sender> combine) {
        this.client = client;
        this.priority = priority;
        this.countLocks = countLocks;
        this.combine = combine;
    }

    /** How long the next request waits, unless one in flight ends sooner. */
    static long delayNanos(int inFlight, long latestAgeNanos) {
        return inFlight < IMMEDIATE_REQUESTS_MAX ? 0 : Math.max(DELAY_NANOS_MAX - latestAgeNanos, 0);
    }

    void add(P part) {
        ready.add(part);
        flush();
    }

    void addAll(List<P> parts) {
        ready.addAll(parts);
        flush();
    }

    private void flush() {
        long delayNanos = delayNanos(inFlight.size(), System.nanoTime() - latestSentNanos);
        if (delayNanos > 0) {
            flushAfter(delayNanos);
        } else if (!ready.isEmpty()) {
            client.pool().submit(next);
        }
    }

    private void flushAfter(long nanos) {
        if (!hasTimer && !ready.isEmpty()) {
            client.scheduler().after(nanos, () -> {
                hasTimer = false;
                flush();
            });
            hasTimer = true;
        }
    }

    /** Takes at least one part, if there is any. */
    private Pool.Sender takeReady() {
        List<P> parts = new ArrayList<>();
        int locks = 0;
        for (P part : ready) {
            locks += countLocks.applyAsInt(part);
            if (locks > LOCKS_MAX && !parts.isEmpty()) {
                break;
            }
            parts.add(part);
        }
        Pool.Sender combined = combine.apply(parts);
        parts.forEach(ready::remove);
        return combined;
    }

    /** Gets its content only when the pool has room for it. */
    private final class SharedRequest implements Pool.Sender {
        private Pool.Sender content;

        @Override
        public Pool.Priority priority() {
            return priority;
        }

        @Override
        public Request nextRequest() {
            // After an error, this runs again.
            if (content == null) {
                next = new SharedRequest();
                content = takeReady();
            }
            // Not at once, because the pool is calling.
            flushAfter(0);
            Request request = content.nextRequest();
            if (request != null) {
                inFlight.add(this);
                latestSentNanos = System.nanoTime();
            } else {
                inFlight.remove(this);
            }
            return request;
        }

        @Override
        public void receive(Response response, Servers.Attempt attempt) {
            content.receive(response, attempt);
            inFlight.remove(this);
            flush();
        }
    }
}
