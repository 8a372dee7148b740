import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.locks.Lock;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** Spring Integration's lock registry, with Lettuce. */
final class SpringDriver {
    private final Scanner lines = new Scanner(System.in);
    private final RedisLockRegistry registry = createRegistry();
    private String held;

    public static void main(String[] arguments) {
        new SpringDriver().serve();
        System.exit(0);
    }

    static RedisLockRegistry createRegistry() {
        var factory = new LettuceConnectionFactory(configure());
        factory.start();
        return new RedisLockRegistry(factory, "locks");
    }

    private static RedisConfiguration configure() {
        String[] addresses = System.getenv("REDIS_ADDRESSES").split(",");
        String master = System.getenv("REDIS_MASTER");
        String password = System.getenv("REDIS_PASSWORD");
        if (!master.isEmpty()) {
            var sentinels = new RedisSentinelConfiguration(master, Set.of(addresses));
            sentinels.setPassword(password);
            return sentinels;
        }
        String[] address = addresses[0].split(":");
        var server = new RedisStandaloneConfiguration(address[0], Integer.parseInt(address[1]));
        server.setPassword(password);
        return server;
    }

    private void serve() {
        while (lines.hasNextLine()) {
            try {
                System.out.println(execute(lines.nextLine().split(" ")));
            } catch (ConcurrentModificationException expired) {
                System.out.println("lost");
            } catch (Exception error) {
                System.out.println("error " + NestedExceptionUtils.getMostSpecificCause(error));
            }
        }
    }

    private String execute(String[] words) throws InterruptedException {
        return switch (words[0]) {
            case "acquire" -> acquire(Duration.ofMillis(Long.parseLong(words[1])), words[2]);
            case "extend" -> extend(Duration.ofMillis(Long.parseLong(words[1])));
            case "release" -> release();
            case "example" -> example();
            default -> throw new IllegalArgumentException(words[0]);
        };
    }

    private String acquire(Duration ttl, String name) throws InterruptedException {
        if (!registry.obtain(name).tryLock(Duration.ZERO, ttl)) {
            return "held";
        }
        held = name;
        return "granted";
    }

    private String extend(Duration ttl) {
        try {
            registry.renewLock(held, ttl);
            return "extended";
        } catch (IllegalStateException notHeld) {
            return "lost";
        }
    }

    private String release() {
        registry.obtain(held).unlock();
        return "released";
    }

    private String example() {
        Lock lock = registry.obtain("example");
        lock.lock();
        try {
            System.out.println("working");
            lines.nextLine();
            registry.renewLock("example");
        } finally {
            lock.unlock();
        }
        return "done";
    }
}
