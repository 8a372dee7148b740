package tenure;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** One request ID of an {@link Acquisition}, and what is known about it at the server. */
final class Ticket {
    private static final long WAIT_NANOS_MAX = TimeUnit.HOURS.toNanos(24);

    private final Session session;
    private final Claim claim;
    private final long number;
    private final String id;
    private final String owner;
    private final Map<String, Object> fields;
    private boolean isInFlight;
    private boolean mayHaveRun;
    private boolean isQueued;

    Ticket(Session session, Claim claim, long count, Namespace namespace, String defaultNote) {
        this.session = session;
        this.claim = claim;
        number = number(count);
        id = id(number);
        owner = claim.use().ownerPrefix + "java-" + count;
        fields = claim.fields(namespace, defaultNote);
        fields.put("request_id", id);
        fields.put("owner", owner);
    }

    /** The number in the ID of the request with this count. An ID has at least 8 bytes. */
    static long number(long count) {
        return 1000 + count;
    }

    static String id(long number) {
        return "seq-" + number;
    }

    long number() {
        return number;
    }

    Session session() {
        return session;
    }

    String owner() {
        return owner;
    }

    /** Whether the server may have it in a queue, or may have granted it. */
    boolean mayBeActive() {
        return isInFlight || mayHaveRun;
    }

    /** Whether the last response has said so. */
    boolean isQueued() {
        return isQueued;
    }

    /** Whether it is queued, and has not been sent again. */
    boolean isWaiting() {
        return isQueued && !isInFlight;
    }

    /** Returns the fields of an attempt. They stay the same once a server may have seen them. */
    Map<String, Object> beginAttempt(long waitNanos) {
        if (!mayBeActive()) {
            fields.put("wait", Json.seconds(Math.min(waitNanos, WAIT_NANOS_MAX)));
        }
        isInFlight = true;
        return new LinkedHashMap<>(fields);
    }

    void finishAttempt(Response response) {
        isInFlight = false;
        isQueued = response.code().equals("waiting");
        mayHaveRun = switch (response.code()) {
            case "timed_out", "request_finished", "session_ended" -> false;
            default ->
                mayHaveRun
                        || isQueued
                        || response.isSuccess()
                        || response.toFailure().mayHaveRun();
        };
    }

    /** The body of a release that ends this request in any state. */
    Map<String, Object> cancellation(Namespace namespace) {
        List<String> names = claim.names().stream().map(namespace::qualify).toList();
        return session.body(
                names.size() == 1
                        ? Map.of("request_id", id, "name", names.get(0))
                        : Map.of("request_id", id, "names", names));
    }
}
