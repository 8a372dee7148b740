package tenure.spring;

import static java.util.Objects.requireNonNull;

import java.util.Optional;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import tenure.ClientClosedException;
import tenure.Grant;
import tenure.LockLostException;
import tenure.LockOptions;
import tenure.OutcomeUnknownException;
import tenure.Tenure;

/**
 * Locks for ShedLock. As that prescribes, a lock is released after {@code lockAtMostFor} even if its job still runs. The
 * lock of a program that has died is free after the session's TTL, so that time can be long. It cannot be extended.
 */
public final class TenureLockProvider implements LockProvider {
    private final Tenure locks;

    /** The caller closes the client. */
    public TenureLockProvider(Tenure locks) {
        this.locks = requireNonNull(locks, "locks");
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        LockOptions options = LockOptions.exclusive()
                .independent()
                .atLeast(configuration.getLockAtLeastFor())
                .atMost(configuration.getLockAtMostFor());
        try {
            return locks.tryAcquire(configuration.getName(), options).map(grant -> new JobLock(configuration, grant));
        } catch (ClientClosedException e) {
            // A job that becomes due during the shutdown is left to the other programs.
            return Optional.empty();
        }
    }

    private static final class JobLock extends AbstractSimpleLock {
        private final Grant grant;

        @SuppressWarnings("FutureReturnValueIgnored") // The client logs the loss.
        JobLock(LockConfiguration configuration, Grant grant) {
            super(configuration);
            this.grant = grant;
            grant.lost().thenAccept(loss -> {
                // ShedLock has no grace, and no way to tell a job to stop.
                if (loss.reason().equals("at_most")) {
                    grant.closeAsync();
                }
            });
        }

        @Override
        protected void doUnlock() {
            try {
                grant.close();
            } catch (LockLostException | OutcomeUnknownException ignored) {
                // The client has logged it. ShedLock unlocks in a finally block, where it would replace the job's
                // result.
            }
        }
    }
}
