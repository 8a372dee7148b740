package tenure;

import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Objects;
import java.util.TreeMap;
import java.util.stream.Stream;

/**
 * Tells the server which requests of a session are open, so that it finds writes that its storage has lost. The server
 * cancels each request that is not open here.
 */
final class Comparisons {
    private final Client client;
    private final Session session;
    private final NavigableMap<Long, OpenRequest> open = new TreeMap<>();
    private long nextNumber;
    /** That of the last page. */
    private long from;

    private List<Response> differences = List.of();
    private boolean isInFlight;

    Comparisons(Client client, Session session) {
        this.client = client;
        this.session = session;
    }

    /** Must precede the first attempt. A later call replaces what stands for the request. */
    void open(long number, OpenRequest request) {
        open.put(number, request);
        nextNumber = Math.max(nextNumber, number + 1);
    }

    void close(long number) {
        open.remove(number);
    }

    /** Keeps a request open until the server has answered the call that ends it. */
    void closeAfter(long number, Call end) {
        open(number, OpenRequest.UNSETTLED);
        end.whenOver(() -> close(number));
    }

    /** Does nothing while the last one is in flight. */
    void send() {
        if (isInFlight) {
            return;
        }
        var differing = differences.stream().map(it -> it.number("number")).toList();
        Page page = Page.of(open, from > 0 ? from : nextNumber, differing);
        Map<String, Object> body = session.body(page.fields(client.namespace()));
        body.put("differences", differences.stream().map(Comparisons::toFields).toList());
        client.servers().sendOptional(toRequest(body), this::receive);
        from = page.from();
        isInFlight = true;
    }

    /** Lets the server warn its operator that it has lost the session. */
    void sendLast() {
        client.servers().sendOptional(toRequest(session.body(Map.of())), response -> {});
    }

    private static Map<String, ?> toFields(Response difference) {
        return Map.of("number", difference.number("number"), "state", difference.text("state"));
    }

    /** An empty list has no line, so the response may have none at all. */
    private Request toRequest(Map<String, ?> body) {
        return new Request(session.path("compare"), body, 0, response -> true);
    }

    private void receive(Response response) {
        isInFlight = false;
        if (response.isUnsupported()) {
            client.waiters().rejectAll(response);
        }
        if (!response.isSuccess() || !session.isRenewed()) {
            return;
        }
        differences = response.list("differences", "state");
        findAll(response, "released").forEach(OpenRequest::markReleased);
        findAll(response, "lost").forEach(OpenRequest::markLost);
        findAll(response, "repeat").forEach(OpenRequest::repeat);
    }

    private Stream<OpenRequest> findAll(Response response, String list) {
        return response.numbers(list).stream().map(open::get).filter(Objects::nonNull);
    }
}
