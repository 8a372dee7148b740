import java.util.concurrent.locks.Lock;
import org.redisson.Redisson;
import org.redisson.config.Config;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** Takes and releases the lock of `redisson` or of `pub-sub`. */
final class Unsupported {
    public static void main(String[] arguments) {
        // The threads of the clients would keep the process alive after an exception.
        try {
            Lock lock = arguments[0].equals("redisson") ? redissonLock() : pubSubLock();
            lock.lock();
            lock.unlock();
        } catch (RuntimeException error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    private static Lock redissonLock() {
        var config = new Config().setPassword(System.getenv("REDIS_PASSWORD"));
        config.useSingleServer().setAddress("redis://" + System.getenv("REDIS_ADDRESSES"));
        return Redisson.create(config).getLock("job");
    }

    private static Lock pubSubLock() {
        RedisLockRegistry registry = SpringDriver.createRegistry();
        registry.setRedisLockType(RedisLockRegistry.RedisLockType.PUB_SUB_LOCK);
        return registry.obtain("job");
    }
}
