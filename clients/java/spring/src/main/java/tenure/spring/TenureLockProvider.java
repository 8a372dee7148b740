package tenure.spring;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.Optional;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.springframework.beans.factory.annotation.Autowired;
import tenure.ClientClosedException;
import tenure.Grant;
import tenure.Tenure;
import tenure.TimedLock;

/**
 * Locks for ShedLock, which cannot stop a job. So by default each is a {@link TimedLock}: until its job ends, it is held for
 * {@code lockAtMostFor}, even if the program is cut off or has died.
 */
public final class TenureLockProvider implements ExtensibleLockProvider {
    private final LockProvider provider;

    /** The caller closes the client. */
    @Autowired // Otherwise Spring cannot choose a constructor when the class is imported as a bean.
    public TenureLockProvider(Tenure locks) {
        requireNonNull(locks, "locks");
        this.provider = configuration -> lockTimed(locks, configuration);
    }

    private TenureLockProvider(SessionLockProvider provider) {
        this.provider = provider;
    }

    /**
     * Returns a provider whose locks also end with the client's session. The lock of a program that has died is free after
     * the session's TTL, but a program that is cut off or paused can get a second run beside it. The caller closes the client.
     */
    public static TenureLockProvider withQuickRelease(Tenure locks) {
        return new TenureLockProvider(new SessionLockProvider(locks));
    }

    /**
     * Returns the grant of a job that runs on this thread, for its token and its stop notice. Leave its release to ShedLock.
     *
     * @throws IllegalStateException if this thread has no lock of that name from ShedLock
     */
    public static Grant grant(String name) {
        return RunningJob.findGrant(name)
                .orElseThrow(() -> new IllegalStateException("this thread runs no job with the lock " + name
                        + "; call grant inside the method whose @SchedulerLock has that name"));
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        return provider.lock(configuration);
    }

    private static Optional<SimpleLock> lockTimed(Tenure locks, LockConfiguration configuration) {
        try {
            return locks.tryAcquireTimed(configuration.getName(), configuration.getLockAtMostFor())
                    .map(lock -> RunningJob.begin(lock.grant(), new JobLock(configuration, lock)));
        } catch (ClientClosedException e) {
            // A job that becomes due during the shutdown is left to the other programs.
            return Optional.empty();
        }
    }

    private static final class JobLock extends AbstractSimpleLock {
        private final TimedLock lock;

        JobLock(LockConfiguration configuration, TimedLock lock) {
            super(configuration);
            this.lock = lock;
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration extended) {
            return lock.extend(extended.getLockAtMostFor())
                    ? Optional.of(new JobLock(extended, lock))
                    : Optional.empty();
        }

        @Override
        protected void doUnlock() {
            Duration left = Duration.between(ClockProvider.now(), lockConfiguration.getLockAtLeastUntil());
            lock.closeAfter(left.isNegative() ? Duration.ZERO : left);
        }
    }
}
