import io.lettuce.core.ReadFrom;
import java.time.Duration;
import java.util.Set;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/** The connections of Spring Data Redis, with Lettuce. */
final class SpringConnections {
    static RedisConnectionFactory start() {
        var client = LettuceClientConfiguration.builder();
        if (Driver.DETECTS_SILENCE) {
            // Only with `readFrom` does Lettuce subscribe to the Sentinels.
            client.readFrom(ReadFrom.UPSTREAM).commandTimeout(Duration.ofSeconds(2));
        }
        var factory = new LettuceConnectionFactory(configure(), client.build());
        factory.start();
        return factory;
    }

    private static RedisConfiguration configure() {
        if (!Driver.MASTER.isEmpty()) {
            var sentinels = new RedisSentinelConfiguration(Driver.MASTER, Set.copyOf(Driver.ADDRESSES));
            sentinels.setPassword(Driver.PASSWORD);
            return sentinels;
        }
        var server = new RedisStandaloneConfiguration(Driver.HOST, Driver.PORT);
        server.setPassword(Driver.PASSWORD);
        return server;
    }
}
