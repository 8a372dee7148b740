package tenure;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import javax.net.ssl.SSLHandshakeException;
import tenure.LockLostException.Loss;

/** What the acquires and grants of one {@link Tenure} share: the session, and the limits on requests. */
final class Client {
    static final int HELD_REQUESTS_MAX = 64;
    /** Enough to leave one silent server. */
    private static final long CLOSE_NANOS_MAX = TimeUnit.SECONDS.toNanos(6);
    /** The part of that for the outcomes of all open runs. */
    private static final long OUTCOMES_NANOS_MAX = TimeUnit.SECONDS.toNanos(1);

    final Servers servers;
    final String note;
    final AtomicLong owners = new AtomicLong();
    /** For each name, the acquires that have to enter the server's queue. */
    final Map<String, Slots> turns = new ConcurrentHashMap<>();
    /** For each thread, the open grants that it has acquired, by name. */
    final Map<Thread, Map<String, Grant>> grantsOfThreads = new ConcurrentHashMap<>();

    /** Those of jobs and elections, so that a request need not search thousands of others. */
    final Set<Grant> prefixedGrants = ConcurrentHashMap.newKeySet();

    // Each kind of request has its own limit, so that none waits behind another kind. Keep-alives have no limit.
    final Slots heldRequests = new Slots(HELD_REQUESTS_MAX);
    final Semaphore firstRequests = new Semaphore(16, true);
    final Slots polls = new Slots(16);
    final Semaphore unlimited = new Semaphore(Integer.MAX_VALUE);
    private final Semaphore releases = new Semaphore(8, true);

    private final Executor background = Threads.bounded("tenure-release", 4);
    private final Semaphore opening = new Semaphore(1, true);
    private final AtomicBoolean isClosed = new AtomicBoolean();
    private final String sessionForm;
    private volatile Session session;

    Client(Servers servers, long ttlNanos, String note) {
        this.servers = servers;
        this.note = note;
        sessionForm = "ttl=" + Call.seconds(ttlNanos) + Call.field("note", note);
    }

    void requireOpen() {
        if (isClosed.get()) {
            throw new ClientClosedException();
        }
    }

    /** Opens a session if there is none. */
    Session session(long deadlineNanos) throws InterruptedException {
        Session known = session;
        if (known != null && !known.hasEnded()) {
            return known;
        } else if (!opening.tryAcquire(deadlineNanos - System.nanoTime(), TimeUnit.NANOSECONDS)) {
            throw new UnavailableException("no session could be opened", null);
        }
        try {
            if (session == null || session.hasEnded()) {
                session = open(deadlineNanos);
                // A concurrent close may have missed the new session. That has no locks, and expires.
                requireOpen();
                session.start();
            }
            return session;
        } finally {
            opening.release();
        }
    }

    /** Returns the final response, or null if the session has ended before. */
    Response release(Session owner, Call call) throws InterruptedException {
        while (!owner.hasEnded()) {
            try {
                Response response = call.attempt(releases, "", 0);
                boolean isFromTenure =
                        response.isSuccess() || !response.text("code").isEmpty();
                if (isFromTenure && response.status != 401 && response.status != 429) {
                    return response;
                }
                throw new Servers.Failure(response.toException().getMessage(), null, false, true);
            } catch (Servers.Failure failure) {
                call.retryAfter(failure);
            } catch (ClientClosedException e) {
                break;
            }
        }
        return null;
    }

    void releaseInBackground(Session owner, String form) {
        var call = new Call(servers, "/v1/release", form, System.nanoTime() + Arguments.FOREVER_NANOS);
        background.execute(() -> Threads.uninterruptibly(() -> release(owner, call)));
    }

    void close() {
        if (isClosed.getAndSet(true)) {
            return;
        }
        Session last = session;
        try {
            if (last != null && !last.hasEnded()) {
                // The server may still have the grant of a run that counts as lost here.
                var grants = new HashSet<>(prefixedGrants);
                List<Grant> lost = last.end(new Loss("closed", "", ""));
                lost.forEach(Grant::awaitNotice);
                grants.addAll(lost);
                long deadlineNanos = System.nanoTime() + Math.min(servers.retryNanos, CLOSE_NANOS_MAX);
                recordOutcomes(grants.stream().filter(Grant::isRun).toList());
                var call = new Call(servers, last.path + "/end", last.form, deadlineNanos);
                Threads.uninterruptibly(() -> call.send(unlimited, "", 0));
            }
        } catch (TenureException e) {
            servers.log(Level.WARNING, "The locks are free when the session expires: " + e.getMessage());
        } finally {
            servers.close();
        }
    }

    /** Precedes the end of the session, after which the server would show these runs as finished. */
    private void recordOutcomes(List<Grant> runs) {
        long deadlineNanos = System.nanoTime() + OUTCOMES_NANOS_MAX;
        Servers.Route route = servers.route();
        var pending = new CountDownLatch(runs.size());
        for (Grant run : runs) {
            // On other threads, because one attempt can take longer than the limit.
            Threads.SESSIONS.execute(() -> {
                run.recordOutcome();
                pending.countDown();
            });
        }
        if (!Threads.uninterruptibly(() -> pending.await(deadlineNanos - System.nanoTime(), TimeUnit.NANOSECONDS))) {
            // The rest of the time is too short to leave a silent server.
            servers.move(route, "the outcome of a run has no response");
        }
    }

    private Session open(long deadlineNanos) throws InterruptedException {
        var call = new Call(servers, "/v1/sessions", sessionForm, deadlineNanos);
        for (int refusals = 0; ; ) {
            requireOpen();
            Moment sent = Moment.now();
            try {
                Response response = call.attempt(unlimited, "", 0);
                if (!response.isSuccess()) {
                    throw response.toException();
                }
                return new Session(servers, response, sent);
            } catch (Servers.Failure failure) {
                refusals += isCertificateRefused(failure.getCause()) ? 1 : 0;
                // No lock has been requested, so the outcome is known even if a session was opened.
                if (refusals == servers.addresses.size() || deadlineNanos - System.nanoTime() <= 0) {
                    throw new UnavailableException(failure.getMessage(), failure.getCause());
                }
                call.pauseAfter(failure);
            }
        }
    }

    private static boolean isCertificateRefused(Throwable failure) {
        return failure instanceof SSLHandshakeException && !(failure.getCause() instanceof IOException);
    }
}
