package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;

/** What the server learns about the runs of {@link Tenure#once}. */
final class RunsTest extends Fixture {
    private static final Duration EVERY = Duration.ofHours(1);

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
    void failedRunIsReleasedIfItsOutcomeGetsNoResponse() throws Exception {
        Proxy proxy = own(new Proxy(server));
        proxy.rule = request -> request.startsWith("POST /v1/renew") ? null : proxy.forward(request);
        runAndThrow(own(builder(proxy.url).build()), "a", new IOException());
        assertTrue(server.isFree("a"));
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

    private void assertRun(String name, String outcome) {
        Response view = server.view(name);
        assertEquals(outcome + locks.client.note(), view.text("history.0.note"));
        assertTrue(view.text("history.0.owner").startsWith("once-"));
    }
}
