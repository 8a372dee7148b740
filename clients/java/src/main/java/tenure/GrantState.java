package tenure;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import java.util.HashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/**
 * The notices of a {@link Grant}, and its place among outer and inner grants. The client refers only to this, so that it
 * notices when the application drops the grant.
 */
abstract class GrantState {
    /** One for all clients, because a grant can be inside that of another client. */
    private static final Object NESTING = new Object();

    private final Namespace namespace;
    private final Map<String, Long> tokens;
    private final Notice<Stop> stop;
    private final Notice<LockLostException> loss;
    private final Set<GrantState> inner = new HashSet<>();
    private GrantState outer;
    private volatile boolean isClosed;
    private volatile Instant scheduledAt;
    private volatile Duration waited = Duration.ZERO;

    GrantState(Namespace namespace, Map<String, Long> tokens, Executor callbacks) {
        this.namespace = namespace;
        this.tokens = Collections.unmodifiableMap(tokens);
        stop = new Notice<>(callbacks);
        loss = new Notice<>(callbacks);
    }

    /** Reports the loss if the validity has ended, without waiting for a timer. */
    abstract void readClock();

    /** Frees the lock of a closed grant. The result comes within the limit, and fails as {@link Grant#close()} does. */
    abstract CompletableFuture<Void> release(Optional<Duration> limit);

    /** Replaces the limit of {@link LockOptions#atMost}. */
    void limitTo(long atMostNanos) {}

    abstract Executor callbacks();

    /** Called for the first notice, and for a loss after it. */
    void report(Stop notice) {}

    final String name() {
        return tokens.keySet().iterator().next();
    }

    final String fullName() {
        return namespace.qualify(name());
    }

    final Map<String, Long> tokens() {
        return tokens;
    }

    final Optional<Instant> scheduledAt() {
        return Optional.ofNullable(scheduledAt);
    }

    final void setScheduledAt(Instant time) {
        scheduledAt = time;
    }

    final Duration waited() {
        return waited;
    }

    /** Stores and returns the time since the start of the call. */
    final Duration endWait(long startNanos) {
        waited = Duration.ofNanos(System.nanoTime() - startNanos);
        return waited;
    }

    final Notice<Stop> stop() {
        return stop;
    }

    final Notice<LockLostException> loss() {
        return loss;
    }

    final boolean isLost() {
        return loss.value() != null;
    }

    /** Also true in the moment between a loss and its stop notice. */
    final boolean hasNotice() {
        return isLost() || stop.value() != null;
    }

    /** A new one each time, because try-with-resources cannot add an exception to itself. */
    final LockLostException newLossException() {
        return new LockLostException(name(), loss.value().notice());
    }

    final boolean isClosed() {
        return isClosed;
    }

    /** Returns false if it was closed before. Needs no memory. */
    final boolean markClosed() {
        synchronized (NESTING) {
            boolean wasOpen = !isClosed;
            isClosed = true;
            return wasOpen;
        }
    }

    /** Passes a notice to the work under this grant, and under all grants inside it. */
    final void signal(Stop notice) {
        synchronized (NESTING) {
            signalOwnWork(notice);
            Stop inherited = notice.inside(name());
            // No recursion: a thread can hold thousands of locks, each inside the one before.
            Deque<GrantState> pending = new ArrayDeque<>(inner);
            while (!pending.isEmpty()) {
                GrantState next = pending.remove();
                if (next.signalOwnWork(inherited)) {
                    pending.addAll(next.inner);
                }
            }
        }
    }

    /** From now on this grant gets the notices of the other one, and those that it has got. */
    final void nestIn(GrantState other) {
        synchronized (NESTING) {
            outer = other;
            while (outer != null && outer.isClosed) {
                outer = outer.outer;
            }
            if (outer == null) {
                return;
            }
            outer.inner.add(this);
            Stop earlier = outer.isLost() ? outer.loss.value().notice() : outer.stop.value();
            if (earlier != null) {
                signal(earlier.inside(outer.name()));
            }
        }
    }

    /** After the close, grants inside this one are directly inside its outer grant. */
    final void leaveNesting() {
        synchronized (NESTING) {
            inner.forEach(grant -> grant.outer = outer);
            if (outer != null) {
                outer.inner.addAll(inner);
                outer.inner.remove(this);
            }
            inner.clear();
        }
    }

    /** Returns whether the notice is new to this grant. */
    private boolean signalOwnWork(Stop notice) {
        boolean isNew = notice.isLoss() ? !isLost() : stop.value() == null;
        if (notice.isLoss()) {
            loss.set(isNew ? new LockLostException(name(), notice) : loss.value());
        }
        stop.set(notice);
        // Only now, because the callbacks of each can read the other.
        loss.publish();
        stop.publish();
        if (isNew) {
            report(notice);
        }
        return isNew;
    }
}
