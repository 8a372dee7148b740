package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;
import tenure.Tenure;

final class LockProviderTest extends LockProviderContract {
    @Override
    TenureLockProvider provider(Tenure client) {
        return new TenureLockProvider(client);
    }

    @Test
    void runningJobKeepsItsLockAfterItsClientIsClosedAndItsSessionHasExpired() throws Exception {
        Tenure replica = server.client().sessionTtl(Duration.ofSeconds(3)).build();
        SimpleLock running = new TenureLockProvider(replica)
                .lock(new LockConfiguration(Instant.now(), "a", LIMIT, Duration.ZERO))
                .orElseThrow();
        replica.acquire("in-session");
        assertFalse(replica.close(Duration.ZERO));
        locks.acquire("in-session", LIMIT).close();
        assertTrue(lock("a").isEmpty());
        running.unlock();
        assertFalse(isHeld("a"));
    }

    @Test
    void extensionCanShortenAtLeastFor() {
        lock("a", LIMIT)
                .flatMap(lock -> lock.extend(LIMIT, Duration.ZERO))
                .orElseThrow()
                .unlock();
        lock("a").orElseThrow().unlock();
    }
}
