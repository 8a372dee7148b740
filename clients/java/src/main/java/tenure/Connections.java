package tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ProxySelector;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.Arrays;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;

/** One {@link HttpClient}, which is shut down when its last user has left. Its creator is the first user. */
final class Connections {
    /** A response of any server. */
    record Reply(int statusCode, String body, Optional<String> location) {}

    private final HttpClient http;
    private final ProxySelector proxies;
    private final Map<InetAddress, PinnedHttps> pinned = new ConcurrentHashMap<>();
    private final Optional<Thread> selector;
    private final AtomicInteger users = new AtomicInteger(1);

    /** Call it on the thread that has built the client. */
    Connections(HttpClient http) {
        this.http = http;
        proxies = http.proxy().orElseGet(ProxySelector::getDefault);
        selector = findSelector(http);
    }

    /** That of the client's builder, or else the JVM's default at the time of the build, which can be null. */
    ProxySelector proxies() {
        return proxies;
    }

    /** Blocks, because {@code sendAsync} completes on the common pool, which the application can occupy. */
    Reply send(HttpRequest request) throws IOException, InterruptedException {
        HttpResponse<String> response = http.send(request, head -> new BoundedBody());
        return new Reply(
                response.statusCode(), response.body(), response.headers().firstValue("Location"));
    }

    PinnedHttps pinnedTo(InetAddress ip) {
        return pinned.computeIfAbsent(
                ip, key -> new PinnedHttps(ip, http.sslContext().getSocketFactory()));
    }

    /** Any error ends the client's thread, and its requests may then never complete. */
    boolean hasDied() {
        return selector.isPresent() && !selector.get().isAlive();
    }

    void enter() {
        users.incrementAndGet();
    }

    void leave() {
        if (users.decrementAndGet() > 0) {
            return;
        }
        pinned.values().forEach(PinnedHttps::close);
        try {
            HttpClient.class.getMethod("shutdownNow").invoke(http);
        } catch (ReflectiveOperationException e) {
            selector.ifPresent(Thread::interrupt);
        }
    }

    /**
     * Before Java 21, a client keeps its thread and connections until it is collected as garbage, so an outage would
     * leave hundreds. That thread closes the connections and ends if it is interrupted. If a JDK gives it another name,
     * the collector still ends it.
     */
    private static Optional<Thread> findSelector(HttpClient http) {
        String name = String.valueOf(http).replaceFirst(".*\\((\\d+)\\)", "HttpClient-$1-SelectorManager");
        var threads = new Thread[2 * Thread.activeCount() + 16];
        return Arrays.stream(threads, 0, Thread.enumerate(threads))
                .filter(thread -> thread.getName().equals(name))
                .findAny();
    }
}
