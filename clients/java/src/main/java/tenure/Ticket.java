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
    private final String id;
    private final String owner;
    private final Map<String, Object> fields;
    private boolean isInFlight;
    private boolean mayHaveRun;
    private boolean isQueued;

    Ticket(Session session, Claim claim, long number, Namespace namespace, String defaultNote) {
        this.session = session;
        this.claim = claim;
        id = id(number);
        owner = claim.use().ownerPrefix + "java-" + number;
        fields = claim.fields(namespace, defaultNote);
        fields.put("request_id", id);
        fields.put("owner", owner);
    }

    /** An ID has at least 8 bytes. */
    static String id(long number) {
        return "seq-" + (1000 + number);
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
