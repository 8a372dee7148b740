package tenure;

import java.lang.System.Logger.Level;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/** A grant of a server, from its arrival to its release. */
final class Holding extends GrantState implements OpenRequest {
    private final Client client;
    private final Session session;
    private final long number;
    private final Claim claim;
    private final String lease;
    private final Moment granted = Moment.now();
    /** Null if there is no {@link Grant} yet, or if it has been reported as dropped. */
    private WeakReference<Grant> handle;

    /** Null without a limit. */
    private volatile Moment lostAt;

    private Scheduler.Timer atMostTimer;
    private Call release;
    private boolean isReleasedByOther;
    /** What the release reports. Null unless it is the grant of a job. */
    private volatile RunEnd runEnd;
    /** Also null for a job that runs as a lock with a delay. */
    private JobRun run;

    Holding(Client client, Session session, long number, Claim claim, Response response) {
        super(client.namespace(), claim.inOrder(response.tokens()), client.callbacks());
        this.client = client;
        this.session = session;
        this.number = number;
        this.claim = claim;
        lease = response.text("lease");
        runEnd = claim.use() == Claim.Use.RUN ? RunEnd.NOT_BEGUN : null;
    }

    /** Returns the grant for the application. */
    Grant open() {
        var grant = new Grant(this);
        handle = new WeakReference<>(grant);
        nestIn(claim.outer());
        if (claim.options().atMostNanos() > 0 && atMostTimer == null) {
            limitTo(claim.options().atMostNanos());
        }
        return grant;
    }

    String lease() {
        return lease;
    }

    Session session() {
        return session;
    }

    /** That of its request. */
    long number() {
        return number;
    }

    void releaseBy(JobRun owner) {
        run = owner;
    }

    /** Safe outside the monitor. */
    void setRunEnd(RunEnd end) {
        runEnd = end;
    }

    Claim claim() {
        return claim;
    }

    /** Whether the work may still be running, so that notices concern it. */
    boolean isInUse() {
        return release == null;
    }

    /** Reports a grant that nobody can release, and continues a release that an error has interrupted. */
    void inspect() {
        if (release != null) {
            if (release.isOver()) {
                client.holdings().remove(this);
            }
        } else if (isClosed()) {
            startRelease();
        } else if (handle != null && (handle.refersTo(null) || claim.isOfEndedThread())) {
            String cause = claim.isOfEndedThread()
                    ? "its thread " + claim.thread().getName() + " has ended"
                    : "its Grant was garbage collected";
            client.reporter()
                    .log(
                            Level.WARNING,
                            "The lock " + name() + " was never released, and " + cause
                                    + ". It stays held. Close each Grant, or use withLock");
            handle = null;
        }
    }

    @Override
    public Map<String, Long> holds() {
        return isInUse() && !isLost() && !isReleasedByOther ? tokens() : Map.of();
    }

    @Override
    public void markLost() {
        if (isInUse()) {
            signal(Stop.loss("unknown"));
        }
    }

    @Override
    public void markReleased() {
        isReleasedByOther = true;
    }

    @Override
    void readClock() {
        if (isLost()) {
            return;
        }
        if (lostAt != null && lostAt.nanosAfter(Moment.now()) <= 0) {
            signal(Stop.loss("at_most"));
        } else if (!session.isValid()) {
            synchronized (client.scheduler()) {
                session.checkValidity();
            }
        }
    }

    @Override
    CompletableFuture<Void> release(Optional<Duration> limit) {
        synchronized (client.scheduler()) {
            startRelease();
            // After a loss the result is known, and the server is often away.
            long usualNanos = isLost() ? Timing.CLEANUP_NANOS : client.timing().connectNanos();
            var result = new CompletableFuture<Void>();
            Scheduler.Timer timeout =
                    client.scheduler().after(limit.map(Duration::toNanos).orElse(usualNanos), () -> conclude(result));
            release.whenOver(() -> {
                conclude(result);
                client.scheduler().cancel(timeout);
            });
            return result;
        }
    }

    @Override
    void limitTo(long atMostNanos) {
        synchronized (client.scheduler()) {
            readClock();
            // A grant that is lost when it arrives still gets its first limit.
            if (isInUse() && (atMostTimer == null || !isLost())) {
                Scheduler.Timer old = atMostTimer;
                lostAt = Moment.now().plus(atMostNanos);
                atMostTimer = client.scheduler().after(atMostNanos, this::expire);
                client.scheduler().cancel(old);
            }
        }
    }

    @Override
    Executor callbacks() {
        return client.callbacks();
    }

    @Override
    void report(Stop notice) {
        if (notice.isLoss()) {
            client.reporter().log(Level.WARNING, loss().value().getMessage());
            client.reporter().report(listener -> listener.lost(name(), notice.reason()));
        } else if (notice.within().isPresent()) {
            client.reporter()
                    .log(Level.WARNING, "The lock " + name() + " is " + notice + ". Finish the work and release it");
        }
    }

    private void expire() {
        signal(Stop.loss("at_most"));
        atMostTimer = client.scheduler().after(client.timing().graceNanos(), this::startRelease);
    }

    private void startRelease() {
        if (release != null) {
            return;
        }
        readClock();
        leaveNesting();
        release = runEnd == null ? Call.release(client, session, target()) : endRun();
        client.scheduler().cancel(atMostTimer);
        release.whenOver(() -> client.holdings().remove(this));
        Duration held = Duration.ofNanos(System.nanoTime() - granted.monotonicNanos());
        client.reporter().report(listener -> listener.released(name(), held));
    }

    private Call endRun() {
        RunEnd end = isLost() && runEnd.equals(RunEnd.FINISHED)
                ? RunEnd.stopped(loss().value().reason())
                : runEnd;
        if (run != null) {
            return run.finish(end, target());
        }
        // For a lock with a delay, the server takes a release alone for a success.
        if (end.equals(RunEnd.FINISHED)) {
            return Call.release(client, session, target());
        }
        var renewal = new HashMap<>(target());
        renewal.put("note", end.mark(client.note()));
        Call call = Call.deliver(client, session, Request.renew(renewal));
        call.followWith(response -> true, Request.release(target()));
        call.whenOver(() -> {
            if (call.response().filter(Response::isSuccess).isEmpty()) {
                client.reporter().log(Level.WARNING, end.describeAsUnrecorded(name()));
            }
        });
        return call;
    }

    /**
     * The grant in a release or renewal. The name saves the server a search. Of several locks none is named: if that
     * one has forgotten the lease, the others would stay held.
     */
    private Map<String, String> target() {
        return tokens().size() == 1
                ? Map.of("lease", lease, "name", client.namespace().qualify(name()))
                : Map.of("lease", lease);
    }

    private void conclude(CompletableFuture<Void> result) {
        if (result.isDone()) {
            return;
        }
        Response response = release.response().orElse(null);
        boolean isGone = response != null && response.status() == 410;
        if (release.reportsLoss()) {
            signal(Stop.loss(response));
        }
        if (isLost()) {
            result.completeExceptionally(newLossException());
        } else if (response == null && !session.hasEnded()) {
            Failure failure = release.lastFailure();
            String problem = "the release of " + name() + " is not confirmed, and is retried in the background: "
                    + failure.getMessage();
            result.completeExceptionally(new OutcomeUnknownException(problem, failure.origin()));
        } else if (response == null || isGone || response.isSuccess()) {
            result.complete(null);
        } else {
            result.completeExceptionally(response.toException(claim.names()));
        }
    }
}
