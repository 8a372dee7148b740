package tenure;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/**
 * The requests of one {@link Once}, and the session that it has for itself. It outlasts its caller until the outcome is
 * reported and the session has ended. Unless they say otherwise, its methods block, and are called outside the monitor.
 */
final class JobRun {
    private final Client client;
    private final Claim claim;
    private final CountDownLatch stopRequest = new CountDownLatch(1);
    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    private CompletableFuture<Void> awaited = new CompletableFuture<>();
    private CountDownLatch heldStartEnd = new CountDownLatch(0);
    private long deadlineNanos;
    private long startCount;
    private boolean hasCaller = true;
    private Call opening;
    private Session session;
    /** The latest start, and its finish if that has begun. */
    private Call start;

    private Call finish;
    private Holding holding;

    JobRun(Client client, Claim claim) {
        this.client = client;
        this.claim = claim;
        resetDeadline();
    }

    Response plan(Map<String, ?> fields) {
        return await(send(Request.post(path("plan"), fields, "ttl")));
    }

    /** Undoes the previous start if necessary, and keeps its session unless that has ended. Returns any rejection. */
    Optional<Response> openSession(long ttlNanos) {
        undo().ifPresent(this::awaitEnd);
        synchronized (client.scheduler()) {
            start = null;
            finish = null;
            if (session != null && session.isRenewed()) {
                return Optional.empty();
            }
            Call call = send(Request.openSession(ttlNanos, client.note()));
            opening = call;
            call.whenOver(() -> call.response().filter(Response::isSuccess).ifPresent(opened -> {
                session = new Session(client, opened, call.sent());
                session.startKeepAlives();
            }));
        }
        return Optional.of(await(opening)).filter(response -> !response.isSuccess());
    }

    /** With a hold, an interruption or a request to stop ends it with {@link LockHeldException}. */
    Response start(Map<String, ?> fields, long holdNanos) {
        synchronized (client.scheduler()) {
            startCount++;
            session.comparisons().open(startNumber(), OpenRequest.UNSETTLED);
            start = send(new Request(
                    path("start"),
                    body(fields),
                    holdNanos,
                    it -> isGrant(it) || it.text("started").equals("false")));
            start.whenOver(this::closeUnlessBegun);
        }
        if (holdNanos > 0) {
            awaitHeldStart(holdNanos);
        }
        return await(start);
    }

    /** Returns nothing if the response to a start has no grant, or one that is not valid. */
    Optional<Grant> admit(Response response) {
        synchronized (client.scheduler()) {
            requireOpen();
            if (response.code().equals("session_ended")) {
                session.markEndedBy(response);
            }
            if (!isGrant(response) || !session.isRenewed() || !session.isValid()) {
                return Optional.empty();
            }
            var granted = new Holding(client, session, startNumber(), claim, response.grant());
            if (client.holdings().isLostOnArrival(granted)) {
                return Optional.empty();
            }
            granted.releaseBy(this);
            response.time("scheduled_at").ifPresent(granted::setScheduledAt);
            client.holdings().add(granted);
            holding = granted;
            session.news().start();
            return Optional.of(holding.open());
        }
    }

    /** Returns false after an interruption, whose status it keeps, and after a request to stop. */
    boolean awaitRetry(long nanos) {
        try {
            boolean isStopped = stopRequest.await(nanos, TimeUnit.NANOSECONDS);
            synchronized (client.scheduler()) {
                requireOpen();
                resetDeadline();
            }
            return !isStopped;
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return false;
        }
    }

    /** Ends the session after the finish. Waits a moment for that, because the program may exit next. */
    void leave() {
        boolean isServed;
        synchronized (client.scheduler()) {
            if (!hasCaller) {
                return;
            }
            hasCaller = false;
            if (start != null) {
                start.cancelPoll();
            }
            if (holding != null) {
                // An error can have kept the caller from closing the grant.
                holding.markClosed();
                holding.inspect();
            }
            Optional<Call> last = undo().or(() -> Optional.ofNullable(opening));
            isServed = last.map(Call::isOver).orElse(true);
            if (holding == null) {
                // By a timer, so that a session that is just being opened is known.
                last.ifPresentOrElse(
                        call -> call.whenOver(() -> client.scheduler().after(0, this::endSession)), this::endSession);
            }
        }
        Futures.awaitUninterruptibly(ended, isServed ? Timing.ALLOWANCE_NANOS : Timing.CLEANUP_NANOS);
    }

    /** Begins the release of the grant, inside the monitor. Its response is 410 if the lock was lost. */
    Call finish(RunEnd end, Map<String, String> target) {
        // The rejection of a renewal tells how the lock was lost.
        report(end).followWith(response -> response.text("recorded").equals("false"), Request.renew(target));
        finish.whenOver(this::endSession);
        return finish;
    }

    /** Ends the caller's wait at a shutdown, inside the monitor. */
    void requestStop() {
        stopRequest.countDown();
        heldStartEnd.countDown();
        if (client.shutdown().isClosing()) {
            awaited.complete(null);
        }
    }

    /** Stops renewing, inside the monitor. A later finish is still sent. */
    void abandon() {
        if (session != null) {
            session.abandon();
        }
    }

    /** Returns the finish of the latest start, if that may have begun a run. */
    private Optional<Call> undo() {
        synchronized (client.scheduler()) {
            return finish == null && mayHaveBegun()
                    ? Optional.of(report(RunEnd.NOT_BEGUN))
                    : Optional.ofNullable(finish);
        }
    }

    private void closeUnlessBegun() {
        if (finish == null && !mayHaveBegun()) {
            session.comparisons().close(startNumber());
        }
    }

    private boolean mayHaveBegun() {
        return start != null
                && (start.isInFlight()
                        || start.mayHaveRun()
                        || start.response()
                                .filter(it -> isGrant(it) || it.status() == 500)
                                .isPresent());
    }

    private Call report(RunEnd end) {
        Call call = Call.deliver(client, session, Request.post(path("finish"), body(end.fields()), "recorded"));
        finish = call;
        session.comparisons().closeAfter(startNumber(), call);
        boolean wasWaiting =
                start.isPoll() && start.response().filter(this::isGrant).isEmpty();
        call.whenOver(() -> {
            // A start that has only waited has no run to record.
            boolean isSettled = call.response()
                    .filter(it -> it.text("recorded").equals("true") || (it.isSuccess() && wasWaiting))
                    .isPresent();
            if (!isSettled) {
                client.reporter().log(Level.WARNING, end.describeAsUnrecorded(claim.name()));
            }
        });
        return call;
    }

    private void endSession() {
        Runnable done = () -> {
            client.shutdown().unregister(this);
            ended.complete(null);
        };
        if (session == null || session.hasEnded()) {
            done.run();
        } else {
            session.close(done);
        }
    }

    private Call send(Request request) {
        synchronized (client.scheduler()) {
            requireOpen();
            return Call.whileNeeded(client, request, () -> hasCaller && deadlineNanos - System.nanoTime() > 0);
        }
    }

    private void awaitHeldStart(long holdNanos) {
        var end = new CountDownLatch(1);
        long sentNanos = System.nanoTime();
        synchronized (client.scheduler()) {
            heldStartEnd = end;
            deadlineNanos += holdNanos;
            start.whenOver(end::countDown);
        }
        try {
            if (stopRequest.getCount() > 0) {
                end.await(deadlineNanos - sentNanos, TimeUnit.NANOSECONDS);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        synchronized (client.scheduler()) {
            requireOpen();
            // Only the time that was spent is added, so that starts that fail at once do not go on for ever.
            deadlineNanos -= Math.max(holdNanos - (System.nanoTime() - sentNanos), 0);
        }
        if (stopRequest.getCount() == 0 || Thread.currentThread().isInterrupted()) {
            throw new LockHeldException("held", "the lock " + claim.name() + " is still held", List.of());
        }
    }

    private Response await(Call call) {
        awaitEnd(call);
        synchronized (client.scheduler()) {
            return call.response().orElseThrow(() -> explainTimeout(call));
        }
    }

    private void awaitEnd(Call call) {
        var over = new CompletableFuture<Void>();
        synchronized (client.scheduler()) {
            requireOpen();
            awaited = over;
            call.whenOver(() -> over.complete(null));
        }
        Futures.awaitUninterruptibly(over, deadlineNanos - System.nanoTime());
        synchronized (client.scheduler()) {
            requireOpen();
            if (!call.isOver()) {
                throw explainTimeout(call);
            }
        }
    }

    private TenureException explainTimeout(Call call) {
        Failure cause = call.lastFailure();
        if (mayHaveBegun()) {
            return new OutcomeUnknownException(cause.getMessage(), cause.origin());
        }
        return cause.suggestsWrongAddress() && !client.servers().hasSeenTenure()
                ? cause.toRejected()
                : cause.toUnavailable();
    }

    private void requireOpen() {
        if (client.shutdown().isClosing()) {
            throw new ClientClosedException();
        }
    }

    private void resetDeadline() {
        deadlineNanos = System.nanoTime() + client.timing().connectNanos();
    }

    private boolean isGrant(Response response) {
        return response.text("started").equals("true") && claim.isGrantedBy(response.grant());
    }

    private Map<String, Object> body(Map<String, ?> fields) {
        Map<String, Object> body = session.body(fields);
        body.put("request_id", Ticket.id(startNumber()));
        return body;
    }

    private long startNumber() {
        return Ticket.number(startCount);
    }

    private String path(String verb) {
        return "/v1/jobs/" + Request.encode(client.namespace().qualify(claim.name())) + "/" + verb;
    }
}
