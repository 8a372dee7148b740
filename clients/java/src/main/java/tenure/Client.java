package tenure;

import static java.util.Objects.requireNonNull;

import java.lang.System.Logger.Level;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Executor;

/**
 * The parts of one {@link Tenure}, and its session. Unless they say otherwise, their methods are called inside the monitor
 * of the {@link Scheduler}.
 */
final class Client {
    private final Timing timing;
    private final Namespace namespace;
    private final String note;
    private final String host;
    private final boolean hasFixedKey;
    private final Reporter reporter;
    private final Scheduler scheduler;
    private final Servers servers;
    private final Pool pool;
    private final Workers callbacks = new Workers("tenure-callback");
    private final Waiters waiters = new Waiters(this);
    private final Holdings holdings = new Holdings(this);
    private final TimedLocks timedLocks = new TimedLocks(this);
    private final Shutdown shutdown = new Shutdown(this);
    private final Blocks blocks = new Blocks();
    private final DeadlockWarnings deadlockWarnings = new DeadlockWarnings(this);
    private final Backoff openingBackoff = new Backoff();
    private Session session;
    private boolean isOpening;
    private boolean hasWarnedOfUnknownSession;

    Client(Settings settings, Timing timing, Channel channel, Reporter reporter) {
        this.timing = timing;
        this.reporter = reporter;
        namespace = settings.namespace();
        note = settings.defaultNote();
        host = settings.host();
        hasFixedKey = settings.hasFixedKey();
        scheduler = new Scheduler(reporter);
        servers = new Servers(scheduler, settings.addresses(), channel, reporter, () -> !holdings.isEmpty());
        pool = new Pool(scheduler, servers);
    }

    /** Checks the names and finds the outer grant, on the caller's thread and outside the monitor. */
    Claim claim(Collection<String> names, long waitNanos, LockOptions options, Claim.Use use) {
        List<String> checked = Arguments.names(names);
        GrantState outer = requireNonNull(options, "options").outer();
        if (use != Claim.Use.ASYNC && !options.isIndependent()) {
            checked.forEach(blocks::requireNotHeld);
            outer = outer != null ? outer : blocks.innermost();
        }
        return new Claim(checked, waitNanos, options, use, outer, Thread.currentThread());
    }

    /** Begins an acquire, on the caller's thread and outside the monitor. */
    Acquisition acquire(Collection<String> names, long waitNanos, LockOptions options, Claim.Use use) {
        Claim claim = claim(names, waitNanos, options, use);
        synchronized (scheduler) {
            if (!shutdown.allows(claim)) {
                throw new ClientClosedException();
            }
            return waiters.start(claim);
        }
    }

    /** Acquires and blocks, outside the monitor. */
    Grant await(Collection<String> names, long waitNanos, LockOptions options, Claim.Use use)
            throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        return acquire(names, waitNanos, options, use).await();
    }

    /** Asks a server and blocks, outside the monitor. */
    List<LockHeldException.Holder> holders(String name) {
        synchronized (scheduler) {
            if (shutdown.isClosing()) {
                throw new ClientClosedException();
            }
            startThreads();
        }
        Response view = Call.await(this, Request.view(namespace.qualify(name)), timing.connectNanos());
        if (!view.isSuccess()) {
            throw view.toException(List.of(name));
        }
        return view.holders();
    }

    /** The session, if one is being renewed. */
    Optional<Session> session() {
        return Optional.ofNullable(session).filter(Session::isRenewed);
    }

    /** Tries to open a session for as long as callers wait. */
    void openSession() {
        if (isOpening || waiters.isEmpty() || session().isPresent()) {
            return;
        }
        startThreads();
        Moment sent = Moment.now();
        servers.send(Request.openSession(timing.ttlNanos(), note), response -> receiveSession(response, sent));
        isOpening = true;
    }

    /** No caller opens one sooner. */
    void openSessionAfter(long nanos) {
        scheduler.after(nanos, () -> {
            isOpening = false;
            openSession();
        });
        isOpening = true;
    }

    /** Only once, because each new session can end in the same way. */
    void warnIfSessionIsUnknown(Response response) {
        if (response.isSessionUnknown() && !hasWarnedOfUnknownSession) {
            reporter.log(
                    Level.WARNING,
                    "A session has ended: " + response.toFailure().getMessage());
            hasWarnedOfUnknownSession = true;
        }
    }

    /** Whether a refused key has worked before, and comes from a file that can be replaced. */
    boolean expectsNewKey() {
        return session != null && !hasFixedKey;
    }

    void stopThreads() {
        servers.close();
        List.of(scheduler.thread, reporter.thread, callbacks).forEach(threads -> threads.keep(0));
    }

    Timing timing() {
        return timing;
    }

    Namespace namespace() {
        return namespace;
    }

    String note() {
        return note;
    }

    String host() {
        return host;
    }

    Reporter reporter() {
        return reporter;
    }

    Scheduler scheduler() {
        return scheduler;
    }

    Servers servers() {
        return servers;
    }

    Pool pool() {
        return pool;
    }

    /** Runs code of the application, which may block or throw. */
    Executor callbacks() {
        return callbacks;
    }

    Waiters waiters() {
        return waiters;
    }

    Holdings holdings() {
        return holdings;
    }

    TimedLocks timedLocks() {
        return timedLocks;
    }

    Shutdown shutdown() {
        return shutdown;
    }

    Blocks blocks() {
        return blocks;
    }

    DeadlockWarnings deadlockWarnings() {
        return deadlockWarnings;
    }

    /** Before any lock is held, so that renewals and notices need no new thread. */
    void startThreads() {
        servers.startThreads();
        scheduler.thread.keep(1);
        reporter.thread.keep(1);
        callbacks.keep(2);
    }

    private void receiveSession(Response response, Moment sent) {
        if (!response.isSuccess()) {
            waiters.rejectAll(response);
            openSessionAfter(waiters.isEmpty() ? 0 : openingBackoff.nanosAfter(response));
            return;
        }
        if (shutdown.isClosing()) {
            // The session has no locks, and expires.
            return;
        }
        if (isOpening) {
            session = new Session(this, response, sent);
            isOpening = false;
        }
        openingBackoff.reset();
        session.startKeepAlives();
        waiters.flush();
    }
}
