package tenure;

import java.time.Duration;

/**
 * A substitute for a server in unit tests. It needs no program and no network, and its clients are real. To make a lock
 * busy, acquire it in the test.
 *
 * <p>It finds no deadlocks, has no limits, and lets nothing expire. Of a job's schedule and retries it knows only the
 * interval: a job with a cron expression runs whenever its lock is free. {@link TestServer} has all rules.
 */
public final class FakeServer {
    private final FakeRoutes routes = new FakeRoutes();

    /** Makes one whose locks are all free. */
    public FakeServer() {}

    /** Returns a builder for a client of this server, which ignores the environment. */
    public Tenure.Builder client() {
        return new Tenure.Builder(routes);
    }

    /**
     * Takes a lock from its holders. They learn of it a moment later, with the reason {@code broken}.
     *
     * @throws IllegalStateException if nobody holds it
     */
    public void breakLock(String name) {
        routes.breakLock(Arguments.name(name));
    }

    /**
     * Asks the holders of a lock to release it.
     *
     * @throws IllegalStateException if nobody holds it
     */
    public void recall(String name, Duration within) {
        routes.recall(Arguments.name(name), Arguments.nanos(within, "within"));
    }
}
