package tenure;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/** A grant without a server, for tests of code that takes a {@link Grant}. The test decides when it is lost. */
public final class TestGrant {
    private static final Executor CALLBACKS = new Workers("tenure-callback");

    private final Grant grant;

    /** Makes a valid grant. */
    public TestGrant(String name, long token) {
        grant = new Grant(new State(Map.of(Arguments.name(name), token)));
    }

    /** Makes the valid grant of a run, with its {@linkplain Grant#scheduledAt scheduled time}. */
    public TestGrant(String name, long token, Instant scheduledAt) {
        this(name, token);
        grant.state().setScheduledAt(requireNonNull(scheduledAt, "scheduledAt"));
    }

    /** Returns the grant for the code under test. */
    public Grant grant() {
        return grant;
    }

    /** Loses the lock for a {@linkplain LockLostException#reason reason}, unless it was released. */
    public void lose(String reason) {
        signal(Stop.loss(requireNonNull(reason, "reason")));
    }

    /** Asks the work to stop, as the recall of an operator does. The grant stays valid. */
    public void recall(Duration within) {
        signal(Stop.recall(requireNonNull(within, "within"), "test", "test"));
    }

    /** Returns whether the grant has been closed. */
    public boolean isReleased() {
        return grant.state().isClosed();
    }

    private void signal(Stop notice) {
        if (!isReleased()) {
            grant.state().signal(notice);
        }
    }

    private static final class State extends GrantState {
        State(Map<String, Long> tokens) {
            super(Namespace.NONE, tokens, CALLBACKS);
        }

        @Override
        void readClock() {
            // It never expires.
        }

        @Override
        CompletableFuture<Void> release(Optional<Duration> limit) {
            leaveNesting();
            return isLost()
                    ? CompletableFuture.failedFuture(newLossException())
                    : CompletableFuture.completedFuture(null);
        }

        @Override
        Executor callbacks() {
            return CALLBACKS;
        }
    }
}
