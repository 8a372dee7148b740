package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

final class NoticesTest extends Fixture {
    @Test
    void lossOfABlockReachesGrantsInsideItUnlessTheyAreIndependent() {
        assertThrows(
                LockLostException.class,
                () -> locks.withLock("outer", LIMIT, outer -> {
                    Grant inner = locks.callWithLock("middle", LIMIT, middle -> locks.acquire("inner"));
                    Grant apart = locks.acquire("apart", LockOptions.exclusive().independent());
                    server.breakLock("outer");
                    assertTrue(inner.lost().get().getMessage().contains("the outer lock outer"));
                    assertFalse(server.isFree("inner"));
                    assertTrue(apart.isValid());
                    locks.withLock("late", LIMIT, late -> {
                        throw new AssertionError("runs after the loss");
                    });
                }));
    }

    @Test
    void blockedTermIsInterruptedAndTheCampaignContinues() throws Exception {
        var terms = new AtomicInteger();
        assertEquals(Optional.empty(), rival.leader("a"));
        locks.lead("a", "me", grant -> {
            assertEquals(Optional.of(new Leader("me", grant.token())), rival.leader("a"));
            switch (terms.incrementAndGet()) {
                case 1 -> server.request("/v1/locks/a/recall", "within=100&reason=test");
                case 2 -> {
                    grant.lost().thenRun(Thread.currentThread()::interrupt);
                    server.breakLock("a");
                }
                default -> locks.requestStop();
            }
            new CountDownLatch(1).await();
        });
        assertEquals(3, terms.get());
        assertFalse(Thread.interrupted());
        assertTrue(locks.tryAcquire("a").isPresent());
    }

    @Test
    void callbackOfALossSeesTheStopNotice() {
        var state = new GrantState(Namespace.NONE, Map.of("a", 1L), Runnable::run) {
            @Override
            void readClock() {}

            @Override
            CompletableFuture<Void> release(Optional<Duration> limit) {
                return CompletableFuture.completedFuture(null);
            }

            @Override
            Executor callbacks() {
                return Runnable::run;
            }
        };
        var isStopped = state.loss().subscribe().thenApply(loss -> state.stop().value() != null);
        state.signal(Stop.loss("broken"));
        assertTrue(isStopped.join());
    }

    @Test
    void campaignOutlastsPagesOfAProxyAtItsStart() throws Exception {
        var proxy = own(new Proxy(server));
        proxy.rule =
                request -> proxy.requests.size() < 8 ? Proxy.response(404, "text/html", "") : proxy.forward(request);
        own(builder(proxy.url).connectTimeout(Duration.ZERO).build()).lead("a", "", grant -> grant.closeAsync());
        // Each failure has left an HTTP client behind.
        eventually(() -> proxy.connections.size() <= 3);
    }

    @Test
    void closeInsideABlockEndsTheSessionAfterTheBlock() throws Exception {
        locks.withLock("a", LIMIT, grant -> {
            assertTrue(locks.close(Tenure.FOREVER));
            assertTrue(grant.isStopRequested() && grant.isValid());
            assertFalse(server.isFree("a"));
        });
        eventually(() -> !server.request("/v1/sessions/s-1", null).isSuccess());
    }

    @Test
    void lockOfAnEndedThreadIsReportedAndStaysHeld() throws Exception {
        new Job<>(() -> locks.asLock("a").tryLock());
        awaitLog("The lock a was never released, and its thread");
        assertFalse(server.isFree("a"));
    }

    @Test
    void testGrantIsLostLikeARealOne() throws Exception {
        var lock = new TestGrant("a", 7);
        var lost = lock.grant().lost();
        lock.recall(LIMIT);
        assertTrue(lock.grant().isStopRequested() && lock.grant().isValid());
        lock.lose("broken");
        assertEquals("broken", lost.get().reason());
        assertThrows(LockLostException.class, lock.grant()::close);
        assertTrue(lock.isReleased());
    }

    @Test
    void blockedListenerDelaysNoLockAndKeepsItsEvents() throws Exception {
        var resume = new CompletableFuture<Void>();
        var events = new LinkedBlockingQueue<String>();
        var listener = new LockListener() {
            @Override
            public void acquired(String name, Duration waited) {
                resume.join();
                events.add("acquired " + name);
            }

            @Override
            public void released(String name, Duration held) {
                events.add("released " + name);
            }
        };
        own(builder(server.url).listener(listener).build()).acquire("a").close();
        resume.complete(null);
        assertEquals(List.of("acquired a", "released a"), List.of(events.take(), events.take()));
    }
}
