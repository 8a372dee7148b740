package tenure;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;

/** Closes a client without freeing a lock under running work. */
final class Shutdown {
    private enum Phase {
        OPEN,
        STOP_REQUESTED,
        AWAITING_WORK,
        ENDING_SESSION,
        AWAITING_RUNS,
        CLOSED
    }

    /** A thread that waits in {@link #close}. */
    private record Caller(Thread thread, CompletableFuture<Void> done) {
        boolean isInside(Holding holding) {
            return holding.isInUse()
                    && holding.claim().isBound()
                    && holding.claim().thread().equals(thread);
        }
    }

    private final Client client;
    private final List<Caller> callers = new ArrayList<>();
    private final Set<JobRun> runs = new HashSet<>();
    private Phase phase = Phase.OPEN;
    private boolean hasLeftLocks;

    Shutdown(Client client) {
        this.client = client;
    }

    boolean isClosing() {
        return phase != Phase.OPEN && phase != Phase.STOP_REQUESTED;
    }

    boolean isClosed() {
        return phase == Phase.CLOSED;
    }

    boolean allows(Claim claim) {
        return claim.use() == Claim.Use.TERM ? phase == Phase.OPEN : !isClosing();
    }

    /** Makes {@link #close} wait for the end of a run's session. Safe outside the monitor. */
    void register(JobRun run) {
        synchronized (client.scheduler()) {
            if (isClosing()) {
                throw new ClientClosedException();
            }
            if (phase == Phase.STOP_REQUESTED) {
                run.requestStop();
            }
            client.startThreads();
            runs.add(run);
        }
    }

    void unregister(JobRun run) {
        runs.remove(run);
        advance();
    }

    void requestStop() {
        synchronized (client.scheduler()) {
            if (!isClosing()) {
                enter(Phase.STOP_REQUESTED);
            }
        }
    }

    /** Blocks, so call it outside the monitor. Returns false if locks are left to the TTL. */
    boolean close(long limitNanos) {
        long deadlineNanos = System.nanoTime() + limitNanos;
        var caller = new Caller(Thread.currentThread(), new CompletableFuture<>());
        synchronized (client.scheduler()) {
            if (!isClosing()) {
                enter(Phase.AWAITING_WORK);
            }
            callers.add(caller);
            advance();
        }
        Futures.awaitUninterruptibly(caller.done(), deadlineNanos - System.nanoTime());
        synchronized (client.scheduler()) {
            if (!caller.done().isDone()) {
                giveUp();
            }
            callers.remove(caller);
            if (!hasLeftLocks) {
                return true;
            }
        }
        client.reporter().flush();
        return false;
    }

    /** Ends the session after the last release, and lets callers return that have nothing more to wait for. */
    void advance() {
        if (phase == Phase.AWAITING_WORK && client.holdings().isEmpty()) {
            phase = Phase.ENDING_SESSION;
            client.session().ifPresentOrElse(session -> session.close(this::awaitRuns), this::awaitRuns);
        }
        if (phase == Phase.AWAITING_RUNS
                && runs.isEmpty()
                && client.timedLocks().isSettled()) {
            finish();
        }
        // Callers inside blocks wait neither for themselves nor for each other.
        boolean isOnlyCallersWork = phase == Phase.AWAITING_WORK
                && client.holdings().stream()
                        .allMatch(holding -> callers.stream().anyMatch(it -> it.isInside(holding)));
        for (Caller caller : callers) {
            if (phase == Phase.CLOSED
                    || (isOnlyCallersWork && client.holdings().stream().anyMatch(caller::isInside))) {
                caller.done().complete(null);
            }
        }
    }

    private void enter(Phase next) {
        phase = next;
        boolean endsSessionNow = isClosing() && client.holdings().isEmpty();
        for (Acquisition acquisition : client.waiters().list()) {
            if (endsSessionNow) {
                acquisition.forgetTicket();
            }
            if (!allows(acquisition.claim())) {
                acquisition.fail(new ClientClosedException());
            }
        }
        client.holdings().stopAll(Stop.closing());
        client.timedLocks().requestStop();
        runs.forEach(JobRun::requestStop);
    }

    private void awaitRuns() {
        if (phase == Phase.ENDING_SESSION) {
            phase = Phase.AWAITING_RUNS;
            advance();
        }
    }

    private void giveUp() {
        if (phase == Phase.AWAITING_WORK) {
            hasLeftLocks = true;
            String names = client.holdings().stream()
                    .flatMap(it -> it.tokens().keySet().stream())
                    .distinct()
                    .collect(Collectors.joining(", "));
            client.reporter()
                    .log(
                            Level.WARNING,
                            "The client is closed, and these locks stay held until its session expires: " + names);
            client.holdings().stopAll(Stop.loss("closed"));
            client.session().ifPresent(Session::abandon);
        }
        List<String> timed = client.timedLocks().unsettledNames();
        if (!timed.isEmpty()) {
            hasLeftLocks = true;
            String names = String.join(", ", timed);
            client.reporter()
                    .log(
                            Level.WARNING,
                            "The client is closed, and these locks can stay held until their time limit: " + names);
        }
        runs.forEach(JobRun::abandon);
        finish();
    }

    private void finish() {
        phase = Phase.CLOSED;
        client.stopThreads();
        advance();
    }
}
