import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.concurrent.locks.Lock;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** Spring Integration's lock registry. The argument is its type of lock. */
final class SpringDriver extends Driver {
    private final RedisLockRegistry registry = new RedisLockRegistry(SpringConnections.start(), "locks");
    private String held;

    public static void main(String[] arguments) {
        var driver = new SpringDriver();
        driver.registry.setRedisLockType(RedisLockRegistry.RedisLockType.valueOf(arguments[0]));
        driver.serve();
    }

    @Override
    boolean acquire(Duration ttl, String name) throws InterruptedException {
        if (!registry.obtain(name).tryLock(Duration.ZERO, ttl)) {
            return false;
        }
        held = name;
        return true;
    }

    @Override
    boolean acquireInMode(String mode, Duration ttl, String name) {
        registry.obtain(name).lock(ttl);
        held = name;
        return true;
    }

    @Override
    boolean extend(Duration ttl) {
        try {
            registry.renewLock(held, ttl);
            return true;
        } catch (IllegalStateException notHeld) {
            return false;
        }
    }

    @Override
    boolean release() {
        try {
            registry.obtain(held).unlock();
            return true;
        } catch (ConcurrentModificationException expired) {
            return false;
        }
    }

    @Override
    boolean example() {
        Lock lock = registry.obtain("example");
        lock.lock();
        try {
            work();
            registry.renewLock("example");
        } finally {
            lock.unlock();
        }
        return true;
    }
}
