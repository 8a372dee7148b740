import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.concurrent.Executors;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import net.javacrumbs.shedlock.support.KeepAliveLockProvider;

/** ShedLock, by default with its provider for Spring. */
final class ShedLockDriver extends Driver {
    private final ExtensibleLockProvider provider;
    private SimpleLock held;

    ShedLockDriver(ExtensibleLockProvider provider) {
        this.provider = provider;
    }

    public static void main(String[] arguments) {
        new ShedLockDriver(new RedisLockProvider(SpringConnections.start())).serve();
    }

    @Override
    boolean acquire(Duration ttl, String name) {
        return remember(provider.lock(new LockConfiguration(Instant.now(), name, ttl, Duration.ZERO)));
    }

    @Override
    boolean acquireInMode(String mode, Duration time, String name) {
        if (mode.equals("at-least")) {
            return remember(provider.lock(new LockConfiguration(Instant.now(), name, Duration.ofMinutes(10), time)));
        }
        ExtensibleLockProvider wrapped =
                mode.equals("keep-retrying") ? settings -> provider.lock(settings).map(RetryingLock::new) : provider;
        var keepAlive = new KeepAliveLockProvider(wrapped, Executors.newSingleThreadScheduledExecutor());
        return remember(keepAlive.lock(new LockConfiguration(Instant.now(), name, time, Duration.ZERO)));
    }

    @Override
    boolean extend(Duration ttl) {
        try {
            return remember(held.extend(ttl, Duration.ZERO));
        } catch (IllegalStateException lostEarlier) {
            return false;
        }
    }

    @Override
    boolean release() {
        try {
            held.unlock();
        } catch (IllegalStateException lostEarlier) {
            // An extension has reported the loss. ShedLock's release never does.
        }
        return true;
    }

    private boolean remember(Optional<SimpleLock> lock) {
        held = lock.orElse(held);
        return lock.isPresent();
    }
}
