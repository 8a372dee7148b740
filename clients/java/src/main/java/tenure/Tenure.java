package tenure;

import static java.util.Objects.requireNonNull;

import java.lang.System.Logger;
import java.net.http.HttpClient;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.function.Function;
import javax.net.ssl.SSLContext;

/**
 * A client for distributed locks. Create one for each program and share it between threads.
 *
 * <pre>{@code
 * locks.withLock("payments/42", Duration.ofSeconds(5), grant -> settle(42, grant.token()));
 * }</pre>
 *
 * <p>Failures are subclasses of {@link TenureException}. An invalid argument is an {@link IllegalArgumentException}.
 */
public final class Tenure implements AutoCloseable {
    /**
     * Work under a lock.
     *
     * @param <E> what the work throws
     */
    @FunctionalInterface
    public interface Task<E extends Exception> {
        /** Does the work. The caller releases the grant. */
        void run(Grant grant) throws E;
    }

    /**
     * Work under a lock that has a result.
     *
     * @param <T> the result
     * @param <E> what the work throws
     */
    @FunctionalInterface
    public interface Computation<T, E extends Exception> {
        /** Does the work. The caller releases the grant. */
        T call(Grant grant) throws E;
    }

    /** A wait without limit, which also outlasts outages. */
    public static final Duration FOREVER = Duration.ofNanos(Arguments.FOREVER_NANOS);

    final Client client;
    private final Map<TenureLock.Key, TenureLock.Hold> holds = new ConcurrentHashMap<>();

    private Tenure(Client client) {
        this.client = client;
    }

    /** Returns a client with the settings of the environment. It connects when it is first used. */
    public static Tenure create() {
        return builder().build();
    }

    /** Returns a builder whose options override the variables of the environment. */
    public static Builder builder() {
        return new Builder(System.getenv());
    }

    /** Runs a task under an exclusive lock, as {@link #withLock(String, Duration, LockOptions, Task)} does. */
    public <E extends Exception> void withLock(String name, Duration wait, Task<E> task)
            throws E, InterruptedException {
        withLock(name, wait, LockOptions.exclusive(), task);
    }

    /**
     * Waits for a lock, runs the task on this thread, and releases the lock. Locks that the task waits for are
     * {@linkplain LockOptions#inside inside} this one. It throws the exceptions of the task, of
     * {@link #acquire(String, Duration, LockOptions)} and of {@link Grant#close()}.
     */
    public <E extends Exception> void withLock(String name, Duration wait, LockOptions options, Task<E> task)
            throws E, InterruptedException {
        withLocks(only(name), wait, options, task);
    }

    /** Runs a task under several exclusive locks, which are taken all or none. */
    public <E extends Exception> void withLocks(Collection<String> names, Duration wait, Task<E> task)
            throws E, InterruptedException {
        withLocks(names, wait, LockOptions.exclusive(), task);
    }

    /** Runs a task under several locks, which are taken all or none. The options apply to each. */
    public <E extends Exception> void withLocks(
            Collection<String> names, Duration wait, LockOptions options, Task<E> task) throws E, InterruptedException {
        requireNonNull(task, "task");
        this.<Void, E>runBlock(names, wait, options, grant -> {
            task.run(grant);
            return null;
        });
    }

    /** Like {@link #withLock(String, Duration, Task)}, and returns the result of the work. */
    public <T, E extends Exception> T callWithLock(String name, Duration wait, Computation<T, E> work)
            throws E, InterruptedException {
        return callWithLock(name, wait, LockOptions.exclusive(), work);
    }

    /** Like {@link #withLock(String, Duration, LockOptions, Task)}, and returns the result of the work. */
    public <T, E extends Exception> T callWithLock(
            String name, Duration wait, LockOptions options, Computation<T, E> work) throws E, InterruptedException {
        return runBlock(only(name), wait, options, requireNonNull(work, "work"));
    }

    /** Waits without limit for an exclusive lock, also through outages. */
    public Grant acquire(String name) throws InterruptedException {
        return acquire(name, LockOptions.exclusive());
    }

    /** Waits without limit for a lock, also through outages. */
    public Grant acquire(String name, LockOptions options) throws InterruptedException {
        return acquire(name, FOREVER, options);
    }

    /** Waits for an exclusive lock, as {@link #acquire(String, Duration, LockOptions)} does. */
    public Grant acquire(String name, Duration wait) throws InterruptedException {
        return acquire(name, wait, LockOptions.exclusive());
    }

    /**
     * Waits for a lock. Callers are served in the order of their calls. The call takes at most 1 s longer than
     * {@code wait}, or the connect timeout if that is zero.
     *
     * @throws LockHeldException if others still hold it after {@code wait}
     * @throws DeadlockException if its holder waits for an outer lock of this one
     * @throws RejectedException if the server rejects the request, or a block around this call holds the lock
     * @throws UnavailableException if no server has executed the request in time
     * @throws OutcomeUnknownException if one may have; the request is cancelled in the background
     * @throws InterruptedException if the thread is interrupted; the request is cancelled in the background
     */
    public Grant acquire(String name, Duration wait, LockOptions options) throws InterruptedException {
        return acquireAll(only(name), wait, options);
    }

    /** Waits for several exclusive locks, and takes all or none. Their order cannot cause a deadlock. */
    public Grant acquireAll(Collection<String> names, Duration wait) throws InterruptedException {
        return acquireAll(names, wait, LockOptions.exclusive());
    }

    /** Waits for several locks, and takes all or none. The options apply to each. */
    public Grant acquireAll(Collection<String> names, Duration wait, LockOptions options) throws InterruptedException {
        return client.await(names, Arguments.nanos(wait, "wait"), options, Claim.Use.PLAIN);
    }

    /** Waits for an exclusive lock, as {@link #acquireAsync(String, Duration, LockOptions)} does. */
    public CompletableFuture<Grant> acquireAsync(String name, Duration wait) {
        return acquireAsync(name, wait, LockOptions.exclusive());
    }

    /**
     * Waits for a lock without a thread. The future fails with the exceptions of
     * {@link #acquire(String, Duration, LockOptions)}, and its callbacks may block. Cancelling it, or a timeout on it,
     * ends the wait. Cancelling a derived future, or a timeout on one, skips its callback, so that nothing closes the
     * grant. To prevent that, call {@link CompletableFuture#copy} on the stage that closes the grant, and use the copy.
     */
    public CompletableFuture<Grant> acquireAsync(String name, Duration wait, LockOptions options) {
        return acquireAllAsync(only(name), wait, options);
    }

    /** Waits for several locks without a thread, and takes all or none. */
    public CompletableFuture<Grant> acquireAllAsync(Collection<String> names, Duration wait, LockOptions options) {
        try {
            return client.acquire(names, Arguments.nanos(wait, "wait"), options, Claim.Use.ASYNC)
                    .toFuture();
        } catch (ClientClosedException e) {
            return CompletableFuture.failedFuture(e);
        }
    }

    /** Takes an exclusive lock if it is free, and returns nothing if others hold it. */
    public Optional<Grant> tryAcquire(String name) {
        return tryAcquire(name, LockOptions.exclusive());
    }

    /** Takes a lock if it is free, and returns nothing if others hold it. An interruption does not cancel this. */
    public Optional<Grant> tryAcquire(String name, LockOptions options) {
        return client.acquire(only(name), 0, options, Claim.Use.PLAIN).awaitUnlessHeld();
    }

    /**
     * Takes an exclusive lock for a fixed time if it is free, and returns nothing if others hold it. This is for work that
     * cannot be told to stop. It fails as {@link #tryAcquire(String)} does.
     *
     * @throws LockLostException if the lock has ended before it could be returned
     */
    public Optional<TimedLock> tryAcquireTimed(String name, Duration atMost) {
        return new TimedAcquisition(client, Arguments.name(name), Arguments.positiveNanos(atMost, "atMost")).run();
    }

    /** Returns a reentrant {@link java.util.concurrent.locks.Lock} for this name. */
    public TenureLock asLock(String name) {
        return asLock(name, LockOptions.exclusive());
    }

    /** Returns a reentrant {@link java.util.concurrent.locks.Lock} that is taken with these options. */
    public TenureLock asLock(String name, LockOptions options) {
        return new TenureLock(client, holds, name, options);
    }

    /**
     * Returns a shared and an exclusive {@link TenureLock}. A writer can also take the read lock, and then excludes all
     * others until it has unlocked both. A reader that asks for the write lock gets {@code already_held}.
     */
    public ReadWriteLock asReadWriteLock(String name) {
        return new TenureLock.Pair(asLock(name, LockOptions.shared()), asLock(name));
    }

    /** Runs a job with an {@linkplain JobOptions#every interval}, as {@link #once(String, JobOptions, Task)} does. */
    public <E extends Exception> boolean once(String name, Duration every, Task<E> task) throws E {
        return once(name, JobOptions.every(every), task);
    }

    /**
     * Runs a task if the job is due, and no machine is running it. A run that throws counts. It is recorded as failed,
     * or as stopped after an interruption, a cancellation or a stop notice.
     *
     * <p>The call can wait for another run to end, until the end of the period or {@link JobOptions#waitAtMost}.
     * An interruption or {@link #requestStop} ends that wait with the result false.
     *
     * <p>The call throws what the task throws, and a {@link TenureException} in an outage. Catch both in a periodic
     * task of a {@link java.util.concurrent.ScheduledExecutorService}, which never runs it again after an exception.
     *
     * @return whether the task has run
     * @throws IllegalArgumentException if the server rejects the schedule
     */
    public <E extends Exception> boolean once(String name, JobOptions options, Task<E> task) throws E {
        requireNonNull(task, "task");
        return new Once(client, Arguments.name(name), requireNonNull(options, "options")).run(task);
    }

    /**
     * Campaigns for leadership, and runs {@code term} on the calling thread each time it is elected. At its
     * {@linkplain Grant#stopRequested stop notice} the term is interrupted, and must end. Then the interruption is
     * cleared, and the campaign continues. Returns when a term ends without a notice, or when the client is closed.
     *
     * @param value what others see as the leader's note, such as its address
     * @throws E if a term throws it without a stop notice
     */
    public <E extends Exception> void lead(String name, String value, Task<E> term) throws E, InterruptedException {
        requireNonNull(term, "term");
        LockOptions options = LockOptions.exclusive().note(Arguments.text(value, "value", 1024));
        new Campaign<>(client, term).run(Arguments.name(name), options);
    }

    /** Returns who leads an election now, as {@link #holders} does. */
    public Optional<Leader> leader(String name) {
        return holders(name).stream().findFirst().map(holder -> new Leader(holder.note(), holder.token()));
    }

    /**
     * Asks a server who holds a lock now. The key needs the role {@code read}.
     *
     * @throws UnavailableException if no server has responded within the connect timeout
     */
    public List<LockHeldException.Holder> holders(String name) {
        return client.holders(Arguments.name(name));
    }

    /**
     * Begins a shutdown, without waiting: present grants get the stop notice {@code closed}, and campaigns end for good.
     * Requests that the program still serves can take locks until {@link #close()}.
     */
    public void requestStop() {
        client.shutdown().requestStop();
    }

    /** Closes the client as {@link #close(Duration)} does, within the {@linkplain Builder#closeTimeout close timeout}. */
    @Override
    public void close() {
        client.shutdown().close(client.timing().closeNanos());
    }

    /**
     * Ends new and waiting acquires with {@link ClientClosedException}, tells all work to stop, and waits until each grant
     * is released. Grants stay valid meanwhile. Then it ends the session. It does not wait for a block of the calling
     * thread, and an interruption does not shorten it.
     *
     * @return false if grants were left at the limit. They are lost, and stay held until they are released or the session
     *     expires. A warning names them
     */
    public boolean close(Duration limit) {
        return client.shutdown().close(Arguments.nanos(limit, "limit"));
    }

    private <T, E extends Exception> T runBlock(
            Collection<String> names, Duration wait, LockOptions options, Computation<T, E> work)
            throws E, InterruptedException {
        return client.blocks().run(client.await(names, Arguments.nanos(wait, "wait"), options, Claim.Use.BLOCK), work);
    }

    private static List<String> only(String name) {
        return List.of(requireNonNull(name, "name"));
    }

    /** The settings of a client. What is not set comes from the variable that each method names. */
    public static final class Builder {
        private final Map<String, String> variables;
        private long ttlNanos = TimeUnit.SECONDS.toNanos(15);
        private long closeNanos = TimeUnit.SECONDS.toNanos(10);
        private Long graceNanos;
        private SSLContext tls;
        private HttpClient.Builder http;
        private Function<Settings, Channel> connect = settings -> new Transport(settings, tls, http);
        private LockListener listener;
        private Logger logger = System.getLogger("tenure");

        Builder(Map<String, String> environment) {
            variables = new HashMap<>(environment);
        }

        Builder(FakeRoutes routes) {
            this(Map.of());
            connect = routes::connect;
        }

        /** Sets one or more servers, separated by commas, and optionally {@code ?prefix=}: {@code TENURE_URL}. */
        public Builder url(String url) {
            return set("TENURE_URL", url, "url");
        }

        /** Sets the API key: {@code TENURE_API_KEY}. */
        public Builder apiKey(String apiKey) {
            return set("TENURE_API_KEY", apiKey, "apiKey");
        }

        /** Sets the file with the API key in its first non-empty line: {@code TENURE_API_KEY_FILE}. */
        public Builder apiKeyFile(Path apiKeyFile) {
            return apiKey("").set("TENURE_API_KEY_FILE", apiKeyFile, "apiKeyFile");
        }

        /** Sets the PEM file with the trusted certificates: {@code TENURE_CA}. Only loopback may then use plain HTTP. */
        public Builder ca(Path ca) {
            return set("TENURE_CA", ca, "ca");
        }

        /** Sets the PEM files of a client certificate and its PKCS#8 key: {@code TENURE_CERT}, {@code TENURE_KEY}. */
        public Builder certificate(Path certificate, Path key) {
            return set("TENURE_CERT", certificate, "certificate").set("TENURE_KEY", key, "key");
        }

        /** Sets extra headers, each as {@code Name: value}: {@code TENURE_HEADERS}. */
        public Builder headers(String... headers) {
            return set("TENURE_HEADERS", String.join("\n", requireNonNull(headers, "headers")), "headers");
        }

        /** Sets the limit of calls without a wait, by default 10 s and at least 1 s: {@code TENURE_CONNECT_TIMEOUT}. */
        public Builder connectTimeout(Duration timeout) {
            return set("TENURE_CONNECT_TIMEOUT", Json.seconds(Arguments.nanos(timeout, "timeout")), "timeout");
        }

        /** Sets how long locks outlast a program that has died: 100 ms to 366 days, by default 15 s. */
        public Builder sessionTtl(Duration ttl) {
            long nanos = Arguments.nanos(ttl, "ttl");
            Arguments.require(
                    nanos >= 100_000_000 && nanos <= TimeUnit.DAYS.toNanos(366),
                    "ttl of the session must be from 100 ms to 366 days",
                    ttl);
            ttlNanos = nanos;
            return this;
        }

        /**
         * Sets how long work has to stop when no server can be reached: the loss is reported this long before others can
         * get the lock. At most half of the session's TTL; by default a quarter, up to 5 s.
         */
        public Builder grace(Duration grace) {
            graceNanos = Arguments.nanos(grace, "grace");
            return this;
        }

        /** Sets how long {@link Tenure#close()} waits for running work, by default 10 s. */
        public Builder closeTimeout(Duration timeout) {
            closeNanos = Arguments.nanos(timeout, "timeout");
            return this;
        }

        /**
         * Sets the source of HTTP clients, for a proxy, HTTP/2 over TLS, or tracing. It builds one after each failure, to
         * get new connections. Do not use it elsewhere: its executor and its policy for redirects are replaced.
         */
        public Builder httpClient(HttpClient.Builder builder) {
            http = requireNonNull(builder, "builder");
            return this;
        }

        /** Sets the receiver of events for metrics. */
        public Builder listener(LockListener listener) {
            this.listener = requireNonNull(listener, "listener");
            return this;
        }

        /** Sets the TLS context, instead of the PEM files. Host names are verified in any case. */
        public Builder sslContext(SSLContext context) {
            tls = requireNonNull(context, "context");
            return this;
        }

        /** Sets the logger for losses and failed requests. The default has the name {@code tenure}. */
        public Builder logger(Logger logger) {
            this.logger = requireNonNull(logger, "logger");
            return this;
        }

        /**
         * Reads the files and returns a client, without using the network.
         *
         * @throws IllegalArgumentException if a setting is invalid or not supported
         */
        public Tenure build() {
            var settings = new Settings(Map.copyOf(variables));
            long grace = graceNanos != null ? graceNanos : Timing.defaultGraceNanos(ttlNanos);
            var timing = new Timing(ttlNanos, grace, settings.retryNanos(), closeNanos);
            return new Tenure(new Client(settings, timing, connect.apply(settings), new Reporter(logger, listener)));
        }

        private Builder set(String variable, Object value, String argument) {
            variables.put(variable, requireNonNull(value, argument).toString());
            return this;
        }
    }
}
