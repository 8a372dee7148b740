package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;

/**
 * A request of the HTTP API.
 *
 * @param body null for GET
 * @param holdNanos how long the server may hold back the response
 * @param isComplete tells Tenure's success from that of another server, and from a part of one
 * @param isIndependent whether it has acquires of several names, which must not delay each other
 */
record Request(
        String path, Map<String, ?> body, long holdNanos, Predicate<Response> isComplete, boolean isIndependent) {
    /** Short enough to leave a silent node behind a load balancer. */
    static final long HOLD_NANOS = TimeUnit.SECONDS.toNanos(5);

    Request(String path, Map<String, ?> body, long holdNanos, Predicate<Response> isComplete) {
        this(path, body, holdNanos, isComplete, false);
    }

    /** A request that is answered at once, with the given field. */
    static Request post(String path, Map<String, ?> body, String field) {
        return new Request(path, body, 0, response -> response.has(field));
    }

    static Request openSession(long ttlNanos, String note) {
        var body = Map.of("ttl", Json.seconds(ttlNanos), "note", note);
        return new Request("/v1/sessions", body, 0, it -> it.has("session") && it.nanos("valid_for") > 0);
    }

    static Request renew(Map<String, ?> body) {
        return post("/v1/renew", body, "valid_for");
    }

    static Request release(Map<String, ?> body) {
        return post("/v1/release", body, "released");
    }

    static Request releaseWithDelay(String name, String lease, long delayNanos) {
        var body = Map.of("lease", lease, "delay", Json.seconds(delayNanos));
        return post(pathOfLock(name) + "/release_with_delay", body, "released");
    }

    static Request view(String name) {
        return new Request(pathOfLock(name), null, 0, response -> response.has("queue_length"));
    }

    static String pathOfLock(String name) {
        return "/v1/locks/" + encode(name);
    }

    static String encode(String name) {
        return URLEncoder.encode(name, UTF_8).replace("+", "%20");
    }

    /** Omits the body, which has secrets. */
    @Override
    public String toString() {
        return path;
    }
}
