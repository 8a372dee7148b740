package tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ProxySelector;
import java.net.URI;
import java.net.UnknownHostException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import javax.net.ssl.SSLContext;

/**
 * Makes single attempts with {@code java.net.http}, on the calling thread. Each move gets a new {@link HttpClient}: that
 * is the only way to new connections, and it also replaces a client whose thread has died of an error.
 */
final class Transport implements Channel {
    private static final String USER_AGENT = "tenure-java/0.8.0";
    /** Below the limit of an attempt, so that a request without a connection is known as not executed. */
    static final Duration CONNECT_TIME_MAX = Duration.ofSeconds(4);

    private final Workers threads = new Workers("tenure-http", 4);
    private final List<Address> addresses;
    private final List<Map.Entry<String, String>> headers;
    private final Namespace namespace;
    private final Credentials credentials;
    private final Hosts hosts = new Hosts();
    private final HttpClient.Builder builder;
    private final boolean choosesIps;
    private final boolean isKeyLocal;

    private volatile Connections current;
    /** The latest number of moves after which a server has responded. Each move begins with new connections. */
    private volatile long respondedMoves = -1;

    private long currentMoves;
    private SSLContext currentTls;
    private boolean isClosed;

    /** The context and the builder can be null. */
    Transport(Settings settings, SSLContext tls, HttpClient.Builder custom) {
        addresses = settings.addresses();
        namespace = settings.namespace();
        headers = settings.headers();
        credentials = new Credentials(settings, tls);
        isKeyLocal = settings.isKeyLocal();
        choosesIps = custom == null && settings.proxy().isEmpty();
        builder = custom != null
                ? custom
                : HttpClient.newBuilder()
                        .version(HttpClient.Version.HTTP_1_1)
                        .connectTimeout(CONNECT_TIME_MAX)
                        .proxy(hosts);
        settings.proxy().map(ProxySelector::of).ifPresent(builder::proxy);
        // Now, because the first HttpClient of a JVM can take longer than a caller's short wait.
        replaceConnections();
    }

    @Override
    public boolean hasDied() {
        return current.hasDied();
    }

    @Override
    public void keepThreads(int count) {
        threads.keep(count);
    }

    @Override
    public Response send(long moves, Request request) throws IOException, InterruptedException {
        Address address = Address.after(moves, addresses);
        try {
            Response response = sendWithCredentials(moves, request);
            respondedMoves = Math.max(moves, respondedMoves);
            return address.isTls() ? explainMissingKey(response) : response;
        } catch (IOException e) {
            // With TLS 1.3, a refusal comes after the client's handshake, and the close can overtake its alert.
            boolean isUnproven = address.isTls() && credentials.hasCertificate() && moves > respondedMoves;
            if (isUnproven && Failure.isClosedConnection(e)) {
                return Response.of(Failure.ofClientCertificate(address, e));
            }
            throw e;
        }
    }

    @Override
    public synchronized void close() {
        if (!isClosed) {
            isClosed = true;
            current.leave();
        }
    }

    /** The JDK does not send a certificate of a CA that the server has not named, so the server sees no credentials. */
    private static Response explainMissingKey(Response response) {
        String detail = response.text("detail");
        String advice = "; if you use a client certificate, the server has received none:"
                + " check that TENURE_CERT is set, and is from a CA that the server accepts";
        return detail.startsWith("no API key") ? response.withDetail(detail + advice) : response;
    }

    private Response sendWithCredentials(long moves, Request request) throws IOException, InterruptedException {
        String key = credentials.key();
        SSLContext tls = credentials.tls();
        Connections.Reply http = exchange(moves, request);
        Response response = Response.parse(http.statusCode(), http.body()).in(namespace);
        if (response.isKeyUnknown() || response.status() == 403) {
            credentials.reloadKey();
            credentials.reloadCertificates();
            boolean hasChanged = !key.equals(credentials.key()) || tls != credentials.tls();
            if (hasChanged && response.isProblem()) {
                http = exchange(moves, request);
                response = Response.parse(http.statusCode(), http.body()).in(namespace);
            }
        }
        if (response.isSuccess() ? request.isComplete().test(response) : response.isProblem()) {
            return ServerVersion.check(request, response);
        }
        return Response.of(Failure.foreign(Address.after(moves, addresses), http.statusCode(), http.location()));
    }

    private Connections.Reply exchange(long moves, Request request) throws IOException, InterruptedException {
        Connections connections = enter(moves);
        try {
            Address address = Address.after(moves, addresses);
            HttpRequest http = toHttp(address, request, connections);
            Optional<InetAddress> ip = choosesIps && address.isTls() ? hosts.otherIp(http.uri()) : Optional.empty();
            return ip.isEmpty()
                    ? connections.send(http)
                    : connections.pinnedTo(ip.get()).send(http, request);
        } finally {
            connections.leave();
        }
    }

    private HttpRequest toHttp(Address address, Request request, Connections connections) throws UnknownHostException {
        URI uri = hosts.uri(address, request.path());
        var http = HttpRequest.newBuilder(uri).header("Accept", "text/plain");
        headers.forEach(header -> http.header(header.getKey(), header.getValue()));
        if (headers.stream().noneMatch(header -> header.getKey().equalsIgnoreCase("User-Agent"))) {
            http.header("User-Agent", USER_AGENT);
        }
        // A proxy can be on another machine.
        if (!credentials.key().isEmpty() && (!isKeyLocal || isDirect(uri, connections))) {
            http.header("Authorization", "Bearer " + credentials.key());
        }
        if (request.isIndependent()) {
            http.header("Tenure-Independent", "true");
        }
        if (request.body() != null) {
            http.header("Content-Type", "application/json");
            http.POST(HttpRequest.BodyPublishers.ofString(Json.write(request.body())));
        }
        if (!address.isTls()) {
            // Proxies mishandle the upgrade to HTTP/2.
            http.version(HttpClient.Version.HTTP_1_1);
        }
        return http.build();
    }

    private boolean isDirect(URI uri, Connections connections) {
        if (choosesIps) {
            return hosts.staysDirect(uri);
        }
        ProxySelector proxies = connections.proxies();
        return proxies == null || proxies.select(uri).equals(Hosts.DIRECT);
    }

    private synchronized Connections enter(long moves) {
        if (isClosed) {
            return connect();
        }
        if (moves > currentMoves || hasDied() || currentTls != credentials.tls()) {
            try {
                hosts.setRound(moves / addresses.size());
                credentials.reloadCertificates();
                replaceConnections();
                currentMoves = Math.max(moves, currentMoves);
            } catch (VirtualMachineError | RuntimeException ignored) {
                // Without a new thread or file descriptor, the old connections are the only ones that can work.
            }
        }
        current.enter();
        return current;
    }

    private void replaceConnections() {
        Connections old = current;
        SSLContext tls = credentials.tls();
        current = connect();
        currentTls = tls;
        if (old != null) {
            old.leave();
        }
    }

    private Connections connect() {
        // Several clients can have the same builder.
        synchronized (builder) {
            if (credentials.tls() != null) {
                builder.sslContext(credentials.tls());
            }
            return new Connections(builder.executor(threads)
                    .followRedirects(HttpClient.Redirect.NEVER)
                    .build());
        }
    }
}
