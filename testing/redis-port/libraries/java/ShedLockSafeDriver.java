import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;

/** ShedLock with `safeUpdate`, which compares the value before it extends or releases. */
final class ShedLockSafeDriver {
    public static void main(String[] arguments) {
        new ShedLockDriver(new RedisLockProvider.Builder(SpringConnections.start()).safeUpdate(true).build()).serve();
    }
}
