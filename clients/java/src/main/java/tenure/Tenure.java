package tenure;

import static java.util.Objects.requireNonNull;

import java.lang.System.Logger;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;

/**
 * A client for distributed locks. Create one for each program and share it between threads.
 *
 * <pre>{@code
 * try (Grant grant = locks.acquire("payments/42", Duration.ofSeconds(5))) {
 *     settle(42, grant.token());
 * }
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

    /** Waits without limit for an exclusive lock, also through outages. */
    public Grant acquire(String name) throws InterruptedException {
        return acquire(name, LockOptions.exclusive());
    }

    /** Waits without limit for a lock, also through outages. */
    public Grant acquire(String name, LockOptions options) throws InterruptedException {
        return new Acquisition(client, name, Arguments.FOREVER_NANOS, options).run();
    }

    /** Waits for an exclusive lock, as {@link #acquire(String, Duration, LockOptions)} does. */
    public Grant acquire(String name, Duration wait) throws InterruptedException {
        return acquire(name, wait, LockOptions.exclusive());
    }

    /**
     * Waits for a lock. Callers are served in the order of their calls.
     *
     * @throws LockHeldException if others still hold it after {@code wait}
     * @throws DeadlockException if its holder waits for a lock of this thread
     * @throws RejectedException if the server rejects the request, or this thread holds the lock already
     * @throws UnavailableException if no server has executed the request by the connect timeout after {@code wait}
     * @throws OutcomeUnknownException if one may have; the request is cancelled in the background
     * @throws InterruptedException if the thread is interrupted; the request is cancelled in the background
     */
    public Grant acquire(String name, Duration wait, LockOptions options) throws InterruptedException {
        return new Acquisition(client, name, Arguments.nanos(wait, "wait"), options).run();
    }

    /** Takes an exclusive lock if it is free, and returns nothing if others hold it. */
    public Optional<Grant> tryAcquire(String name) {
        return tryAcquire(name, LockOptions.exclusive());
    }

    /** Takes a lock if it is free, and returns nothing if others hold it. An interruption does not cancel this. */
    public Optional<Grant> tryAcquire(String name, LockOptions options) {
        return new Acquisition(client, name, 0, options).tryUninterruptibly();
    }

    /** Returns a reentrant {@link java.util.concurrent.locks.Lock} for this name. */
    public TenureLock asLock(String name) {
        return new TenureLock(client, holds, name);
    }

    /**
     * Runs a task, unless a run on any machine is in progress or has begun within 90 % of {@code every}. A run that
     * throws counts. It is recorded as failed, or as stopped after an interruption, a cancellation or a loss. A run
     * that is in progress at {@link #close} is recorded as stopped.
     *
     * @return whether the task has run
     */
    public <E extends Exception> boolean once(String name, Duration every, Task<E> task) throws E {
        requireNonNull(task, "task");
        long everyNanos = Arguments.nanos(every, "every");
        Arguments.require(everyNanos > 0, "every must be positive");
        LockOptions options = LockOptions.exclusive().atLeast(Duration.ofNanos(everyNanos / 10 * 9));
        Optional<Grant> due = new Acquisition(client, name, 0, options).asRun().tryUninterruptibly();
        if (due.isEmpty()) {
            client.servers.log(Logger.Level.INFO, "Skipped " + name + ": it is running or not yet due");
            return false;
        }
        try (Grant grant = due.get()) {
            runJob(grant, task);
        }
        return true;
    }

    /**
     * Campaigns for leadership, and runs {@code term} on the calling thread each time it is elected. The term must end
     * when its grant is lost; then the campaign continues. Returns when a term ends while it still leads, or when the
     * client is closed.
     *
     * @param value what others see as the leader's note, such as its address
     * @throws E if a term throws it while it still leads
     */
    public <E extends Exception> void lead(String name, String value, Task<E> term) throws E, InterruptedException {
        requireNonNull(term, "term");
        LockOptions options = LockOptions.exclusive().note(Arguments.text(value, "value", 1024));
        for (int losses = 0; ; losses++) {
            Grant grant;
            try {
                grant = new Acquisition(client, name, Arguments.FOREVER_NANOS, options)
                        .asCandidate()
                        .run();
            } catch (ClientClosedException e) {
                return;
            }
            if (serve(grant, term)) {
                return;
            }
            TimeUnit.NANOSECONDS.sleep(Call.backoffNanos(losses));
        }
    }

    /**
     * Reports all open grants as lost, and then ends the session, which frees its locks. Waiting callers get
     * {@link ClientClosedException}. Further calls do nothing.
     */
    @Override
    public void close() {
        client.close();
    }

    /** Records why a run has not finished. A release alone means that it has. */
    private static <E extends Exception> void runJob(Grant grant, Task<E> task) throws E {
        try {
            task.run(grant);
        } catch (Throwable e) {
            boolean isStopped = e instanceof InterruptedException
                    || e instanceof CancellationException
                    || Thread.currentThread().isInterrupted()
                    || grant.isLost();
            grant.abortRun(isStopped ? "stopped, cancelled" : "failed");
            throw e;
        }
    }

    /** Runs one term. Returns whether it has ended without a loss. */
    private <E extends Exception> boolean serve(Grant grant, Task<E> term) throws E {
        try (grant) {
            term.run(grant);
        } catch (Exception e) {
            if (e instanceof InterruptedException || !grant.isLost()) {
                throw e;
            }
            client.servers.log(Logger.Level.INFO, "A term of " + grant.name() + " has ended with " + e);
        }
        return !grant.isLost();
    }

    /** The settings of a client. What is not set comes from the variable that each method names. */
    public static final class Builder {
        private final Map<String, String> variables;
        private long ttlNanos = TimeUnit.SECONDS.toNanos(15);
        private SSLContext tls;
        private Logger logger = System.getLogger("tenure");

        Builder(Map<String, String> environment) {
            variables = new HashMap<>(environment);
        }

        /** Sets one or more servers, separated by commas: {@code TENURE_URL}. */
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

        /** Sets the PEM file with the trusted certificates: {@code TENURE_CA}. */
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

        /** Sets how long to retry an unreachable server, by default 10 s: {@code TENURE_CONNECT_TIMEOUT}. */
        public Builder connectTimeout(Duration timeout) {
            return set("TENURE_CONNECT_TIMEOUT", Call.seconds(Arguments.nanos(timeout, "timeout")), "timeout");
        }

        /** Sets how long locks outlast a program that has died: 100 ms to 366 days, by default 15 s. */
        public Builder sessionTtl(Duration ttl) {
            long nanos = Arguments.nanos(ttl, "ttl");
            Arguments.require(
                    nanos >= 100_000_000 && nanos <= TimeUnit.DAYS.toNanos(366), "ttl must be 100 ms to 366 days");
            ttlNanos = nanos;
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
            var settings = new Settings(variables);
            return new Tenure(new Client(new Servers(settings, tls, logger), ttlNanos, settings.defaultNote()));
        }

        private Builder set(String variable, Object value, String argument) {
            variables.put(variable, requireNonNull(value, argument).toString());
            return this;
        }
    }
}
