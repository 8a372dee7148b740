package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

final class WaitersTest extends Fixture {
    @Test
    void interruptedCallWaitsAMomentForTheServer() throws Exception {
        var proxy = own(new Proxy(server));
        proxy.rule =
                request -> request.contains("/release ") ? Proxy.problem(503, "unavailable") : proxy.forward(request);
        Tenure client = own(builder(proxy.url).build());
        own(rival.acquire("a"));
        var waiter = new Job<>(() -> client.acquire("a"));
        eventually(() -> proxy.count("/acquire ") > 0);
        long startNanos = System.nanoTime();
        waiter.thread.interrupt();
        waiter.failure(InterruptedException.class);
        assertTrue(System.nanoTime() - startNanos >= Timing.CLEANUP_NANOS);
    }

    @Test
    @Timeout(600)
    void tenThousandWaitersAreSilentAndServedInOrderOnFewConnections() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).build());
        // Tokens show the order in a semaphore too, which needs fewer round trips.
        Grant blocker = rival.acquire("a", LockOptions.semaphore(100, 100));
        List<CompletableFuture<Long>> tokens = Stream.generate(() -> client.acquireAsync(
                                "a", Tenure.FOREVER, LockOptions.semaphore(100))
                        .thenCompose(grant -> grant.closeAsync().thenApply(released -> grant.token())))
                .limit(10_000)
                .toList();
        // Its response follows those of all earlier callers.
        assertTrue(client.tryAcquire("a", LockOptions.semaphore(100)).isEmpty());
        assertEquals(10_000, server.view("a").number("queue_length"));
        proxy.requests.clear();
        eventually(() -> proxy.count("/wait ") >= 2);
        assertEquals(0, proxy.count("/acquire "));
        blocker.close();
        long last = blocker.token();
        for (var token : tokens) {
            assertTrue(token.get() > last);
            last = token.get();
        }
        // Twice the pool, in case a stall has caused a move.
        assertTrue(proxy.connections.size() <= 2 * (Pool.REQUESTS_MAX + 2), proxy.connections.size() + " connections");
    }

    @Test
    void timeoutOnTheFutureLeavesTheQueue() throws Exception {
        rival.acquire("a");
        var waiter = locks.acquireAsync("a", LIMIT);
        server.awaitQueue("a", 1);
        waiter.orTimeout(0, TimeUnit.SECONDS);
        server.awaitQueue("a", 0);
    }

    @Test
    void threadThatWaitsForItsOwnGrantIsWarnedAndServed() throws Exception {
        Grant first = locks.acquire("a");
        new Job<>(() -> {
            awaitLog("which it has acquired itself");
            return first.closeAsync();
        });
        assertTrue(locks.acquire("a").token() > first.token());
    }

    @Test
    void severalLocksAreTakenAndCancelledTogether() throws Exception {
        Grant blocker = rival.acquire("a");
        var cancelled = locks.acquireAllAsync(List.of("b", "a"), LIMIT, LockOptions.exclusive());
        var waiter = locks.acquireAllAsync(List.of("b", "a", "b"), LIMIT, LockOptions.exclusive());
        server.awaitQueue("a", 2);
        cancelled.cancel(false);
        server.awaitQueue("a", 1);
        assertTrue(server.isFree("b"));
        blocker.close();
        assertEquals(List.of("b", "a"), List.copyOf(waiter.get().tokens().keySet()));
        assertEquals(
                server.view("a").number("holders.0.token"),
                waiter.get().tokens().get("a"));
        waiter.get().close();
        assertTrue(server.isFree("a") && server.isFree("b"));
    }

    @Test
    void lossOfOneOfSeveralLocksLeavesNoneAfterTheBlock() throws Exception {
        assertThrows(
                LockLostException.class,
                () -> locks.withLocks(List.of("a", "b"), LIMIT, grant -> {
                    server.breakLock("b");
                    grant.lost().get();
                }));
        eventually(() -> server.isFree("a"));
    }

    @Test
    void readersShareAndCannotBecomeWriters() {
        ReadWriteLock lock = locks.asReadWriteLock("a");
        lock.writeLock().lock();
        lock.readLock().lock();
        lock.writeLock().unlock();
        assertFalse(rival.asLock("a").tryLock());
        lock.readLock().unlock();
        lock.readLock().lock();
        assertTrue(rival.asReadWriteLock("a").readLock().tryLock());
        assertThrows(RejectedException.class, lock.writeLock()::lock);
        assertThrows(IllegalMonitorStateException.class, lock.writeLock()::unlock);
    }

    @Test
    void lockInsideALostLockIsNotEntered() {
        TenureLock outer = locks.asLock("outer");
        outer.lock();
        server.breakLock("outer");
        outer.grant().lost().join();
        assertThrows(LockLostException.class, locks.asLock("inner")::lock);
        assertThrows(LockLostException.class, outer::unlock);
    }
}
