package tenure;

import java.lang.ref.Reference;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * One lock, or several, that were acquired. It is renewed until it is closed or lost. It belongs to no thread, and all
 * methods are safe on any.
 */
public final class Grant implements AutoCloseable {
    private final GrantState state;

    Grant(GrantState state) {
        this.state = state;
    }

    /** Returns the name of the lock, or of the first of several. */
    public String name() {
        return state.name();
    }

    /**
     * Returns {@link #name} with the prefix of the URL. Give this to a guard: it is the same for all holders of the lock.
     */
    public String fullName() {
        return state.fullName();
    }

    /** Returns the fencing token, which is higher than that of each earlier grant of the lock {@link #name}. */
    public long token() {
        return tokens().get(name());
    }

    /** Returns the fencing token of each lock, by its name. */
    public Map<String, Long> tokens() {
        return state.tokens();
    }

    /** Returns the time from the call to this grant, by the client's clock. For a leader, that of the latest campaign. */
    public Duration waited() {
        return state.waited();
    }

    /**
     * Returns the time of the {@linkplain JobOptions#schedule schedule} that this run is for. A run can begin before or
     * after it. A job with an interval has none, nor has any other grant.
     */
    public Optional<Instant> scheduledAt() {
        return state.scheduledAt();
    }

    /** Returns whether the lock is still held. It reads the clock and sends no request. Once false, it stays false. */
    public boolean isValid() {
        if (state.isClosed()) {
            return false;
        }
        state.readClock();
        return !state.isLost();
    }

    /** Returns whether the work should end: the grant is not valid, or has got its {@linkplain #stopRequested notice}. */
    public boolean isStopRequested() {
        return !isValid() || state.stop().value() != null;
    }

    /**
     * Ensures that the lock is still held, as {@link #isValid} does.
     *
     * @throws LockLostException if it was lost
     * @throws IllegalStateException if it was released
     */
    public void check() {
        if (!isValid()) {
            throw state.isLost()
                    ? state.newLossException()
                    : new IllegalStateException("the lock " + name() + " was already released; acquire it again");
        }
    }

    /**
     * Returns a new future that completes when the work should end: at a loss, a recall or the close of the client, and
     * when an outer grant gets such a notice. Otherwise it is like {@link #lost}.
     */
    public CompletableFuture<Stop> stopRequested() {
        return state.stop().subscribe();
    }

    /**
     * Returns a new future that completes when this lock or an outer one is lost, but not after a release. Callbacks
     * never run on a thread that renews locks, so they may block or throw. A timeout or cancellation affects only this
     * future. The grant keeps it until it completes, so poll with {@link #isValid} instead.
     */
    public CompletableFuture<LockLostException> lost() {
        return state.loss().subscribe();
    }

    /**
     * Replaces the limit of {@link LockOptions#atMost} with one that counts from now. It sends no request.
     *
     * @return false if the lock is lost or released
     */
    public boolean extend(Duration atMost) {
        long nanos = Arguments.positiveNanos(atMost, "atMost");
        if (isValid()) {
            state.limitTo(nanos);
        }
        return isValid();
    }

    /**
     * Releases the lock, also if the thread is interrupted. It waits for the connect timeout at most. Further calls do
     * nothing.
     *
     * @throws LockLostException if the lock was lost before, so that others may have held it during the work
     * @throws OutcomeUnknownException if no server has confirmed the release, which continues in the background
     */
    @Override
    public void close() {
        Futures.join(release(Optional.empty()));
    }

    /** Releases the lock as {@link #close()} does, but waits for {@code limit} at most. */
    public void close(Duration limit) {
        Futures.join(release(Optional.of(Duration.ofNanos(Arguments.nanos(limit, "limit")))));
    }

    /** Releases the lock without blocking. The future fails with the exceptions of {@link #close()}. */
    public CompletableFuture<Void> closeAsync() {
        return Futures.relay(release(Optional.empty()), state.callbacks(), unwanted -> {});
    }

    @Override
    public String toString() {
        return "Grant[name=" + name() + ", token=" + token() + "]";
    }

    GrantState state() {
        return state;
    }

    /** Releases a grant that its caller no longer wants. */
    @SuppressWarnings("FutureReturnValueIgnored") // No work has run, so a loss does not matter.
    void discard() {
        release(Optional.empty());
    }

    private CompletableFuture<Void> release(Optional<Duration> limit) {
        try {
            return state.markClosed() ? state.release(limit) : CompletableFuture.completedFuture(null);
        } finally {
            Reference.reachabilityFence(this);
        }
    }
}
