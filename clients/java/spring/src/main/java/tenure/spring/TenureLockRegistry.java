package tenure.spring;

import static java.util.Objects.requireNonNull;

import org.springframework.integration.support.locks.LockRegistry;
import tenure.Tenure;
import tenure.TenureLock;

/**
 * Locks for Spring Integration. It stores nothing for a key that is not locked. A lock can end two thirds of the session's
 * TTL after a connection fails, because the client renews it after each third.
 */
public final class TenureLockRegistry implements LockRegistry {
    private final Tenure locks;

    /** The caller closes the client. */
    public TenureLockRegistry(Tenure locks) {
        this.locks = requireNonNull(locks, "locks");
    }

    /** Returns the lock whose name is the key's {@code toString()}, which must be the same in all programs. */
    @Override
    public TenureLock obtain(Object key) {
        return locks.asLock(key.toString());
    }
}
