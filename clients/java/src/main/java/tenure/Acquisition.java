package tenure;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;

/** One call that acquires locks: it decides what follows from each response. It needs no thread while it waits. */
final class Acquisition implements OpenRequest {
    /** How long after the end of its wait a caller without news asks the server. */
    private static final long OVERDUE_NANOS = TimeUnit.MILLISECONDS.toNanos(250);

    private static final long OWN_LOCK_WARNING_NANOS = TimeUnit.SECONDS.toNanos(3);

    private final Client client;
    private final Claim claim;
    private final long position;
    private final long startNanos = System.nanoTime();
    private final CompletableFuture<Grant> result = new CompletableFuture<>();
    private final List<Scheduler.Timer> timers = new ArrayList<>();
    private final Backoff backoff = new Backoff();
    private List<LockHeldException.Holder> holders = List.of();
    private int endedSessions;
    /** Null until the request is sent, and between two requests. */
    private Ticket ticket;
    /** That of the last attempt, or null. */
    private Failure failure;
    /** That of the last request that needed one, or null. */
    private volatile Call cancellation;
    /** False if an error, such as a full heap, has ended the call before the request could be cancelled. */
    private volatile boolean hasCaller;

    Acquisition(Client client, Claim claim, long position) {
        this.client = client;
        this.claim = claim;
        this.position = position;
    }

    /** Blocks the caller, outside the monitor. */
    Grant await() throws InterruptedException {
        try {
            return Futures.get(result);
        } catch (InterruptedException | Error e) {
            leave();
            throw e;
        }
    }

    Grant awaitUninterruptibly() {
        try {
            return Futures.join(result);
        } catch (Error e) {
            leave();
            throw e;
        }
    }

    /** Returns nothing if others hold the lock. */
    Optional<Grant> awaitUnlessHeld() {
        try {
            return Optional.of(awaitUninterruptibly());
        } catch (LockHeldException e) {
            return Optional.empty();
        }
    }

    /** Returns a future for the application, which abandons the wait by completing it in any way. */
    @SuppressWarnings("FutureReturnValueIgnored") // The returned future has the result.
    CompletableFuture<Grant> toFuture() {
        CompletableFuture<Grant> future = Futures.relay(result, client.callbacks(), Grant::discard);
        future.whenComplete((grant, error) -> abandon());
        return future;
    }

    Claim claim() {
        return claim;
    }

    /** Its place in the order of calls. */
    long position() {
        return position;
    }

    /** Null if no request is in progress. */
    Ticket ticket() {
        return ticket;
    }

    void start() {
        if (claim.waitNanos() < Arguments.FOREVER_NANOS) {
            setTimer(client.timing().limitNanos(claim.waitNanos()), () -> fail(explainTimeout()));
            if (claim.waitNanos() > 0) {
                setTimer(claim.waitNanos() + OVERDUE_NANOS, this::repeat);
            }
        }
        repeat();
        hasCaller = true;
    }

    /** Returns the fields of the next attempt. */
    Map<String, Object> beginAttempt(Session session) {
        if (ticket == null) {
            ticket = client.waiters().newTicket(this, session);
        }
        session.comparisons().open(ticket.number(), this);
        session.news().start();
        return ticket.beginAttempt(claim.waitNanos() == 0 ? 0 : Math.max(waitLeftNanos(), 1));
    }

    @Override
    public List<String> waits() {
        boolean isWaiting =
                ticket != null && ticket.isWaiting() && !client.waiters().hasUnconfirmedGrant(this);
        return isWaiting ? claim.names() : List.of();
    }

    /** Sends the request again, in the order of calls. */
    @Override
    public void repeat() {
        if (!result.isDone()) {
            client.waiters().enqueue(this);
        }
    }

    /** Handles the response to an attempt, unless that request is over. */
    void receive(Ticket sent, Response response) {
        if (sent != ticket) {
            return;
        }
        ticket.finishAttempt(response);
        failure = null;
        if (response.isSuccess()) {
            accept(response);
            return;
        }
        switch (response.code()) {
            case "waiting" -> keepWaiting(response);
            case "timed_out", "request_finished", "lost" -> continueAfterEnd(response);
            case "session_ended" -> ticket.session().end(response);
            default -> {
                reject(response);
                if (!result.isDone()) {
                    client.waiters().pause(this, backoff.nanosAfter(response));
                    repeat();
                }
            }
        }
    }

    /** Ends the call if this error of its request or its session is final. */
    void reject(Response response) {
        failure = response.toFailure();
        boolean isCampaign = claim.use() == Claim.Use.TERM;
        boolean isTemporary = response.hasFailed()
                || (response.isRateLimit() && waitLeftNanos() > 0)
                || (response.isKeyUnknown() && isCampaign && client.expectsNewKey());
        if (!isTemporary) {
            fail(response.toException(claim.names()));
        } else if (!isCampaign && isMisconfigured()) {
            fail(explainTimeout());
        }
    }

    /** Delivers a grant. While the session is not valid, the next keep-alive decides. */
    void accept(Response granted) {
        if (!hasCaller) {
            abandon();
            return;
        }
        if (!ticket.session().isValid()) {
            client.waiters().awaitConfirmation(this, granted);
            return;
        }
        var holding = new Holding(client, ticket.session(), ticket.number(), claim, granted);
        if (client.holdings().isLostOnArrival(holding)) {
            client.waiters().pause(this, backoff.nextNanos());
            restart();
            return;
        }
        // After an error, this runs again. After a lost write, an earlier grant can have the same token.
        Holding registered = client.holdings()
                .find(ticket.session(), claim.name(), holding.tokens().get(claim.name()))
                .filter(it -> it.number() == holding.number())
                .orElse(holding);
        client.holdings().add(registered);
        Grant grant = registered.open();
        Duration waited = registered.endWait(startNanos);
        client.reporter().report(listener -> listener.acquired(claim.name(), waited));
        forgetTicket();
        result.complete(grant);
        finish();
    }

    /** Takes note that its session has ended, and returns the pause before the next one. */
    long countEndedSession(Response response) {
        failure = response.toFailure();
        endedSessions++;
        return endedSessions == 1 ? 0 : Backoff.nanos(endedSessions - 2, Math.random());
    }

    /** Goes on with a new request. */
    void restart() {
        cancelTicket();
        repeat();
    }

    void fail(TenureException error) {
        cancelTicket();
        if (result.completeExceptionally(error)) {
            client.reporter().report(listener -> listener.failed(claim.name(), error));
        }
        finish();
    }

    /** Drops the request without telling the server. */
    void forgetTicket() {
        if (ticket != null) {
            client.waiters().forget(this, ticket);
            ticket = null;
        }
    }

    private void leave() {
        hasCaller = false;
        abandon();
        if (!result.isCompletedExceptionally()) {
            Futures.awaitUninterruptibly(result.join().closeAsync(), Timing.CLEANUP_NANOS);
        } else if (cancellation != null) {
            cancellation.awaitEnd(Timing.CLEANUP_NANOS);
        }
    }

    private void abandon() {
        synchronized (client.scheduler()) {
            if (!result.isDone()) {
                cancelTicket();
                result.completeExceptionally(new InterruptedException("the wait for the lock was cancelled"));
                finish();
            }
        }
    }

    private void keepWaiting(Response response) {
        boolean isFirst = holders.isEmpty();
        holders = response.holders();
        backoff.reset();
        if (waitLeftNanos() <= -OVERDUE_NANOS) {
            // The wait at the server ends later than the caller's if the request has arrived late.
            fail(stillHeld());
            return;
        }
        client.deadlockWarnings().watch(this);
        if (isFirst && isBlockedByOwnThread()) {
            setTimer(OWN_LOCK_WARNING_NANOS, this::warnOfOwnLock);
        }
    }

    private void continueAfterEnd(Response response) {
        boolean hasTimedOut = response.code().equals("timed_out");
        if (waitLeftNanos() > 0 || (claim.waitNanos() == 0 && !hasTimedOut)) {
            client.waiters()
                    .pause(
                            this,
                            Math.min(backoff.nextNanos(), claim.waitNanos() == 0 ? Long.MAX_VALUE : waitLeftNanos()));
            restart();
        } else {
            fail(hasTimedOut && !response.holders().isEmpty() ? response.toException(claim.names()) : stillHeld());
        }
    }

    /** A client that has never reached Tenure does not wait without limit at a wrong address or certificate. */
    private boolean isMisconfigured() {
        boolean isLasting = System.nanoTime() - startNanos > client.timing().connectNanos();
        return !client.servers().hasSeenTenure()
                && client.servers().hasTriedAll()
                && (failure.isCertificateRefused() || (failure.suggestsWrongAddress() && isLasting));
    }

    private TenureException explainTimeout() {
        if (ticket != null && ticket.isQueued() && client.servers().hasRespondedSince(startNanos + claim.waitNanos())) {
            return stillHeld();
        }
        Failure cause = failure != null
                ? client.servers().explain(failure)
                : client.servers().lastFailure();
        if (ticket != null && ticket.mayBeActive()) {
            return new OutcomeUnknownException(cause.getMessage(), cause.origin());
        }
        return cause.suggestsWrongAddress() && !client.servers().hasSeenTenure()
                ? cause.toRejected()
                : cause.toUnavailable();
    }

    private LockHeldException stillHeld() {
        String notes = holders.stream().map(LockHeldException.Holder::note).collect(Collectors.joining(", "));
        String detail = String.join(" or ", claim.names()) + " is still held" + (notes.isEmpty() ? "" : " by " + notes);
        return new LockHeldException("timed_out", detail, holders);
    }

    private boolean isBlockedByOwnThread() {
        return claim.use() != Claim.Use.ASYNC
                && ticket != null
                && holders.stream()
                        .flatMap(holder ->
                                client.holdings().find(ticket.session(), claim.name(), holder.token()).stream())
                        .map(Holding::claim)
                        .anyMatch(held -> held.use() == Claim.Use.PLAIN
                                && !held.options().isIndependent()
                                && held.thread().equals(claim.thread()));
    }

    private void warnOfOwnLock() {
        if (isBlockedByOwnThread()) {
            client.reporter()
                    .log(
                            Level.WARNING,
                            "The thread " + claim.thread().getName() + " waits for " + claim.name()
                                    + ", which it has acquired itself. It waits until another thread closes that grant. "
                                    + "For a reentrant lock, use asLock");
        }
    }

    private void cancelTicket() {
        if (ticket != null && ticket.mayBeActive() && ticket.session().isRenewed()) {
            cancellation = Call.release(client, ticket.session(), ticket.cancellation(client.namespace()));
            ticket.session().comparisons().closeAfter(ticket.number(), cancellation);
        } else if (ticket != null) {
            ticket.session().comparisons().close(ticket.number());
        }
        forgetTicket();
    }

    private void setTimer(long delayNanos, Runnable task) {
        timers.add(client.scheduler().after(delayNanos, task));
    }

    private void finish() {
        client.waiters().remove(this);
        client.deadlockWarnings().forget(this);
        timers.forEach(client.scheduler()::cancel);
    }

    private long waitLeftNanos() {
        return claim.waitNanos() - (System.nanoTime() - startNanos);
    }
}
