package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.time.ZoneId;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;

/** What the server learns about the runs of {@link Tenure#once}. */
final class RunsTest extends Fixture {
    private static final Duration EVERY = Duration.ofHours(1);
    private static final JobOptions LEAP_DAY = JobOptions.schedule("0 0 29 2 *");

    @Test
    void runRecordsItsOutcome() {
        locks.once("finished", EVERY, grant -> {});
        assertRun("finished", "");
        runAndThrow(locks, "failed", new IOException());
        assertRun("failed", "failed: ");
        runAndThrow(locks, "stopped", new InterruptedException());
        assertRun("stopped", "stopped, cancelled: ");
        Thread.currentThread().interrupt();
        runAndThrow(locks, "interrupted", new IOException());
        assertTrue(Thread.interrupted());
        assertRun("interrupted", "stopped, cancelled: ");
    }

    @Test
    void serverLearnsOnlyTheTypeOfAnError() throws Exception {
        Proxy proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).build());
        runAndThrow(client, "wrapped", new IllegalStateException(new IOException("secret")));
        assertEquals("java.lang.IllegalStateException", lastRun("wrapped", "detail"));
        assertThrows(
                AssertionError.class,
                () -> client.once("error", EVERY, grant -> {
                    throw new AssertionError("secret");
                }));
        assertEquals("java.lang.AssertionError", lastRun("error", "detail"));
        runAndThrow(client, "stopped", new InterruptedException("secret"));
        assertEquals(0, proxy.count("secret"));
    }

    @Test
    void eachStartHasItsOwnSessionWhichEndsAfterARunAndAfterASkip() throws Exception {
        Proxy proxy = own(new Proxy(server));
        Tenure client = own(builder(proxy.url).sessionTtl(LIMIT).build());
        assertTrue(client.once("a", LEAP_DAY.hungAfter(EVERY), Grant::close));
        assertFalse(client.once("a", LEAP_DAY.sessionTtl(EVERY), grant -> {}));
        assertEquals("finished", lastRun("a", "outcome"));
        assertEquals(client.client.host(), lastRun("a", "host"));
        eventually(() -> proxy.count("/end ") >= 2);
        assertTrue(proxy.count("\"ttl\":600.") > 0 && proxy.count("\"ttl\":3600.") > 0);
        assertEquals(0, proxy.count("/v1/release"));
        assertTrue(client.once(
                "a", JobOptions.schedule("@daily", ZoneId.of("Europe/Berlin")).rerun(), grant -> {}));
        awaitLog("Europe/Berlin");
        var wrong = assertThrows(
                IllegalArgumentException.class, () -> client.once("a", JobOptions.schedule("61 * * * *"), grant -> {}));
        assertTrue(wrong.getMessage().contains("schedule"), wrong.getMessage());
    }

    @Test
    void intervalUsesTheSessionOfTheClientIfItGetsNoOther() throws Exception {
        Tenure client = withoutSpareSession(server.url);
        assertTrue(client.once("a", EVERY, grant -> {}));
        assertFalse(client.once("a", EVERY, grant -> {}));
        assertEquals("finished", lastRun("a", "outcome"));
        JobOptions interval = JobOptions.every(EVERY);
        assertTrue(client.once("c", interval.retries(0), grant -> {}));
        for (JobOptions options : List.of(LEAP_DAY, interval.sessionTtl(EVERY), interval.overdueAfter(EVERY))) {
            var refused = assertThrows(RejectedException.class, () -> client.once("b", options, grant -> {}));
            assertEquals("limit", refused.code());
        }
        assertFalse(server.isFree("other"));
    }

    @Test
    void startAndFinishAreRepeatedAndAFailedRunIsRetried() throws Exception {
        Proxy proxy = own(new Proxy(server));
        proxy.rule = request -> {
            String response = proxy.forward(request);
            return request.startsWith("POST /v1/jobs") && proxy.count(request) == 1 ? null : response;
        };
        runAndThrow(own(builder(proxy.url).build()), "a", new IOException());
        assertEquals("java.io.IOException", lastRun("a", "detail"));
        assertTrue(locks.once("a", JobOptions.every(EVERY).retries(1), grant -> {}));
    }

    @Test
    void dueStartWaitsForTheLockUntilAnInterruptionOrClose() throws Exception {
        Grant blocker = rival.acquire("a");
        own(rival.acquire("b"));
        own(rival.acquire("c"));
        Job<Boolean> served = startWaiting("a");
        Job<Boolean> interrupted = startWaiting("b");
        Job<Boolean> closed = startWaiting("c");
        blocker.close();
        assertTrue(served.get());
        interrupted.thread.interrupt();
        assertFalse(interrupted.get());
        assertTrue(locks.close(LIMIT));
        closed.failure(ClientClosedException.class);
    }

    @Test
    void lossOfARunReachesInnerLocksAndNoOthers() {
        assertThrows(
                LockLostException.class,
                () -> locks.once("a", EVERY, grant -> {
                    Grant inner = locks.acquire("inner");
                    server.breakLock("a");
                    inner.lost().get();
                }));
        Grant other = locks.tryAcquire("other").orElseThrow();
        assertThrows(
                LockLostException.class,
                () -> locks.once("b", EVERY, grant -> {
                    Session session = ((Holding) grant.state()).session();
                    server.request(
                            session.path("end"),
                            "session=" + session.body(Map.of()).get("session"));
                    grant.lost().get();
                }));
        other.close();
    }

    @Test
    void endedSessionIsReplacedAndALossWithoutANoticeIsReported() throws Exception {
        Proxy proxy = own(new Proxy(server));
        proxy.rule = request -> {
            if (request.contains("/start ") && proxy.count("/start ") == 1) {
                return Proxy.problem(410, "session_ended");
            }
            return request.contains("/wait ") ? Proxy.problem(500, "bug") : proxy.forward(request);
        };
        Tenure client = own(builder(proxy.url).build());
        var loss = assertThrows(LockLostException.class, () -> client.once("a", EVERY, grant -> server.breakLock("a")));
        assertEquals("broken", loss.reason());
        awaitLog("may not be recorded as finished");
    }

    @Test
    void atMostRecordsARunAsStopped() {
        Tenure client = own(builder(server.url).grace(Duration.ZERO).build());
        assertThrows(
                LockLostException.class,
                () -> client.once("a", LEAP_DAY.atMost(SHORT_TTL), grant -> eventually(() -> server.isFree("a"))));
        assertEquals("stopped", lastRun("a", "outcome"));
    }

    @Test
    void failureOfARunInTheSessionOfTheClientIsRepeated() throws Exception {
        Proxy proxy = own(new Proxy(server));
        proxy.rule = request -> {
            boolean isRefused = request.startsWith("POST /v1/renew") && proxy.count(request) == 1;
            return isRefused ? Proxy.problem(401, "unauthenticated") : proxy.forward(request);
        };
        Tenure client = withoutSpareSession(proxy.url);
        runAndThrow(client, "a", new IOException());
        assertRun("a", "failed: ");
        assertFalse(client.once("a", EVERY, grant -> {}));
        assertEquals(0, proxy.count("/start "));
    }

    @Test
    void runThatCloseStopsHasFinishedUnlessItThrows() throws Exception {
        startRun(locks, "returning", grant -> grant.stopRequested().get());
        startRun(locks, "throwing", grant -> {
            throw new IOException(grant.stopRequested().get().reason());
        });
        assertTrue(locks.close(LIMIT));
        assertRun("returning", "");
        assertRun("throwing", "stopped, client closed: ");
    }

    @Test
    void onlyTheLockOfTheJobIsARun() throws Exception {

        locks.once("job", EVERY, grant -> locks.acquire("inner").close());
        assertRun("job", "");
        assertTrue(server.view("inner").text("history.0.owner").startsWith("java-"));
    }

    @Test
    void deadlockThroughTheLockOfAJobIsReported() throws Exception {
        locks.once("job", EVERY, grant -> {
            new Job<>(() -> rival.callWithLock("b", LIMIT, held -> rival.acquire("job")));
            server.awaitQueue("job", 1);
            assertThrows(DeadlockException.class, () -> locks.acquire("b", Duration.ofSeconds(20)));
        });
    }

    /** Returns when the task has begun on another thread. */
    private static void startRun(Tenure client, String name, Tenure.Task<Exception> task) throws InterruptedException {
        var begun = new CountDownLatch(1);
        new Job<>(() -> client.once(name, EVERY, grant -> {
            begun.countDown();
            task.run(grant);
        }));
        eventually(() -> begun.getCount() == 0);
    }

    private static void runAndThrow(Tenure client, String name, Exception error) {
        Tenure.Task<Exception> task = grant -> {
            throw error;
        };
        assertSame(error, assertThrows(Exception.class, () -> client.once(name, EVERY, task)));
    }

    /** Returns a client that has the only session of its key, and holds the lock {@code other} in it. */
    private Tenure withoutSpareSession(String url) throws InterruptedException {
        String key = server.request("/v1/keys", "{\"name\":\"one\",\"roles\":[\"lock\"],\"sessions\":1}")
                .text("key");
        Tenure client = own(builder(url).apiKey(key).build());
        own(client.acquire("other"));
        return client;
    }

    private Job<Boolean> startWaiting(String name) throws InterruptedException {
        var job = new Job<>(() -> locks.once(name, LEAP_DAY, grant -> {}));
        eventually(() -> server.request("/v1/jobs/" + name, null).isSuccess());
        return job;
    }

    private String lastRun(String name, String field) {
        return server.request("/v1/jobs/" + name, null).text("runs.0." + field);
    }

    private void assertRun(String name, String outcome) {
        Response view = server.view(name);
        assertEquals(outcome + locks.client.note(), view.text("history.0.note"));
        assertTrue(view.text("history.0.owner").startsWith("once-"));
    }
}
