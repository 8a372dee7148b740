package tenure;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** One call of {@link Tenure#lead}, on the caller's thread. */
final class Campaign<E extends Exception> {
    private final Client client;
    private final Tenure.Task<E> term;
    private final Thread thread = Thread.currentThread();
    /** The grant whose term is running, or null. */
    private Grant serving;

    private boolean isInterrupted;

    Campaign(Client client, Tenure.Task<E> term) {
        this.client = client;
        this.term = term;
    }

    void run(String name, LockOptions options) throws E, InterruptedException {
        var backoff = new Backoff();
        GrantState outer = client.blocks().innermost();
        // Inside a grant that has got its notice, each term would be stopped at once.
        while (outer == null || !outer.hasNotice()) {
            Grant grant;
            try {
                grant = client.await(List.of(name), Arguments.FOREVER_NANOS, options, Claim.Use.TERM);
            } catch (ClientClosedException e) {
                return;
            }
            serve(grant);
            Stop stop = grant.state().stop().value();
            if (stop == null || stop.reason().equals("closed")) {
                return;
            }
            TimeUnit.NANOSECONDS.sleep(backoff.nextNanos());
        }
    }

    private void serve(Grant grant) throws E {
        try {
            client.blocks().<Void, E>run(grant, this::runTerm);
        } catch (Exception e) {
            if (isInterrupted || !grant.state().hasNotice()) {
                throw e;
            }
            client.reporter()
                    .log(Level.INFO, "This program no longer leads " + grant.name() + ". Its work has ended with " + e);
        }
    }

    @SuppressWarnings("FutureReturnValueIgnored") // An interruption does not fail.
    private Void runTerm(Grant grant) throws E {
        setServing(grant);
        grant.stopRequested().thenRun(() -> interrupt(grant));
        try {
            term.run(grant);
            return null;
        } catch (Exception e) {
            if (e instanceof InterruptedException && !grant.state().hasNotice()) {
                // It is the application's, and must end the campaign even if the release finds a loss.
                isInterrupted = true;
            }
            throw e;
        } finally {
            setServing(null);
            clearInterruption(grant.state());
        }
    }

    /** The term's own callbacks may interrupt it too, so they get a moment to return. */
    private static void clearInterruption(GrantState state) {
        if (state.hasNotice()) {
            var delivery = CompletableFuture.allOf(
                    state.stop().delivery(), state.loss().delivery());
            Futures.awaitUninterruptibly(delivery, Timing.ALLOWANCE_NANOS);
            Thread.interrupted();
        }
    }

    private synchronized void setServing(Grant grant) {
        serving = grant;
    }

    private synchronized void interrupt(Grant grant) {
        if (serving == grant) {
            thread.interrupt();
        }
    }
}
