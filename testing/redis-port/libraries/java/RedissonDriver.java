import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.time.Duration;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.BaseConfig;
import org.redisson.config.Config;

/** Redisson's `RLock`, in versions 3 and 4. */
final class RedissonDriver extends Driver {
    /** If set, the addresses are replicated servers, and this is the client's name. It can be empty. */
    private static final String REPLICATED = System.getProperty("replicated");

    private final RedissonClient client = Redisson.create(configure());
    private RedissonClient watchdogClient;
    private RLock held;

    public static void main(String[] arguments) {
        new RedissonDriver().serve();
    }

    static Config configure() {
        var config = new Config();
        String[] urls = ADDRESSES.stream().map(address -> "redis://" + address).toArray(String[]::new);
        BaseConfig<?> servers;
        if (REPLICATED != null) {
            servers = config.useReplicatedServers().addNodeAddress(urls);
            servers.setClientName(REPLICATED.isEmpty() ? null : REPLICATED);
        } else if (MASTER.isEmpty()) {
            servers = config.useSingleServer().setAddress(urls[0]);
        } else {
            servers = config.useSentinelServers().setMasterName(MASTER).addSentinelAddress(urls);
        }
        servers.setPassword(PASSWORD);
        if (!DETECTS_SILENCE) {
            // The default of 3 s is too little for a JVM that starts on a busy machine.
            servers.setTimeout(10_000);
        }
        return config;
    }

    @Override
    boolean acquire(Duration ttl, String name) throws InterruptedException {
        RLock lock = client.getLock(name);
        if (!lock.tryLock(0, ttl.toMillis(), MILLISECONDS)) {
            return false;
        }
        held = lock;
        return true;
    }

    @Override
    boolean acquireInMode(String mode, Duration ttl, String name) {
        if (mode.equals("wait")) {
            held = client.getLock(name);
            held.lock(ttl.toMillis(), MILLISECONDS);
            return true;
        }
        if (watchdogClient == null) {
            boolean isDefault = ttl.toMillis() == client.getConfig().getLockWatchdogTimeout();
            watchdogClient = isDefault ? client : Redisson.create(configure().setLockWatchdogTimeout(ttl.toMillis()));
        }
        held = watchdogClient.getLock(name);
        return held.tryLock();
    }

    /** There is no method for it, but a re-entry sets the TTL. */
    @Override
    boolean extend(Duration ttl) throws InterruptedException {
        return held.isHeldByCurrentThread() && acquire(ttl, held.getName()) && release() && held.getHoldCount() > 0;
    }

    @Override
    boolean release() {
        try {
            held.unlock();
            return true;
        } catch (IllegalMonitorStateException notHeld) {
            return false;
        }
    }

    @Override
    boolean example() {
        held = client.getLock("example");
        held.lock();
        held.lock();
        work();
        return release() && release();
    }
}
