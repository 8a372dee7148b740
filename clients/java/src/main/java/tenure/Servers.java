package tenure;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.IOException;
import java.lang.System.Logger;
import java.net.InetAddress;
import java.net.ProtocolException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import javax.net.ssl.SSLContext;

/** Sends single requests over pooled connections, and moves to the next address after a failure. */
final class Servers {
    static final long RESPONSE_NANOS_MAX = TimeUnit.SECONDS.toNanos(5);
    private static final long LOOKUP_NANOS_MAX = TimeUnit.MILLISECONDS.toNanos(500);

    /** The time between two moves, with the connections that were opened in it. */
    final class Route {
        private final int number;
        private final Address address;
        private final Deque<Connection> idle = new ConcurrentLinkedDeque<>();
        private final Set<Connection> waiting = ConcurrentHashMap.newKeySet();
        private volatile boolean hasResponded;

        private Route(int number) {
            this.number = number;
            address = addresses.get(number % addresses.size());
        }
    }

    /** An attempt without a final response. */
    static final class Failure extends Exception {
        private static final long serialVersionUID = 1;
        final boolean mayHaveRun;
        final boolean needsPause;

        Failure(String message, Throwable cause, boolean mayHaveRun, boolean needsPause) {
            super(message, cause);
            this.mayHaveRun = mayHaveRun;
            this.needsPause = needsPause;
        }
    }

    final List<Address> addresses;
    final long retryNanos;
    private final String headers;
    private final SSLContext tls;
    private final Logger logger;
    private final AtomicReference<Route> current;
    private final Set<Connection> open = ConcurrentHashMap.newKeySet();
    private final Map<String, InetAddress[]> knownHosts = new ConcurrentHashMap<>();
    private volatile boolean isClosed;

    Servers(Settings settings, SSLContext tls, Logger logger) {
        addresses = settings.addresses();
        retryNanos = settings.retryNanos();
        headers = settings.headers() + "Accept: text/plain\r\nContent-Type: application/x-www-form-urlencoded\r\n";
        this.tls = tls == null && addresses.stream().anyMatch(Address::isTls) ? Tls.context(settings) : tls;
        this.logger = logger;
        current = new AtomicReference<>(new Route(0));
    }

    Route route() {
        return current.get();
    }

    /** One attempt. If the server may hold back the response, a move ends the attempt. */
    Response send(Route route, String path, String form, long holdNanos) throws Failure, InterruptedException {
        Address address = route.address;
        String request = "POST " + address.path() + path + " HTTP/1.1\r\nHost: " + address.authority() + "\r\n"
                + headers + "Content-Length: " + form.length() + "\r\n\r\n" + form;
        Response response = exchange(route, request.getBytes(US_ASCII), holdNanos);
        if (response.status >= 502 && response.status <= 504) {
            String problem = "status " + response.status + " " + response.text("detail");
            // Only the server's own 503 is sure. A proxy can send that status after it has passed on the request.
            boolean mayHaveRun = !response.text("code").equals("unavailable");
            throw new Failure(move(route, problem.strip()), null, mayHaveRun, true);
        }
        route.hasResponded = true;
        return response;
    }

    /** Leaves a route, unless that has happened: requests that fail together cause one move. Returns a message. */
    String move(Route route, String problem) {
        String message = route.address.authority() + ": " + problem;
        if (current.compareAndSet(route, new Route((route.number + 1) & Integer.MAX_VALUE))) {
            discardIdle(route);
            route.waiting.forEach(this::discard);
            boolean isNews = !isClosed && (route.hasResponded || route.number == 0);
            log(isNews ? Logger.Level.WARNING : Logger.Level.DEBUG, "A request has failed at " + message);
        }
        return message;
    }

    void log(Logger.Level level, String message) {
        Threads.CALLBACKS.execute(() -> logger.log(level, message));
    }

    void close() {
        isClosed = true;
        open.forEach(this::discard);
    }

    private Response exchange(Route route, byte[] request, long holdNanos) throws Failure, InterruptedException {
        long deadlineNanos = System.nanoTime() + RESPONSE_NANOS_MAX;
        Connection reused = route.idle.pollFirst();
        Connection connection = reused;
        boolean isSent = false;
        boolean isReusable = false;
        try {
            if (reused == null) {
                connection = new Connection();
                open.add(connection);
            }
            if (holdNanos > 0) {
                route.waiting.add(connection);
            }
            // After the registration, so that a concurrent close or move is either seen here or ends the attempt.
            if (isClosed) {
                throw new ClientClosedException();
            } else if (holdNanos > 0 && route != route()) {
                throw new IOException("the client has moved");
            } else if (reused == null) {
                connection.connect(route.address, resolve(route), tls, deadlineNanos);
            }
            isSent = true;
            Response response = connection.exchange(request, deadlineNanos + holdNanos);
            if (reused != null && response.status == 408) {
                throw new IOException("a proxy has closed the idle connection");
            }
            isReusable = connection.isReusable();
            return response;
        } catch (IOException e) {
            throw failure(route, e, reused != null, isSent, holdNanos > 0 && isSent && !open.contains(connection));
        } finally {
            if (connection != null) {
                giveBack(route, connection, isReusable);
            }
        }
    }

    private Failure failure(Route route, IOException cause, boolean isReused, boolean isSent, boolean isMoved)
            throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        boolean isStale = isReused && !(cause instanceof SocketTimeoutException || cause instanceof ProtocolException);
        if (isStale || isMoved) {
            // The other idle connections are older.
            discardIdle(route);
            return new Failure(route.address.authority() + ": " + cause, cause, isSent, false);
        }
        return new Failure(move(route, cause.toString()), cause, isSent, true);
    }

    /** On another thread, because a look-up cannot be interrupted. While DNS fails, the last addresses count. */
    private InetAddress resolve(Route route) throws IOException, InterruptedException {
        String host = route.address.host();
        var lookup = new FutureTask<>(() -> knownHosts.put(host, InetAddress.getAllByName(host)));
        Threads.SESSIONS.execute(lookup);
        try {
            lookup.get(knownHosts.containsKey(host) ? LOOKUP_NANOS_MAX : RESPONSE_NANOS_MAX, TimeUnit.NANOSECONDS);
        } catch (ExecutionException | TimeoutException e) {
            if (!knownHosts.containsKey(host)) {
                throw new UnknownHostException(host + ": " + e);
            }
        }
        InetAddress[] ips = knownHosts.get(host);
        return ips[route.number / addresses.size() % ips.length];
    }

    private void giveBack(Route route, Connection connection, boolean isReusable) {
        route.waiting.remove(connection);
        if (isReusable) {
            route.idle.addFirst(connection);
        } else {
            discard(connection);
        }
        if (route != route()) {
            discardIdle(route);
        }
    }

    private void discardIdle(Route route) {
        for (Connection connection = route.idle.poll(); connection != null; connection = route.idle.poll()) {
            discard(connection);
        }
    }

    private void discard(Connection connection) {
        open.remove(connection);
        connection.close();
    }
}
