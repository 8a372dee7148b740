package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;
import tenure.Grant;
import tenure.Tenure;

/** The behaviour that ShedLock tests in its own providers. */
abstract class LockProviderContract extends Fixture {
    abstract TenureLockProvider provider(Tenure client);

    @Test
    void jobFindsItsGrantOnlyOnItsThreadAndUntilItsEnd() throws Exception {
        SimpleLock lock =
                lock("own").flatMap(it -> it.extend(LIMIT, Duration.ZERO)).orElseThrow();
        Grant grant = TenureLockProvider.grant("own");
        assertEquals(locks.holders("own").get(0).token(), grant.token());
        Runnable findNone = () -> assertThrows(IllegalStateException.class, () -> TenureLockProvider.grant("own"));
        CompletableFuture.runAsync(findNone, task -> new Thread(task).start()).join();
        locks.requestStop();
        assertEquals("closed", grant.stopRequested().get().reason());
        lock.unlock();
        findNone.run();
    }

    @Test
    void lockExcludesItsOwnThreadAndIsFreeRightAfterUnlock() {
        for (int round = 0; round < 10; round++) {
            SimpleLock lock = lock("a").orElseThrow();
            assertTrue(isHeld("a"));
            assertTrue(lock("a").isEmpty());
            lock("b").orElseThrow().unlock();
            lock.unlock();
            assertFalse(isHeld("a"));
        }
    }

    @Test
    void lockEndsAfterAtMostForWithoutAGraceAndItsUnlockLeavesTheNextAlone() throws Exception {
        try (Tenure patient = server.client()
                .sessionTtl(Duration.ofHours(2))
                .grace(Duration.ofHours(1))
                .build()) {
            var configuration = new LockConfiguration(Instant.now(), "a", Duration.ofMillis(50), Duration.ZERO);
            SimpleLock expired = provider(patient).lock(configuration).orElseThrow();
            locks.withLock("a", LIMIT, grant -> expired.unlock());
        }
    }

    @Test
    void lockIsUnavailableForAtLeastFor() throws Exception {
        lock("long", LIMIT).orElseThrow().unlock();
        assertTrue(lock("long").isEmpty());
        lock("short", Duration.ofMillis(200)).orElseThrow().unlock();
        locks.acquire("short", LIMIT).close();
    }

    @Test
    void extendedLockOutlastsItsFirstLimit() throws Exception {
        var provider = provider(locks);
        Duration first = Duration.ofSeconds(3);
        SimpleLock extended = provider.lock(new LockConfiguration(Instant.now(), "a", first, Duration.ZERO))
                .flatMap(lock -> lock.extend(LIMIT, Duration.ZERO))
                .orElseThrow();
        SimpleLock expired =
                lock("b").flatMap(lock -> lock.extend(first, Duration.ZERO)).orElseThrow();
        locks.acquire("b", LIMIT.dividedBy(2)).close();
        assertTrue(expired.extend(LIMIT, Duration.ZERO).isEmpty());
        assertTrue(isHeld("a"));
        extended.unlock();
        assertFalse(isHeld("a"));
    }

    @Test
    void extendedAtLeastForOutlastsTheUnlockButDoesNotDelayClose() throws Exception {
        lock("long").flatMap(lock -> lock.extend(LIMIT, LIMIT)).orElseThrow().unlock();
        lock("short")
                .flatMap(lock -> lock.extend(LIMIT, Duration.ofMillis(200)))
                .orElseThrow()
                .unlock();
        locks.acquire("short", LIMIT.dividedBy(2)).close();
        assertTrue(lock("long").isEmpty());
        assertTrue(locks.close(LIMIT.dividedBy(2)));
    }

    @Test
    void competingThreadsNeverOverlap() throws Exception {
        var inside = new AtomicInteger();
        var runs = new AtomicInteger();
        Callable<Void> compete = () -> {
            while (runs.get() < 50) {
                lock("a").ifPresent(lock -> {
                    assertEquals(1, inside.incrementAndGet());
                    assertTrue(isHeld("a"));
                    runs.incrementAndGet();
                    inside.decrementAndGet();
                    lock.unlock();
                });
            }
            return null;
        };
        ExecutorService threads = Executors.newCachedThreadPool();
        for (Future<Void> result : threads.invokeAll(Collections.nCopies(8, compete))) {
            result.get();
        }
        threads.shutdown();
    }

    Optional<SimpleLock> lock(String name) {
        return lock(name, Duration.ZERO);
    }

    Optional<SimpleLock> lock(String name, Duration atLeast) {
        return provider(locks).lock(new LockConfiguration(Instant.now(), name, LIMIT, atLeast));
    }
}
