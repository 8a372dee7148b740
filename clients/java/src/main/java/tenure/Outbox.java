package tenure;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.NavigableSet;
import java.util.TreeSet;
import java.util.stream.IntStream;

/**
 * The acquires of one name that have to be sent. One request is in progress, and callers that arrive meanwhile go together
 * in the next. So they join the server's queue in the order of their calls.
 */
final class Outbox implements Pool.Sender {
    /** Counts locks, which keeps a body below the 1 MiB that proxies often allow. */
    private static final int LOCKS_MAX = 256;

    private record Entry(Acquisition acquisition, Ticket ticket) {}

    private record Batch(Session session, List<Entry> entries, boolean isSingle) {}

    private final Client client;
    private final String name;
    private final NavigableSet<Acquisition> pending = new TreeSet<>(Comparator.comparingLong(Acquisition::position));
    /** Null unless a request is in progress. */
    private Batch sent;

    private Request sentRequest;

    private boolean isPaused;

    Outbox(Client client, String name) {
        this.client = client;
        this.name = name;
    }

    void add(Acquisition acquisition) {
        pending.add(acquisition);
        flush();
    }

    void remove(Acquisition acquisition) {
        if (pending.remove(acquisition) && pending.isEmpty()) {
            flush();
        }
    }

    /** Later callers wait too, so that none passes a caller whose request has failed. */
    void pause(long nanos) {
        if (!isPaused) {
            client.scheduler().after(nanos, () -> {
                isPaused = false;
                flush();
            });
            isPaused = true;
        }
    }

    void flush() {
        if (sent != null || isPaused) {
            return;
        }
        if (pending.isEmpty()) {
            client.waiters().removeOutbox(name, this);
        } else if (client.session().isPresent()) {
            client.pool().submit(this);
        } else {
            client.openSession();
        }
    }

    @Override
    public Pool.Priority priority() {
        return Pool.Priority.NEW_WORK;
    }

    @Override
    public Request nextRequest() {
        takeBack();
        Session session = client.session().orElse(null);
        if (session == null || pending.isEmpty() || isPaused) {
            return null;
        }
        sent = new Batch(session, new ArrayList<>(), !session.news().isSupported());
        if (sent.isSingle()) {
            sentRequest = pending.first().beginSingleAttempt(session, 0);
            markFirstAsSent();
            return sentRequest;
        }
        List<Map<String, Object>> requests = new ArrayList<>();
        List<Claim> claims = new ArrayList<>();
        int locks = 0;
        while (!pending.isEmpty() && locks < LOCKS_MAX) {
            Acquisition first = pending.first();
            requests.add(first.beginAttempt(session));
            claims.add(first.claim());
            locks += first.claim().names().size();
            markFirstAsSent();
        }
        var body = session.body(Map.of("requests", requests));
        sentRequest = new Request(session.path("acquire"), body, 0, response -> hasAllResults(response, claims));
        return sentRequest;
    }

    @Override
    public void receive(Response response, Servers.Attempt attempt) {
        // After an error this runs again, and must not give the grants of one batch to the next.
        if (sent != null && attempt.request().equals(sentRequest)) {
            distribute(response, attempt);
            sent = null;
        }
        flush();
    }

    private void distribute(Response response, Servers.Attempt attempt) {
        if (!sent.isSingle() && response.isUnknownRoute()) {
            sent.session().news().fallBack();
            return;
        }
        for (int index = 0; index < sent.entries().size(); index++) {
            Response result = sent.isSingle() ? response : response.result(index);
            if (attempt.mustLeaveAfter(result)) {
                attempt.leaveServer(result.toFailure());
            }
            Entry entry = sent.entries().get(index);
            entry.acquisition().receive(entry.ticket(), result);
        }
    }

    private void markFirstAsSent() {
        sent.entries().add(new Entry(pending.first(), pending.first().ticket()));
        pending.remove(pending.first());
    }

    /** There is a batch only if an error has kept the pool from sending it. */
    private void takeBack() {
        sentRequest = null;
        if (sent != null) {
            sent.entries().stream()
                    .map(Entry::acquisition)
                    .filter(it -> it.ticket() != null)
                    .forEach(pending::add);
            sent = null;
        }
    }

    private static boolean hasAllResults(Response response, List<Claim> claims) {
        return IntStream.range(0, claims.size()).allMatch(index -> {
            Response result = response.result(index);
            return result.isProblem() || claims.get(index).isGrantedBy(result);
        });
    }
}
