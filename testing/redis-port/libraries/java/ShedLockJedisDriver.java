import java.util.Set;
import net.javacrumbs.shedlock.provider.redis.jedis4.JedisLockProvider;
import redis.clients.jedis.JedisPool;
import redis.clients.jedis.JedisSentinelPool;

/** ShedLock with its provider for the pools of Jedis. */
final class ShedLockJedisDriver {
    public static void main(String[] arguments) {
        var pool = Driver.MASTER.isEmpty()
                ? new JedisPool(Driver.HOST, Driver.PORT, null, Driver.PASSWORD)
                : new JedisSentinelPool(Driver.MASTER, Set.copyOf(Driver.ADDRESSES), Driver.PASSWORD);
        new ShedLockDriver(new JedisLockProvider(pool)).serve();
    }
}
