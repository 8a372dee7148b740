package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** What tests of applications rely on, with a real server and with the fake. */
abstract class ServerContract {
    private static final Duration LIMIT = Fixture.LIMIT;

    Tenure locks;
    Tenure rival;

    abstract Tenure.Builder client();

    abstract void breakLock(String name);

    abstract void recall(String name, Duration within);

    @BeforeEach
    void connect() {
        Tenure.Builder builder =
                client().sessionTtl(LIMIT).connectTimeout(LIMIT).logger(new Fixture.Log());
        locks = builder.build();
        rival = builder.build();
    }

    @AfterEach
    void disconnect() {
        locks.close(Duration.ZERO);
        rival.close(Duration.ZERO);
    }

    @Test
    void busyLockNamesItsHolder() throws Exception {
        rival.acquire("a", LockOptions.exclusive().note("rival"));
        assertTrue(locks.tryAcquire("a").isEmpty());
        var held = assertThrows(LockHeldException.class, () -> locks.acquire("a", Duration.ofMillis(500)));
        assertEquals("timed_out", held.code());
        assertEquals("rival", held.holders().get(0).note());
    }

    @Test
    void waitersAreServedInOrderUnlessTheyLeave() throws Exception {
        Grant blocker = locks.acquire("a");
        rival.acquireAsync("a", LIMIT);
        var cancelled = locks.acquireAsync("a", LIMIT);
        var both = locks.acquireAllAsync(List.of("a", "b"), LIMIT, LockOptions.exclusive());
        var last = locks.acquireAsync("a", LIMIT);
        assertTrue(locks.tryAcquire("a").isEmpty() && rival.tryAcquire("a").isEmpty());
        cancelled.cancel(false);
        rival.close();
        blocker.close();
        both.get().close();
        assertTrue(blocker.token() < both.get().token()
                && both.get().token() < last.get().token());
    }

    @Test
    void readersAndPermitsAreShared() throws Exception {
        rival.acquire("a", LockOptions.shared());
        assertTrue(locks.tryAcquire("a", LockOptions.shared()).isPresent());
        assertTrue(locks.tryAcquire("a").isEmpty());
        rival.acquire("b", LockOptions.semaphore(3, 2));
        assertTrue(locks.tryAcquire("b", LockOptions.semaphore(3)).isPresent());
        assertTrue(locks.tryAcquire("b", LockOptions.semaphore(3)).isEmpty());
        var resized = assertThrows(RejectedException.class, () -> locks.acquire("b", LockOptions.semaphore(8)));
        assertEquals("capacity_mismatch", resized.code());
    }

    @Test
    void recallAndBreakReachTheWork() throws Exception {
        Grant grant = locks.acquire("a");
        recall("a", LIMIT);
        assertEquals("recalled", grant.stopRequested().get().reason());
        assertTrue(grant.isValid());
        breakLock("a");
        assertEquals("broken", grant.lost().get().reason());
        assertTrue(rival.acquire("a").token() > grant.token());
        assertThrows(LockLostException.class, () -> locks.withLock("b", LIMIT, it -> breakLock("b")));
    }

    @Test
    void manyLocksAreReleasedAtOnce() {
        var grants = IntStream.range(0, 30)
                .mapToObj(it -> locks.tryAcquire("a" + it).orElseThrow())
                .toList();
        grants.stream().map(Grant::closeAsync).toList().forEach(CompletableFuture::join);
        assertTrue(grants.stream().allMatch(it -> rival.holders(it.name()).isEmpty()));
    }

    @Test
    void atLeastOutlastsTheRelease() throws Exception {
        locks.acquire("long", LockOptions.exclusive().atLeast(LIMIT)).close();
        assertTrue(rival.tryAcquire("long").isEmpty());
        locks.acquire("short", LockOptions.exclusive().atLeast(Duration.ofMillis(100)))
                .close();
        rival.acquire("short");
    }

    @Test
    void jobRunsOnceInItsInterval() {
        assertTrue(
                locks.once("a", LIMIT, run -> assertTrue(rival.tryAcquire("a").isEmpty())));
        assertFalse(rival.once("a", LIMIT, run -> {}));
        assertTrue(rival.once("a", JobOptions.every(LIMIT).rerun(), run -> {}));
        assertTrue(locks.once(
                "b", JobOptions.schedule("* * * * *"), run -> run.scheduledAt().orElseThrow()));
        assertThrows(LockLostException.class, () -> locks.once("c", LIMIT, run -> breakLock("c")));
    }

    @Test
    void eachGrantTellsItsWait() throws Exception {
        Grant blocker = rival.acquire("a");
        long beforeCall = System.nanoTime();
        var waiter = locks.acquireAsync("a", LIMIT);
        long afterCall = System.nanoTime();
        assertTrue(locks.tryAcquire("a").isEmpty());
        long blockedNanos = System.nanoTime() - afterCall;
        blocker.close();
        long waitedNanos = waiter.get().waited().toNanos();
        assertTrue(blockedNanos <= waitedNanos && waitedNanos <= System.nanoTime() - beforeCall);
        assertTrue(locks.once("b", LIMIT, run -> assertFalse(run.waited().isZero())));
        locks.lead("c", "me", term -> assertFalse(term.waited().isZero()));
        assertFalse(
                locks.tryAcquireTimed("d", LIMIT).orElseThrow().grant().waited().isZero());
    }

    @Test
    void leaderIsKnown() throws Exception {
        locks.lead(
                "a/b c",
                "me",
                term -> assertEquals(Optional.of(new Leader("me", term.token())), rival.leader("a/b c")));
        assertTrue(rival.leader("a/b c").isEmpty());
    }

    @Test
    void timedLockIsExtendedBrokenAndReleasedLater() throws Exception {
        TimedLock lock = locks.tryAcquireTimed("a", LIMIT).orElseThrow();
        assertTrue(lock.extend(LIMIT) && rival.tryAcquireTimed("a", LIMIT).isEmpty());
        breakLock("a");
        assertFalse(lock.extend(LIMIT));
        locks.tryAcquireTimed("b", LIMIT).orElseThrow().closeAfter(Duration.ofMillis(100));
        rival.acquire("b");
    }

    @Test
    void timedLockHasNoHolderDuringItsDelay() {
        locks.tryAcquireTimed("a", LIMIT).orElseThrow().closeAfter(LIMIT);
        assertEquals(List.of(), rival.holders("a"));
        assertTrue(rival.tryAcquireTimed("a", LIMIT).isEmpty());
    }
}
