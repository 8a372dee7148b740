package tenure;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/** Limits the requests in progress, and so the connections. Keep-alives and waits do not use it. */
final class Pool {
    static final int REQUESTS_MAX = 16;
    /** Leaves the other connections to essential requests. */
    private static final int NEW_WORK_MAX = 12;
    /** Without it, thousands of requests that each pause for themselves would cause one move after the other. */
    private static final long FAILURE_PAUSE_NANOS = TimeUnit.MILLISECONDS.toNanos(50);

    enum Priority {
        /** Ends a grant, a request or a session. */
        ESSENTIAL,
        NEW_WORK
    }

    /** A source of requests, one at a time. */
    interface Sender {
        Priority priority();

        /** Called when the request can be sent. Returns null if none is needed any more. */
        Request nextRequest();

        void receive(Response response, Servers.Attempt attempt);
    }

    private final Scheduler scheduler;
    private final Servers servers;
    private final Set<Sender> essential = new LinkedHashSet<>();
    private final Set<Sender> newWork = new LinkedHashSet<>();
    private final Map<Sender, Servers.Attempt> active = new HashMap<>();
    private boolean isPaused;

    Pool(Scheduler scheduler, Servers servers) {
        this.scheduler = scheduler;
        this.servers = servers;
    }

    /** Does nothing for a sender that is in the queue, or has a request in progress. */
    void submit(Sender sender) {
        if (!active.containsKey(sender)) {
            (sender.priority() == Priority.ESSENTIAL ? essential : newWork).add(sender);
        }
        dispatch();
    }

    /** Sends what can be sent. The session calls it regularly, in case an error has interrupted it. */
    void dispatch() {
        while (!isPaused && active.size() < REQUESTS_MAX) {
            Set<Sender> queue = essential.isEmpty() && hasRoomForNewWork() ? newWork : essential;
            if (queue.isEmpty()) {
                return;
            }
            Sender sender = queue.iterator().next();
            Request request = sender.nextRequest();
            if (request != null) {
                start(sender, request);
            }
            queue.remove(sender);
        }
    }

    private boolean hasRoomForNewWork() {
        return active.keySet().stream()
                        .filter(it -> it.priority() == Priority.NEW_WORK)
                        .count()
                < NEW_WORK_MAX;
    }

    private void start(Sender sender, Request request) {
        var flight = new Flight(sender);
        flight.attempt = servers.send(request, flight);
        active.put(sender, flight.attempt);
    }

    private void resume() {
        isPaused = false;
        dispatch();
    }

    /** Frees the place of one request, and passes on its response. */
    private final class Flight implements Consumer<Response> {
        private final Sender sender;
        private Servers.Attempt attempt;

        Flight(Sender sender) {
            this.sender = sender;
        }

        @Override
        public void accept(Response response) {
            if (response.hasFailed() && !isPaused) {
                scheduler.after(FAILURE_PAUSE_NANOS, Pool.this::resume);
                isPaused = true;
            }
            active.remove(sender, attempt);
            sender.receive(response, attempt);
            dispatch();
        }
    }
}
