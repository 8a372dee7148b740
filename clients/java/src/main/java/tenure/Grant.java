package tenure;

import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import tenure.LockLostException.Loss;

/** A lock that was acquired. It is renewed until it is closed or lost. All methods are safe on any thread. */
public final class Grant implements AutoCloseable {
    /** Short, because the release waits for the request that records the outcome of a run. */
    private static final long OUTCOME_RETRY_NANOS = TimeUnit.SECONDS.toNanos(1);

    final String ownerPrefix;
    final String owner;
    final String lease;
    final long grantedNanos = System.nanoTime();
    private final Client client;
    private final Session session;
    private final String name;
    private final long token;
    private final Thread thread = Thread.currentThread();
    private final Set<CompletableFuture<LockLostException>> notices = ConcurrentHashMap.newKeySet();
    private final AtomicBoolean isClosed = new AtomicBoolean();
    private volatile Loss loss;
    /** That of a run if the client is closed before the release. */
    private volatile String outcome = "stopped, client closed";

    Grant(Client client, Session session, String name, String ownerPrefix, String owner, Response response) {
        this.client = client;
        this.session = session;
        this.name = name;
        this.ownerPrefix = ownerPrefix;
        this.owner = owner;
        token = response.number("token");
        lease = response.text("lease");
    }

    /** Returns the name of the lock. */
    public String name() {
        return name;
    }

    /** Returns the fencing token, which is higher than that of each earlier grant of this lock. */
    public long token() {
        return token;
    }

    /** Returns whether the lock is still held. It reads the clock and sends no request. Once false, it stays false. */
    public boolean isValid() {
        return session.checkValidity() && loss == null && !isClosed.get();
    }

    /**
     * Ensures that the lock is still held, as {@link #isValid} does.
     *
     * @throws LockLostException if it was lost
     * @throws IllegalStateException if it was released
     */
    public void check() {
        if (!isValid()) {
            throw loss == null ? new IllegalStateException(name + " was released") : new LockLostException(name, loss);
        }
    }

    /**
     * Returns a new future that completes when the lock is lost or the client is closed, but not after a release.
     * Callbacks never run on a thread that renews locks, so they may block or throw. A timeout or cancellation
     * affects only this future. The grant keeps it until it completes, so poll with {@link #isValid} instead.
     */
    @SuppressWarnings({"CollectionUndefinedEquality", "FutureReturnValueIgnored"}) // A removal by identity cannot fail.
    public CompletableFuture<LockLostException> lost() {
        var notice = new CompletableFuture<LockLostException>();
        notices.add(notice);
        notice.whenComplete((result, error) -> notices.remove(notice));
        // After the registration, so that a concurrent loss is either seen here or completes the future.
        if (loss != null) {
            notice.complete(new LockLostException(name, loss));
        }
        return notice;
    }

    /**
     * Releases the lock, also if the thread is interrupted. Further calls do nothing.
     *
     * @throws LockLostException if the lock was lost before, so that others may have held it during the work
     * @throws OutcomeUnknownException if no server has confirmed the release, which continues in the background
     */
    @Override
    public void close() {
        if (isClosed.getAndSet(true)) {
            return;
        }
        client.grantsOfThreads.computeIfPresent(
                thread, (key, open) -> open.remove(name, this) && open.isEmpty() ? null : open);
        client.prefixedGrants.remove(this);
        session.remove(this);
        String form = Call.field("lease", lease).substring(1);
        if (loss == null) {
            release(form);
        } else {
            // The server may still have the grant.
            client.releaseInBackground(session, form);
        }
        if (loss != null) {
            throw new LockLostException(name, loss);
        }
    }

    @Override
    public String toString() {
        return "Grant[name=" + name + ", token=" + token + "]";
    }

    boolean isLost() {
        return loss != null;
    }

    boolean isRun() {
        return ownerPrefix.equals("once-");
    }

    /** Records why a run has not finished. A task that ends after its session changes nothing. */
    void abortRun(String outcome) {
        if (!session.hasEnded()) {
            this.outcome = outcome;
            recordOutcome();
        }
    }

    /** Puts the outcome of a run before the note. Also tries after a loss, as the server may still have the grant. */
    void recordOutcome() {
        String form = Call.field("lease", lease).substring(1) + Call.field("note", outcome + ": " + client.note);
        var call = new Call(client.servers, "/v1/renew", form, System.nanoTime() + OUTCOME_RETRY_NANOS);
        try {
            Threads.uninterruptibly(() -> call.send(client.firstRequests, "", 0));
        } catch (TenureException e) {
            client.servers.log(Level.INFO, "The run of " + name + " may not be recorded as " + outcome + ": " + e);
        }
    }

    void bindToThread() {
        if (!ownerPrefix.isEmpty()) {
            client.prefixedGrants.add(this);
        }
        client.grantsOfThreads.compute(thread, (key, known) -> {
            var open = known == null ? new ConcurrentHashMap<String, Grant>() : known;
            open.put(name, this);
            return open;
        });
    }

    /** Called at most once, by whoever takes the grant out of its session. */
    void lose(Loss loss) {
        this.loss = loss;
        for (var notice : notices) {
            Threads.CALLBACKS.execute(() -> notice.complete(new LockLostException(name, loss)));
        }
        client.servers.log(loss.reason().equals("closed") ? Level.DEBUG : Level.WARNING, loss.describe(name));
    }

    /** Waits until the futures are complete. A join could run the callbacks on this thread. */
    void awaitNotice() {
        while (!notices.stream().allMatch(CompletableFuture::isDone)) {
            LockSupport.parkNanos(100_000);
        }
    }

    private void release(String form) {
        var call = new Call(client.servers, "/v1/release", form, System.nanoTime() + client.servers.retryNanos);
        Response response;
        try {
            response = Threads.uninterruptibly(() -> client.release(session, call));
        } catch (UnavailableException | OutcomeUnknownException e) {
            client.releaseInBackground(session, form);
            throw new OutcomeUnknownException("the release of " + name + " continues in the background", e);
        }
        if (response == null || response.isSuccess()) {
            return;
        } else if (response.status != 410) {
            throw response.toException();
        }
        // The server may have forgotten a lease that an earlier attempt has released.
        if (!(call.mayHaveRun() && response.text("reason").equals("unknown"))) {
            lose(response.loss(""));
        }
    }
}
