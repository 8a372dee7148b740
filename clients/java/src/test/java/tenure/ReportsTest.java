package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;

/** Situations that users of Redisson and Curator have reported. */
final class ReportsTest extends Fixture {
    /** Redisson 2566. */
    @Test
    void interruptedThreadReleasesItsLock() throws Exception {
        Grant grant = locks.acquire("a");
        Thread.currentThread().interrupt();
        grant.close();
        assertTrue(Thread.interrupted());
        assertTrue(server.isFree("a"));
    }

    /** Redisson 2714 and 7272. */
    @Test
    void acquireThatIsInterruptedAfterItsGrantLeavesNoLock() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).build());
        var end = new CountDownLatch(1);
        proxy.rule = request -> {
            String response = proxy.forward(request);
            if (request.contains("/acquire ")) {
                end.await();
            }
            return response;
        };
        var caller = new Job<>(() -> client.acquire("a"));
        eventually(() -> !server.isFree("a"));
        caller.thread.interrupt();
        caller.failure(InterruptedException.class);
        eventually(() -> server.isFree("a"));
        end.countDown();
    }

    /** Redisson 2807. */
    @Test
    void grantIsClosedOnAnotherThread() throws Exception {
        Grant grant = new Job<>(() -> locks.acquire("a")).get();
        grant.close();
        assertTrue(server.isFree("a"));
    }

    /** Redisson 4698. */
    @Test
    void holderIsNotifiedWhenRenewalFails() throws Exception {
        var proxy = own(new Proxy(server));
        Grant grant = withShortTtl(proxy.url).acquire("a");
        proxy.rule = request -> null;
        assertEquals("unreachable", grant.lost().get().reason());
        assertFalse(grant.isValid());
        eventually(() -> log.text.indexOf("WARNING The lock a is lost") >= 0);
        proxy.rule = proxy::forward;
    }

    /** Redisson 3420. */
    @Test
    void unlockAfterALossNamesTheLossAndNotTheThread() throws Exception {
        TenureLock lock = locks.asLock("a");
        lock.lock();
        server.breakLock("a");
        var lost = assertThrows(LockLostException.class, lock::unlock);
        assertEquals(List.of("broken", "api-key", "test"), List.of(lost.reason(), lost.by(), lost.why()));
        assertTrue(lock.tryLock());
    }

    /** Redisson 5698. */
    @Test
    void renewalGoesOnWhileCallbacksBlockOrThrow() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = withShortTtl(proxy.url);
        Grant kept = client.acquire("kept");
        var thread = new CompletableFuture<Thread>();
        var end = new CompletableFuture<Void>();
        client.acquire("blocks").lost().thenRun(() -> {
            thread.complete(Thread.currentThread());
            end.join();
        });
        var thrown = client.acquire("throws").lost().thenRun(() -> {
            throw new AssertionError();
        });
        server.breakLock("blocks");
        assertEquals("tenure-callback", thread.get().getName());
        server.breakLock("throws");
        eventually(thrown::isCompletedExceptionally);
        long enough = proxy.count("/keepalive") + 3;
        eventually(() -> proxy.count("/keepalive") >= enough);
        assertTrue(kept.isValid());
        end.complete(null);
    }

    /** Redisson 2665. */
    @Test
    void lostLockCannotBeEnteredAgain() throws Exception {
        TenureLock lock = withShortTtl(server.url).asLock("a");
        lock.lock();
        server.breakLock("a");
        lock.grant().lost().get();
        assertThrows(LockLostException.class, lock::lock);
        assertThrows(LockLostException.class, lock::unlock);
        assertThrows(IllegalMonitorStateException.class, lock::unlock);
    }

    /** Redisson 2142. */
    @Test
    void programEndsWithoutCloseAndItsShutdownHookCanLock() throws Exception {
        assertEquals("locked in the hook\n", runProgram(Program.class, server.url));
        assertTrue(server.isFree("a"));
    }

    /** CURATOR-73. */
    @Test
    void leaderCampaignsAgainAfterALossButOnlyAfterItsTerm() throws Exception {
        Tenure client = withShortTtl(server.url);
        List<Long> tokens = new ArrayList<>();
        client.lead("a", "me", grant -> {
            tokens.add(grant.token());
            if (tokens.size() == 1) {
                server.breakLock("a");
                LockLostException lost = grant.lost().join();
                assertTrue(server.isFree("a"));
                throw lost;
            }
        });
        assertEquals(2, tokens.size());
        assertTrue(tokens.get(0) < tokens.get(1));
    }

    /** CURATOR-202. */
    @Test
    void lostLockIsFreedWhenItsSessionSurvives() throws Exception {
        var proxy = own(new Proxy(server));
        Tenure client = withShortTtl(proxy.url);
        Grant grant = client.acquire("a");
        proxy.rule = request -> {
            proxy.forward(request);
            return null;
        };
        grant.lost().get();
        proxy.rule = proxy::forward;
        client.acquire("b");
        assertFalse(grant.isValid());
        assertThrows(LockLostException.class, grant::close);
        eventually(() -> server.isFree("a"));
    }

    /** Ends while it holds a lock. */
    static final class Program {
        public static void main(String[] arguments) {
            Tenure locks = Tenure.create();
            Grant grant = locks.tryAcquire("a").orElseThrow();
            Runtime.getRuntime().addShutdownHook(new Thread(() -> {
                locks.tryAcquire("b").orElseThrow().close();
                grant.close();
                locks.close();
                System.out.println("locked in the hook");
            }));
        }
    }
}
