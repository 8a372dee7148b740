package tenure.spring;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import tenure.ClientClosedException;
import tenure.Grant;
import tenure.LockLostException;
import tenure.LockOptions;
import tenure.OutcomeUnknownException;
import tenure.Tenure;

/** The locks of {@link TenureLockProvider#withQuickRelease}: grants in the client's session. */
final class SessionLockProvider implements ExtensibleLockProvider {
    private final Tenure locks;

    SessionLockProvider(Tenure locks) {
        this.locks = requireNonNull(locks, "locks");
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        LockOptions options = LockOptions.exclusive()
                .independent()
                .atLeast(configuration.getLockAtLeastFor())
                .atMost(configuration.getLockAtMostFor());
        try {
            return locks.tryAcquire(configuration.getName(), options)
                    .map(grant -> RunningJob.begin(grant, hold(configuration, grant)));
        } catch (ClientClosedException e) {
            // A job that becomes due during the shutdown is left to the other programs.
            return Optional.empty();
        }
    }

    @SuppressWarnings("FutureReturnValueIgnored") // The client logs the loss.
    private static SimpleLock hold(LockConfiguration configuration, Grant grant) {
        grant.lost().thenAccept(loss -> {
            // ShedLock has no grace, and no way to tell a job to stop.
            if (loss.reason().equals("at_most")) {
                grant.closeAsync();
            }
        });
        return new JobLock(configuration, grant, configuration.getLockAtLeastUntil());
    }

    private static final class JobLock extends AbstractSimpleLock {
        private final Grant grant;
        /** Until then the server keeps others out, even after the release. An extension cannot change that. */
        private final Instant delayedUntil;

        JobLock(LockConfiguration configuration, Grant grant, Instant delayedUntil) {
            super(configuration);
            this.grant = grant;
            this.delayedUntil = delayedUntil;
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration extended) {
            if (grant.extend(extended.getLockAtMostFor())) {
                return Optional.of(new JobLock(extended, grant, delayedUntil));
            }
            // ShedLock allows no unlock after this.
            release();
            return Optional.empty();
        }

        @Override
        @SuppressWarnings("FutureReturnValueIgnored") // The client repeats the release, and logs a loss.
        protected void doUnlock() {
            Instant until = lockConfiguration.getLockAtLeastUntil();
            long leftMillis = Duration.between(ClockProvider.now(), until).toMillis();
            if (leftMillis > 0 && until.isAfter(delayedUntil)) {
                grant.stopRequested()
                        .completeOnTimeout(null, leftMillis, TimeUnit.MILLISECONDS)
                        .thenRun(grant::closeAsync);
            } else {
                release();
            }
        }

        private void release() {
            try {
                grant.close();
            } catch (LockLostException | OutcomeUnknownException ignored) {
                // The client has logged it. ShedLock unlocks in a finally block, where it would replace the job's
                // result.
            }
        }
    }
}
