import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.concurrent.locks.LockSupport;
import net.javacrumbs.shedlock.core.SimpleLock;

/** The class of `docs/program/from-redis.md`. ShedLock's `KeepAliveLockProvider` stops at the first exception. */
record RetryingLock(SimpleLock lock) implements SimpleLock {
    public Optional<SimpleLock> extend(Duration atMost, Duration atLeast) {
        var expiry = Instant.now().plus(atMost.dividedBy(2));
        while (Instant.now().isBefore(expiry)) {
            try {
                return lock.extend(atMost, atLeast).map(RetryingLock::new);
            } catch (RuntimeException failure) {
                LockSupport.parkNanos(200_000_000);
            }
        }
        return Optional.empty();
    }

    public void unlock() {
        lock.unlock();
    }
}
