package tenure;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import tenure.LockLostException.Loss;

/**
 * The validity of a session and its grants. One thread watches the clock, and each keep-alive has a thread of its own.
 * Nothing blocks inside the monitor but the wait of that timer.
 */
final class Session {
    private static final long SECOND_NANOS = TimeUnit.SECONDS.toNanos(1);
    private static final long STOPPING_NANOS = TimeUnit.MILLISECONDS.toNanos(100);
    private static final Loss UNREACHABLE = new Loss("unreachable", "", "");

    private record Key(String name, long token) {}

    final String path;
    /** The beginning of each form that names this session. */
    final String form;

    private final Servers servers;
    private final long ttlNanos;
    private final Map<Key, Grant> grants = new HashMap<>();
    private final Set<Key> earlyLosses = new HashSet<>();
    /** A request ID has at least 8 bytes. */
    private long requestNumber = 1000;

    private int acquiresInProgress;
    private Moment validUntil;
    private Moment nextKeepAlive;
    /** When the latest keep-alive was sent, or null if it is no longer awaited. */
    private Moment awaited;

    private int failures;
    private volatile boolean hasEnded;
    /** That of the latest keep-alive. */
    private volatile Servers.Route route;

    Session(Servers servers, Response opened, Moment sent) {
        this.servers = servers;
        route = servers.route();
        path = "/v1/sessions/" + opened.text("id");
        form = Call.field("session", opened.text("session")).substring(1);
        ttlNanos = opened.nanos("ttl");
        validUntil = endOfValidity(opened, sent);
        nextKeepAlive = sent.plus(ttlNanos / 3);
    }

    void start() {
        Threads.SESSIONS.execute(() -> Threads.uninterruptibly(this::watchClock));
    }

    boolean hasEnded() {
        return hasEnded;
    }

    /** Returns a request ID. Until the acquire is finished, losses of unknown grants are remembered. */
    synchronized String beginAcquire() {
        acquiresInProgress++;
        return "seq-" + requestNumber++;
    }

    synchronized void finishAcquire() {
        if (--acquiresInProgress == 0) {
            earlyLosses.clear();
        }
    }

    synchronized boolean isOver(Grant grant) {
        return hasEnded || earlyLosses.contains(new Key(grant.name(), grant.token()));
    }

    /** Adds a grant only if it is valid now. */
    synchronized boolean add(Grant grant) {
        boolean isValid = checkValidity() && !isOver(grant);
        if (isValid) {
            grants.put(new Key(grant.name(), grant.token()), grant);
        }
        return isValid;
    }

    synchronized void remove(Grant grant) {
        checkValidity();
        grants.remove(new Key(grant.name(), grant.token()));
    }

    /** Reads the clock. If the validity has ended, all grants are lost. */
    synchronized boolean checkValidity() {
        boolean isValid = validUntil.nanosAfter(Moment.now()) > 0;
        if (!isValid) {
            loseAll(UNREACHABLE);
        }
        return isValid;
    }

    /** Returns the grants that are lost by this. */
    synchronized List<Grant> end(Loss loss) {
        hasEnded = true;
        notifyAll();
        return loseAll(loss);
    }

    /** After a response with the code {@code session_ended}. */
    void end(Response response) {
        end(new Loss("session_ended", response.text("by"), response.text("why")));
    }

    private synchronized Void watchClock() throws InterruptedException {
        while (!hasEnded) {
            Moment now = Moment.now();
            if (nextKeepAlive.nanosAfter(now) <= 0) {
                boolean isPreviousLate = awaited != null;
                awaited = now;
                nextKeepAlive = now.plus(Math.min(SECOND_NANOS, ttlNanos / 6));
                Threads.SESSIONS.execute(() -> keepAlive(now, isPreviousLate));
            }
            long validNanos = checkValidity() ? Math.min(validUntil.nanosAfter(now), SECOND_NANOS) : SECOND_NANOS;
            TimeUnit.NANOSECONDS.timedWait(this, Math.min(validNanos, nextKeepAlive.nanosAfter(now)));
        }
        return null;
    }

    /** Earlier keep-alives go on, because the server may only be slow. */
    private void keepAlive(Moment sent, boolean isPreviousLate) {
        if (isPreviousLate) {
            servers.move(route, "a keep-alive has no response");
        }
        route = servers.route();
        try {
            Response response = servers.send(route, path + "/keepalive", form, 0);
            if (response.isSuccess()) {
                renew(response, sent);
            } else if (response.text("code").equals("session_ended")) {
                end(response);
            } else {
                throw response.toException();
            }
        } catch (Servers.Failure failure) {
            retry(sent, failure.needsPause);
        } catch (TenureException | InterruptedException e) {
            servers.log(hasEnded ? Level.DEBUG : Level.WARNING, "A keep-alive has failed: " + e.getMessage());
            retry(sent, true);
        }
    }

    private synchronized void renew(Response response, Moment sent) {
        // What has expired before this response stays lost.
        checkValidity();
        for (String prefix : response.list("lost", "token", prefix -> prefix)) {
            Key key = new Key(response.text(prefix + "name"), response.number(prefix + "token"));
            Grant grant = grants.remove(key);
            if (grant != null) {
                grant.lose(response.loss(prefix));
            } else if (acquiresInProgress > 0) {
                earlyLosses.add(key);
            }
        }
        Moment end = endOfValidity(response, sent);
        Moment now = Moment.now();
        if (end.nanosAfter(now) > validUntil.nanosAfter(now)) {
            validUntil = end;
            failures = 0;
            schedule(sent.plus(ttlNanos / 3));
        }
    }

    private synchronized void retry(Moment sent, boolean needsPause) {
        if (sent.equals(awaited)) {
            schedule(Moment.now().plus(needsPause ? Call.backoffNanos(failures++) : 0));
        }
    }

    private void schedule(Moment next) {
        awaited = null;
        nextKeepAlive = next;
        notifyAll();
    }

    private List<Grant> loseAll(Loss loss) {
        List<Grant> lost = List.copyOf(grants.values());
        grants.clear();
        lost.forEach(grant -> grant.lose(loss));
        return lost;
    }

    private static Moment endOfValidity(Response response, Moment sent) {
        long validNanos = response.nanos("valid_for");
        return sent.plus(validNanos - Math.min(STOPPING_NANOS, validNanos / 10));
    }
}
