package tenure;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.TimeUnit;

/** Implements {@link Tenure#once}, on the caller's thread. */
final class Once {
    /** Short, because the release waits for the request that records the outcome. */
    private static final long OUTCOME_NANOS_MAX = TimeUnit.SECONDS.toNanos(3);

    private Once() {}

    static <E extends Exception> boolean run(Client client, String name, long everyNanos, Tenure.Task<E> task)
            throws E {
        LockOptions options = LockOptions.exclusive().atLeast(Duration.ofNanos(everyNanos / 10 * 9));
        Optional<Grant> due =
                client.acquire(List.of(name), 0, options, Claim.Use.RUN).awaitUnlessHeld();
        if (due.isEmpty()) {
            client.reporter().log(Level.INFO, "Skipped " + name + ": it is running or not yet due");
            return false;
        }
        return client.blocks().<Boolean, E>run(due.get(), grant -> {
            try {
                task.run(grant);
                return true;
            } catch (Throwable e) {
                recordOutcome(client, grant, outcome(e, grant.state().stop().value()));
                throw e;
            }
        });
    }

    private static String outcome(Throwable error, Stop stop) {
        if (stop != null && stop.reason().equals("closed")) {
            return "stopped, client closed";
        }
        boolean isStopped = stop != null
                || error instanceof InterruptedException
                || error instanceof CancellationException
                || Thread.currentThread().isInterrupted();
        return isStopped ? "stopped, cancelled" : "failed";
    }

    /** A release alone means that the run has finished. Also tries after a loss: the server may still have the grant. */
    private static void recordOutcome(Client client, Grant grant, String outcome) {
        var body = Map.of("lease", ((Holding) grant.state()).lease(), "note", outcome + ": " + client.note());
        try {
            Call.await(client, Request.post("/v1/renew", body, "valid_for"), OUTCOME_NANOS_MAX);
        } catch (UnavailableException e) {
            client.reporter()
                    .log(Level.INFO, "The run of " + grant.name() + " may not be recorded as " + outcome + ": " + e);
        }
    }
}
