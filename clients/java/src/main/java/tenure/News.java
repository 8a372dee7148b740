package tenure;

import java.util.Map;

/** The one long poll of a session. It reports grants, ended waits, losses and recalls, and keeps waiters present. */
final class News {
    private final Client client;
    private final Session session;
    private final Backoff backoff = new Backoff();
    private String cursor;
    private long latestPoll;
    /** False while the session is idle, from the end of its last poll. */
    private boolean isPolling;

    News(Client client, Session session, String cursor) {
        this.client = client;
        this.session = session;
        this.cursor = cursor;
    }

    /** Must follow each new request of the session, and each grant that had none. */
    void start() {
        if (!isPolling) {
            poll(latestPoll);
        }
    }

    /** Sends the successor of a poll, unless it has one. The old one goes on: its server may only be slow. */
    private void poll(long previous) {
        if (previous != latestPoll || !session.isRenewed()) {
            return;
        }
        if (isIdle()) {
            isPolling = false;
            return;
        }
        long number = previous + 1;
        Runnable next = () -> poll(number);
        var body = session.body(Map.of("after", cursor, "hold", Json.seconds(Request.HOLD_NANOS)));
        var request =
                new Request(session.path("wait"), body, Request.HOLD_NANOS, it -> it.has("cursor") && it.has("resync"));
        Servers.Attempt attempt = client.servers().send(request, response -> receive(response, next));
        attempt.onMove(next);
        attempt.onLate(next);
        latestPoll = number;
        isPolling = true;
    }

    private boolean isIdle() {
        return !client.waiters().hasTicketIn(session)
                && client.holdings().stream().noneMatch(it -> it.session() == session);
    }

    private void receive(Response response, Runnable next) {
        if (response.code().equals("session_ended")) {
            session.end(response);
        }
        if (!session.isRenewed()) {
            return;
        }
        if (response.isSuccess()) {
            // Losses first, so that a grant that is already over is not delivered.
            client.holdings().receiveNotices(session, response);
            client.waiters().receiveNews(response);
            cursor = response.text("cursor");
            backoff.reset();
            next.run();
        } else {
            if (response.isUnsupported()) {
                client.waiters().rejectAll(response);
            } else if (response.isOverload() && client.waiters().hasTicketIn(session)) {
                // Only their own requests can bring the waiters their grants.
                client.waiters().repeatAll();
            }
            client.scheduler().after(backoff.nextNanos(), next);
        }
    }
}
