package tenure;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;

/** One request with the next callers of some names. */
final class AcquireBatch implements Pool.Sender {
    private final Client client;
    private final List<NameQueue> queues;
    private final List<Acquisition> callers = new ArrayList<>();
    /** That of each caller when it was sent. */
    private final List<Ticket> tickets = new ArrayList<>();

    AcquireBatch(Client client, List<NameQueue> queues) {
        this.client = client;
        this.queues = queues;
    }

    @Override
    public Pool.Priority priority() {
        return Pool.Priority.NEW_WORK;
    }

    @Override
    public Request nextRequest() {
        if (!callers.isEmpty()) {
            // An error has kept the pool from sending them. Not at once, because it is calling.
            client.scheduler().after(0, this::putBack);
            return null;
        }
        Session session = client.session().orElse(null);
        if (session != null) {
            queues.forEach(queue -> queue.moveTo(this, callers));
        }
        if (callers.isEmpty()) {
            return null;
        }
        Request request = beginAttempts(session);
        callers.forEach(caller -> tickets.add(caller.ticket()));
        return request;
    }

    @Override
    public void receive(Response response, Servers.Attempt attempt) {
        for (int index = 0; index < tickets.size(); index++) {
            Response result = response.result(index, "grant");
            attempt.leaveIfFailed(result);
            callers.get(index).receive(tickets.get(index), result);
        }
        // After an error this runs again, and the tickets may be in the next request by then.
        tickets.clear();
        queues.forEach(queue -> queue.finish(this));
    }

    private Request beginAttempts(Session session) {
        var entries = callers.stream().map(it -> it.beginAttempt(session)).toList();
        var body = session.body(Map.of("requests", entries));
        return new Request(session.path("acquire"), body, 0, this::hasAllResults, queues.size() > 1);
    }

    private void putBack() {
        callers.forEach(Acquisition::repeat);
        queues.forEach(queue -> queue.finish(this));
    }

    private boolean hasAllResults(Response response) {
        return IntStream.range(0, callers.size()).allMatch(index -> {
            Response result = response.result(index, "grant");
            return result.isProblem() || callers.get(index).claim().isGrantedBy(result);
        });
    }
}
