package tenure;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * An exclusive lock for a fixed time, without a session. It stays held if its program is cut off, is
 * paused, closes its client or dies, and it ends at its time even if the work goes on. If the API key's {@code max_ttl}
 * is shorter, the client renews the lock, and logs a warning. All methods are safe on any thread.
 */
public final class TimedLock implements AutoCloseable {
    /** Lets a delayed release arrive before the expiry, which the server would report as an incident. */
    private static final long EXPIRY_MARGIN_NANOS = TimeUnit.SECONDS.toNanos(1);

    private static final long DELAY_STEP_NANOS_MAX = TimeUnit.SECONDS.toNanos(1);

    private enum Phase {
        IN_USE,
        AWAITING_DATE,
        RELEASING
    }

    private final Client client;
    private final String name;
    private final String fullName;
    private final TtlLimit ttlLimit;
    private final TimedGrant state;
    private final Grant grant;
    private final long grantedNanos = System.nanoTime();
    private Phase phase = Phase.IN_USE;
    private String lease;
    private long endNanos;
    /** Null unless the release is delayed. */
    private ReleaseDate releaseDate;
    /** Whether a hand-over may have replaced the lease with one that the client does not know. */
    private boolean mayHaveNewLease;
    /** Completes when the server has the latest change. */
    private CompletableFuture<Void> confirmed = new CompletableFuture<>();
    /** Only the latest request is repeated, and only its response counts. */
    private long requestCount;

    private Call latest;
    private Scheduler.Timer endTimer;
    private Scheduler.Timer renewalTimer;
    private boolean hasWholeTime;
    private boolean hasCaller;
    /** Null unless the lock has ended under its work. */
    private Stop loss;

    TimedLock(Client client, String name, Response granted, TtlLimit ttlLimit) {
        this.client = client;
        this.name = name;
        fullName = client.namespace().qualify(name);
        this.ttlLimit = ttlLimit;
        lease = granted.text("lease");
        state = new TimedGrant(client, this, granted.tokens());
        grant = new Grant(state);
    }

    /** Returns the name of the lock. */
    public String name() {
        return name;
    }

    /** Returns the fencing token. */
    public long token() {
        return grant.token();
    }

    /**
     * Returns the grant for the work. It gets its stop notice at the end of the time, when a renewal is overdue, and when
     * the client closes. It learns of a break only from a renewal or an extension, and never of a recall. Its
     * {@code extend} and {@code close} call those of this lock.
     */
    public Grant grant() {
        return grant;
    }

    /**
     * Replaces the time with one that counts from now. An earlier end applies only while the program runs.
     *
     * @return false if the lock is lost or closed
     * @throws OutcomeUnknownException if no server has confirmed it within the connect timeout; the client keeps trying
     */
    public boolean extend(Duration atMost) {
        long nanos = Arguments.positiveNanos(atMost, "atMost");
        CompletableFuture<Void> change;
        synchronized (client.scheduler()) {
            if (phase != Phase.IN_USE) {
                return false;
            }
            beginChange();
            change = confirmed;
            endAfter(nanos);
            renew();
        }
        boolean isConfirmed =
                Futures.awaitUninterruptibly(change, client.timing().connectNanos());
        synchronized (client.scheduler()) {
            if (!isConfirmed && phase == Phase.IN_USE) {
                throw explainTimeout();
            }
            return phase == Phase.IN_USE;
        }
    }

    /** Releases the lock now, as {@link #closeAfter} does. */
    @Override
    public void close() {
        closeAfter(Duration.ZERO);
    }

    /**
     * Releases the lock, and keeps it unavailable for {@code delay}, also if the program exits. Time without a server counts.
     *
     * <p>The lock stays held instead while the remaining delay exceeds the API key's {@code max_ttl}. After an exit, time
     * without a server then counts only for callers of {@link Tenure#tryAcquireTimed} with the same API key, by their clocks.
     *
     * <p>It waits for the connect timeout at most, and then continues in the background. It logs failures and losses, and
     * throws none. Further calls do nothing.
     */
    public void closeAfter(Duration delay) {
        long nanos = Arguments.nanos(delay, "delay");
        CompletableFuture<Void> change;
        synchronized (client.scheduler()) {
            if (phase != Phase.IN_USE) {
                return;
            }
            if (nanos == 0) {
                release();
            } else {
                delayRelease(nanos);
            }
            change = confirmed;
        }
        if (!Futures.awaitUninterruptibly(change, client.timing().connectNanos())) {
            client.reporter()
                    .log(
                            Level.WARNING,
                            "The release of " + name + " is not confirmed, and is retried in the background");
        }
    }

    /** Gives a new grant its whole time, or else releases it and throws. Blocks, outside the monitor. */
    void begin(long atMostNanos, Moment sent, long ttlNanos, long limitNanos) {
        CompletableFuture<Void> change = confirmed;
        synchronized (client.scheduler()) {
            client.timedLocks().add(this);
            endAfter(atMostNanos);
            if (client.shutdown().isClosing()) {
                release();
                throw new ClientClosedException();
            }
            if (ttlNanos >= atMostNanos) {
                hasWholeTime = true;
                state.confirmUntil(sent.plus(atMostNanos));
                hasCaller = true;
                return;
            }
            renew();
        }
        boolean isConfirmed = Futures.awaitUninterruptibly(change, limitNanos);
        synchronized (client.scheduler()) {
            if (loss != null) {
                throw new LockLostException(name, loss);
            }
            if (!isConfirmed) {
                release();
                throw explainTimeout();
            }
            hasCaller = true;
        }
    }

    /** Whether the server has confirmed a TTL that lasts until the end. */
    boolean hasWholeTime() {
        return hasWholeTime;
    }

    void requestStop() {
        if (phase == Phase.IN_USE) {
            state.signal(Stop.closing());
        }
    }

    /** Whether the server knows that the work is over. */
    boolean isSettled() {
        return phase != Phase.IN_USE && confirmed.isDone();
    }

    Optional<CompletableFuture<Void>> pendingRelease() {
        return phase == Phase.RELEASING ? Optional.of(confirmed) : Optional.empty();
    }

    private void endAfter(long nanos) {
        hasWholeTime = false;
        endNanos = System.nanoTime() + nanos;
        client.scheduler().cancel(endTimer);
        endTimer = client.scheduler().after(nanos, () -> {
            if (phase == Phase.IN_USE) {
                reportLoss(Stop.loss("at_most"));
            }
            release();
        });
    }

    private void renew() {
        long leftNanos = endNanos - System.nanoTime();
        long ttlNanos = nextTtlNanos();
        var body = new HashMap<String, Object>(Map.of("name", fullName, "lease", lease, "ttl", Json.seconds(ttlNanos)));
        if (releaseDate != null) {
            body.put("note", releaseDate.appendTo(client.note()));
        }
        send(Request.renew(body), response -> {
            if (ttlLimit.learn(response, ttlNanos)) {
                renew();
            } else if (response.status() == 410) {
                reportLoss(Stop.loss(response));
                release();
            } else if (!response.isSuccess()) {
                // The lock keeps its earlier time: a release would free it under its work.
                client.reporter()
                        .log(Level.WARNING, "The renewal of " + name + " was refused: " + response.text("detail"));
                renewalTimer = client.scheduler().after(ttlNanos / 3, this::renew);
            } else {
                state.confirmUntil(latest.sent().plus(ttlNanos));
                hasWholeTime = ttlLimit.clamp(leftNanos) >= leftNanos;
                if (!hasWholeTime) {
                    client.timedLocks().warnOfTtlLimit(name, ttlNanos);
                    renewalTimer = client.scheduler().after(ttlNanos / 3, this::renew);
                }
                confirm();
            }
        });
    }

    private void delayRelease(long nanos) {
        enter(Phase.AWAITING_DATE);
        releaseDate = new ReleaseDate(fullName, Instant.now().plusNanos(nanos));
        endAfter(nanos);
        releaseWithDelay();
    }

    /** If the server refuses, the lock stays held for the delay. */
    private void releaseWithDelay() {
        long delayNanos = endNanos - System.nanoTime();
        send(() -> Request.releaseWithDelay(fullName, lease, remainingNanos(delayNanos)), response -> {
            if (response.isSuccess() || response.status() == 410) {
                reportLossBeforeRelease(response);
                enter(Phase.RELEASING);
                client.scheduler().cancel(endTimer);
                finish();
            } else {
                response.maxNanos("delay")
                        .ifPresentOrElse(this::releaseBeforeEnd, () -> warnOfRefusedRelease(response));
                handOver();
            }
        });
    }

    /** Rounded up by 1 % of the delay at most, so that a prompt repetition is the same request. */
    private long remainingNanos(long delayNanos) {
        long stepNanos = Math.max(1, Math.min(delayNanos / 100, DELAY_STEP_NANOS_MAX));
        long elapsedNanos = delayNanos - (endNanos - System.nanoTime());
        return Math.max(0, delayNanos - elapsedNanos / stepNanos * stepNanos);
    }

    private void releaseBeforeEnd(long delayNanos) {
        client.scheduler().after(endNanos - delayNanos - System.nanoTime(), () -> {
            if (phase == Phase.AWAITING_DATE && !mayHaveNewLease) {
                releaseWithDelay();
            }
        });
    }

    /** Unlike a renewal, this can shorten the TTL, and it gives the grant the request ID of its date. */
    private void handOver() {
        long ttlNanos = nextTtlNanos();
        var body = Map.of("lease", lease, "ttl", Json.seconds(ttlNanos), "request_id", releaseDate.requestId());
        mayHaveNewLease = true;
        send(Request.post(Request.pathOfLock(fullName) + "/hand_over", body, "lease"), response -> {
            if (ttlLimit.learn(response, ttlNanos)) {
                handOver();
                return;
            }
            if (response.isSuccess()) {
                lease = response.text("lease");
                mayHaveNewLease = false;
            }
            renew();
        });
    }

    private void release() {
        boolean wasInUse = phase == Phase.IN_USE;
        enter(Phase.RELEASING);
        client.scheduler().cancel(endTimer);
        send(Request.release(Map.of("name", fullName, "lease", lease)), response -> {
            if (wasInUse) {
                reportLossBeforeRelease(response);
            }
            if (!response.isSuccess() && response.status() != 410) {
                warnOfRefusedRelease(response);
            }
            if (mayHaveNewLease) {
                send(releaseDate.release(), ignored -> finish());
            } else {
                finish();
            }
        });
    }

    private void enter(Phase next) {
        if (phase == Phase.IN_USE && hasCaller) {
            Duration held = Duration.ofNanos(System.nanoTime() - grantedNanos);
            client.reporter().report(listener -> listener.released(name, held));
        }
        // Once the server has the date, nothing depends on this client's release.
        if (phase == Phase.IN_USE) {
            beginChange();
        }
        state.endWork();
        phase = next;
    }

    /** A caller that still waits for an earlier change waits for this one. */
    private void beginChange() {
        if (confirmed.isDone()) {
            confirmed = new CompletableFuture<>();
        }
    }

    private void finish() {
        client.timedLocks().remove(this);
        confirm();
    }

    private void confirm() {
        confirmed.complete(null);
        client.shutdown().advance();
    }

    private void send(Request request, Consumer<Response> handler) {
        send(() -> request, handler);
    }

    /** A release is repeated until the client is closed, because the TTL does not pass during an outage. */
    private void send(Supplier<Request> requests, Consumer<Response> handler) {
        long number = ++requestCount;
        long deadlineNanos = System.nanoTime() + client.timing().connectNanos();
        client.scheduler().cancel(renewalTimer);
        Call call = Call.deliverWhile(
                client,
                requests,
                () -> number == requestCount
                        && (phase != Phase.RELEASING
                                || !client.shutdown().isClosed()
                                || deadlineNanos - System.nanoTime() > 0));
        latest = call;
        call.whenOver(() -> call.response().filter(it -> number == requestCount).ifPresent(handler));
    }

    private long nextTtlNanos() {
        return ttlLimit.clamp(endNanos - System.nanoTime() + (phase == Phase.IN_USE ? 0 : EXPIRY_MARGIN_NANOS));
    }

    private void warnOfRefusedRelease(Response response) {
        client.reporter().log(Level.WARNING, "The release of " + name + " was refused: " + response.text("detail"));
    }

    private void reportLossBeforeRelease(Response response) {
        if (latest.reportsLoss()) {
            reportLoss(Stop.loss(response));
        }
    }

    private void reportLoss(Stop notice) {
        if (loss == null) {
            state.signal(notice);
            loss = notice;
            client.reporter().log(Level.WARNING, new LockLostException(name, notice).getMessage());
            client.reporter().report(listener -> listener.lost(name, notice.reason()));
        }
    }

    private OutcomeUnknownException explainTimeout() {
        Failure cause = client.servers().lastFailure();
        return new OutcomeUnknownException(cause.getMessage(), cause.origin());
    }
}
