package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

final class LocksTest extends Fixture {
    @Test
    void heldLockNamesItsHolder() throws Exception {
        try (Grant grant = locks.acquire("a", LockOptions.exclusive().note("ü & x=1"))) {
            assertTrue(rival.tryAcquire("a").isEmpty());
            var held = timeOut(rival, Duration.ofMillis(50));
            assertEquals("timed_out", held.code());
            assertEquals(List.of(new LockHeldException.Holder("ü & x=1", "s-1", grant.token())), held.holders());
        }
        assertTrue(rival.tryAcquire("a").isPresent());
    }

    @Test
    void defaultNoteNamesTheProcess() throws Exception {
        locks.acquire("a");
        String note = server.view("a").text("holders.0.note");
        assertTrue(note.matches("\\S+@\\S+:" + ProcessHandle.current().pid() + " [^/ ]+"), note);
        assertEquals(note, server.request("/v1/sessions/s-1", null).text("note"));
    }

    @Test
    void unusualNamesArriveUnchanged() throws Exception {
        for (String name :
                List.of("a/../b", "x/acquire", "a b+c", "größe/锁/🔒", "%2F?#&=", "/a//", "\"\\", "é".repeat(256))) {
            try (Grant grant = locks.acquire(name)) {
                assertEquals(grant.token(), server.view(name).number("holders.0.token"), name);
            }
            assertTrue(server.isFree(name), name);
        }
    }

    @Test
    void wrongArgumentsAreNamed() throws Exception {
        for (String name : List.of("", ".", "..", "a\nb", "\ud800", "é".repeat(257))) {
            assertNames("name", () -> locks.acquire(name));
            assertNames("name", () -> locks.asLock(name));
        }
        assertNames("name", () -> locks.tryAcquire(null));
        assertNames("wait", () -> locks.acquire("a", Duration.ofSeconds(-1)));
        assertNames("options", () -> locks.tryAcquire("a", null));
        assertNames("permits", () -> LockOptions.semaphore(0));
        assertNames("weight", () -> LockOptions.semaphore(2, 3));
        assertNames("note", () -> LockOptions.shared().note("a\nb"));
        assertNames("atLeast", () -> LockOptions.shared().atLeast(null));
        assertNames("every", () -> locks.once("a", Duration.ZERO, grant -> {}));
        assertNames("value", () -> locks.lead("a", null, grant -> {}));
        assertNames("ttl", () -> Tenure.builder().sessionTtl(Duration.ZERO));
    }

    @Test
    void hugeWaitDoesNotOverflow() throws Exception {
        Grant blocker = rival.acquire("a");
        var waiter = new Job<>(() -> locks.acquire("a", ChronoUnit.FOREVER.getDuration()));
        server.awaitQueue("a", 1);
        blocker.close();
        assertTrue(waiter.get().isValid());
    }

    @Test
    void sharedHoldersExcludeOnlyExclusiveOnes() throws Exception {
        locks.acquire("a", LockOptions.shared());
        assertTrue(rival.tryAcquire("a").isEmpty());
        assertTrue(rival.tryAcquire("a", LockOptions.shared()).isPresent());
    }

    @Test
    void semaphoreCountsWeights() throws Exception {
        locks.acquire("a", LockOptions.semaphore(3, 2));
        assertTrue(rival.tryAcquire("a", LockOptions.semaphore(3, 2)).isEmpty());
        var mismatch = assertThrows(RejectedException.class, () -> rival.tryAcquire("a", LockOptions.semaphore(4)));
        assertEquals("capacity_mismatch", mismatch.code());
        assertTrue(rival.tryAcquire("a", LockOptions.semaphore(3)).isPresent());
    }

    @Test
    void secondCloseLeavesTheNextHolderAlone() throws Exception {
        Grant first = locks.acquire("a");
        first.close();
        Grant second = locks.acquire("a");
        first.close();
        assertFalse(first.isValid());
        assertFalse(first.lost().isDone());
        assertThrows(IllegalStateException.class, first::check);
        assertEquals(second.token(), server.view("a").number("holders.0.token"));
    }

    @Test
    void nestedLocksInOppositeOrderAreADeadlock() throws Exception {
        locks.asLock("a", LockOptions.exclusive().note("")).lock();
        new Job<>(() -> rival.callWithLock("b", LIMIT, held -> rival.acquire("a")));
        server.awaitQueue("a", 1);
        var deadlock = assertThrows(DeadlockException.class, () -> locks.acquire("b", Duration.ofSeconds(20)));
        var edges = deadlock.cycle().stream().map(member -> member.holds() + member.waitsFor());
        assertEquals(Set.of("ab", "ba"), edges.collect(Collectors.toSet()));
        assertTrue(
                deadlock.getMessage().contains(rival.client.note() + " has b and waits for a"), deadlock.getMessage());
    }

    @Test
    void deadlockThroughAnotherThreadIsReportedWithInside() throws Exception {
        var inside = LockOptions.exclusive().inside(locks.acquire("a"));
        new Job<>(() -> rival.callWithLock("b", LIMIT, held -> rival.acquire("a")));
        server.awaitQueue("a", 1);
        new Job<>(() -> locks.acquire("b", Duration.ofSeconds(20), inside)).failure(DeadlockException.class);
        new Job<>(() -> locks.acquire("a", Duration.ofSeconds(20), inside)).failure(DeadlockException.class);
    }

    @Test
    void siblingsInsideOneGrantWaitForEachOther() throws Exception {
        var inside = LockOptions.exclusive().inside(locks.acquire("outer"));
        Grant first = new Job<>(() -> locks.acquire("inner", inside)).get();
        var second = new Job<>(() -> locks.acquire("inner", inside));
        eventually(() -> second.isDone() || server.view("inner").number("queue_length") == 1);
        first.close();
        assertTrue(second.get().token() > first.token());
    }

    @Test
    void nameInsideItsOwnBlockIsAnErrorAtOnce() throws Exception {
        locks.asLock("a").lock();
        assertEquals(
                "already_held",
                assertThrows(RejectedException.class, () -> locks.acquire("a", Duration.ZERO))
                        .code());
    }

    @Test
    void grantIsNotPartOfItsThread() throws Exception {
        locks.acquire("a");
        assertTrue(locks.tryAcquire("a").isEmpty());
    }

    @Test
    void onceRunsOnceAndAFailedRunCounts() throws Exception {
        assertThrows(
                IOException.class,
                () -> locks.once("a", Duration.ofSeconds(1000), grant -> {
                    throw new IOException();
                }));
        assertFalse(rival.once("a", Duration.ofSeconds(1000), grant -> {}));
        assertTrue(rival.once("b", Duration.ofSeconds(1000), grant -> {}));
        long opensIn = TimeUnit.NANOSECONDS.toSeconds(server.view("a").nanos("opens_in"));
        assertTrue(opensIn > 900 - LIMIT.toSeconds() && opensIn <= 900, "opens in " + opensIn);
    }

    @Test
    void onceOfTheCommandLineSkipsWhatJavaHasRun() throws Exception {
        assertTrue(locks.once("a", Duration.ofHours(1), grant -> {}));
        var command =
                new ProcessBuilder(System.getenv("TENURE_BIN"), "once", "a", "--every=1h", "-E", "7", "--", "true");
        command.environment().putAll(Map.of("TENURE_URL", server.url, "TENURE_API_KEY", Server.KEY));
        assertEquals(7, command.start().waitFor());
    }

    @Test
    void leaderAnnouncesItsValueAndEndsWithItsTerm() throws Exception {
        locks.lead("a", "http://me", grant -> {
            assertEquals("http://me", server.view("a").text("holders.0.note"));
            assertTrue(server.view("a").text("holders.0.owner").startsWith("candidate-"));
            locks.acquire("inner").close();
            assertTrue(server.view("inner").text("history.0.owner").startsWith("java-"));
        });
        assertTrue(server.isFree("a"));
        assertThrows(
                IOException.class,
                () -> locks.lead("a", "", grant -> {
                    throw new IOException();
                }));
    }

    @Test
    void campaignEndsOnInterruptionCloseOrAWrongKey() throws Exception {
        rival.acquire("a");
        var interrupted = campaign(locks);
        var closed = campaign(locks);
        server.awaitQueue("a", 2);
        interrupted.thread.interrupt();
        interrupted.failure(InterruptedException.class);
        locks.close();
        closed.get();
        var stranger = own(builder(server.url).apiKey("wrong").build());
        assertEquals(
                "unauthenticated",
                campaign(stranger).failure(RejectedException.class).code());
    }

    @Test
    void lockIsReentrantAcrossObjectsAndBelongsToItsThread() throws Exception {
        TenureLock first = locks.asLock("a");
        TenureLock second = locks.asLock("a");
        first.lock();
        assertTrue(second.tryLock());
        assertEquals(server.view("a").number("holders.0.token"), second.grant().token());
        assertFalse(new Job<>(() -> first.tryLock(0, TimeUnit.MILLISECONDS)).get());
        new Job<>(first::grant).failure(IllegalMonitorStateException.class);
        first.unlock();
        assertFalse(server.isFree("a"));
        second.unlock();
        assertTrue(server.isFree("a"));
        assertThrows(IllegalMonitorStateException.class, first::unlock);
        assertThrows(UnsupportedOperationException.class, first::newCondition);
    }

    @Test
    void interruptedLockKeepsItsPositionAndTheInterruptStatus() throws Exception {
        Lock lock = locks.asLock("a");
        Grant blocker = rival.acquire("a");
        var first = new Job<>(() -> {
            lock.lock();
            return Thread.interrupted();
        });
        server.awaitQueue("a", 1);
        new Job<>(() -> locks.acquire("a"));
        server.awaitQueue("a", 2);
        first.thread.interrupt();

        blocker.close();
        assertTrue(first.get());
    }

    /** Repeats a wait for "a" that a stall has delayed by a second, after which the client reports an outage. */
    private static LockHeldException timeOut(Tenure client, Duration wait) {
        while (true) {
            var failure = assertThrows(TenureException.class, () -> client.acquire("a", wait));
            if (failure instanceof LockHeldException held) {
                return held;
            }
        }
    }

    private static Job<Void> campaign(Tenure client) {
        return new Job<>(() -> {
            client.lead("a", "", grant -> {});
            return null;
        });
    }

    private static void assertNames(String argument, Executable call) {
        RuntimeException failure = assertThrows(RuntimeException.class, call);
        assertTrue(failure instanceof IllegalArgumentException || failure instanceof NullPointerException);
        assertTrue(failure.getMessage().startsWith(argument), failure.getMessage());
    }
}
