package tenure;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/** The token and the notices of a {@link TimedLock}. */
final class TimedGrant extends GrantState {
    private final Client client;
    private final TimedLock lock;
    /** The end of the TTL that the server has confirmed. */
    private Moment validUntil;

    private Scheduler.Timer timer;

    TimedGrant(Client client, TimedLock lock, Map<String, Long> tokens) {
        super(client.namespace(), tokens, client.callbacks());
        this.client = client;
        this.lock = lock;
    }

    void confirmUntil(Moment end) {
        // What has expired before this response stays lost.
        readClock();
        validUntil = end;
        client.scheduler().cancel(timer);
        if (!isClosed()) {
            timer = client.scheduler().after(end.monotonicNanos() - System.nanoTime(), this::readClock);
        }
    }

    void endWork() {
        markClosed();
        leaveNesting();
        client.scheduler().cancel(timer);
    }

    @Override
    void readClock() {
        synchronized (client.scheduler()) {
            if (!isClosed() && validUntil != null && validUntil.nanosAfter(Moment.now()) <= 0) {
                signal(
                        lock.hasWholeTime()
                                ? Stop.loss("at_most")
                                : Stop.unreachable(client.servers().lastFailure()));
            }
        }
    }

    @Override
    CompletableFuture<Void> release(Optional<Duration> limit) {
        return CompletableFuture.runAsync(lock::close, callbacks())
                .completeOnTimeout(null, limit.orElse(Tenure.FOREVER).toNanos(), TimeUnit.NANOSECONDS)
                .thenRun(() -> {
                    if (isLost()) {
                        throw newLossException();
                    }
                });
    }

    @Override
    void limitTo(long atMostNanos) {
        lock.extend(Duration.ofNanos(atMostNanos));
    }

    @Override
    Executor callbacks() {
        return client.callbacks();
    }
}
