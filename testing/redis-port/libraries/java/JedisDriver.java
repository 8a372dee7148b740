import java.time.Duration;
import java.util.UUID;
import java.util.stream.Collectors;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.params.SetParams;

/** Jedis has no lock of its own. This is the usual one: `SET NX`, and scripts that compare the value first. */
final class JedisDriver extends Driver {
    private static final String IF_HELD = "return redis.call('GET', KEYS[1]) == ARGV[1] and ";
    private static final String EXTEND = IF_HELD + "redis.call('PEXPIRE', KEYS[1], ARGV[2]) or 0";
    private static final String RELEASE = IF_HELD + "redis.call('DEL', KEYS[1]) or 0";

    private final UnifiedJedis client = connect();
    private String heldName;
    private String heldValue;

    public static void main(String[] arguments) {
        new JedisDriver().serve();
    }

    private static UnifiedJedis connect() {
        var config = DefaultJedisClientConfig.builder().password(PASSWORD).build();
        if (MASTER.isEmpty()) {
            return RedisClient.builder().hostAndPort(HOST, PORT).clientConfig(config).build();
        }
        var sentinels = ADDRESSES.stream().map(HostAndPort::from).collect(Collectors.toSet());
        return RedisSentinelClient.builder().masterName(MASTER).sentinels(sentinels).clientConfig(config).build();
    }

    @Override
    boolean acquire(Duration ttl, String name) {
        String value = UUID.randomUUID().toString();
        if (client.set(name, value, SetParams.setParams().nx().px(ttl.toMillis())) == null) {
            return false;
        }
        heldName = name;
        heldValue = value;
        return true;
    }

    @Override
    boolean extend(Duration ttl) {
        return client.eval(EXTEND, 1, heldName, heldValue, Long.toString(ttl.toMillis())).equals(1L);
    }

    @Override
    boolean release() {
        return client.eval(RELEASE, 1, heldName, heldValue).equals(1L);
    }
}
