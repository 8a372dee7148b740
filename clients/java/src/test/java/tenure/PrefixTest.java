package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

final class PrefixTest extends Fixture {
    private Tenure staging;

    @BeforeEach
    void connect() {
        staging = own(builder(server.url + "?prefix=staging/").build());
    }

    @Test
    void onlyTheServerSeesThePrefix() throws Exception {
        rival.acquire("a");
        Grant grant = staging.acquireAll(List.of("a", "staging/b"), LIMIT);
        assertEquals(Set.of("a", "staging/b"), grant.tokens().keySet());
        assertEquals("staging/a", grant.fullName());
        assertFalse(server.isFree("staging/staging/b"));
        var held = assertThrows(LockHeldException.class, () -> staging.acquire("a", Duration.ZERO));
        assertTrue(held.getMessage().startsWith("a is held"), held.getMessage());
        server.breakLock("staging/a");
        assertTrue(grant.lost().get().getMessage().startsWith("The lock a is lost"));
    }

    @Test
    void waitersAreCancelledAndServed() throws Exception {
        Grant blocker = rival.acquire("staging/a", LockOptions.semaphore(1));
        var cancelled = staging.acquireAsync("a", LIMIT, LockOptions.semaphore(1));
        var waiter = staging.acquireAsync("a", LIMIT, LockOptions.semaphore(1));
        server.awaitQueue("staging/a", 2);
        cancelled.cancel(false);
        server.awaitQueue("staging/a", 1);
        blocker.close();
        waiter.get().close();
        assertTrue(server.isFree("staging/a"));
    }

    @Test
    void deadlockHasShortNames() throws Exception {
        LockOptions insideA = LockOptions.exclusive().inside(staging.acquire("a"));
        LockOptions insideB = LockOptions.exclusive().inside(staging.acquire("b"));
        staging.acquireAsync("b", LIMIT, insideA);
        server.awaitQueue("staging/b", 1);
        var deadlock = assertThrows(DeadlockException.class, () -> staging.acquire("a", insideB));
        assertTrue(deadlock.getMessage().contains("has a and waits for b"), deadlock.getMessage());
    }

    @Test
    void jobsAndElectionsHaveIt() throws Exception {
        assertTrue(staging.once("job", LIMIT, run -> assertEquals("job", run.name())));
        assertFalse(rival.once("staging/job", LIMIT, run -> {}));
        staging.lead("a", "me", term -> {
            assertEquals("me", staging.leader("a").orElseThrow().value());
            assertTrue(rival.leader("a").isEmpty());
        });
    }

    @Test
    void timedLockIsRenewedDelayedAndReleased() throws Exception {
        TimedLock lock = staging.tryAcquireTimed("a", Duration.ofHours(1)).orElseThrow();
        assertFalse(server.isFree("staging/a"));
        assertEquals("staging/a", lock.grant().fullName());
        lock.closeAfter(Duration.ofMinutes(1));
        assertTrue(server.view("staging/a").number("opens_in") > 0);
        staging.tryAcquireTimed("b", LIMIT).orElseThrow().close();
        assertTrue(server.isFree("staging/b"));
    }
}
