package tenure;

import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/** The acquires of a client that are in progress. It passes the events of the session on to them. */
final class Waiters {
    private final Client client;
    private final Set<Acquisition> all = new LinkedHashSet<>();
    /** Each request has an owner of its own. */
    private final Map<String, Acquisition> byOwner = new HashMap<>();

    private final Outbox<NameQueue> outbox;
    private final Map<String, NameQueue> queues = new LinkedHashMap<>();
    /** Grants that have arrived while the session was not valid. */
    private final Map<Acquisition, Response> unconfirmed = new LinkedHashMap<>();

    private long callCount;
    private long ticketCount;

    Waiters(Client client) {
        this.client = client;
        outbox =
                new Outbox<>(client, Pool.Priority.NEW_WORK, NameQueue::countLocks, it -> new AcquireBatch(client, it));
    }

    Acquisition start(Claim claim) {
        var acquisition = new Acquisition(client, claim, ++callCount);
        all.add(acquisition);
        acquisition.start();
        return acquisition;
    }

    /** A copy, in the order of calls. */
    List<Acquisition> list() {
        return List.copyOf(all);
    }

    Outbox<NameQueue> outbox() {
        return outbox;
    }

    boolean isEmpty() {
        return all.isEmpty();
    }

    boolean hasTicketIn(Session session) {
        return all.stream().anyMatch(it -> it.ticket() != null && it.ticket().session() == session);
    }

    void enqueue(Acquisition acquisition) {
        queue(acquisition).add(acquisition);
    }

    void pause(Acquisition acquisition, long nanos) {
        queue(acquisition).pause(nanos);
    }

    void remove(Acquisition acquisition) {
        all.remove(acquisition);
        NameQueue queue = queues.get(acquisition.claim().name());
        if (queue != null) {
            queue.remove(acquisition);
        }
    }

    void removeQueue(String name, NameQueue queue) {
        queues.remove(name, queue);
    }

    /** Registers a request before it is sent, because its news can overtake its response. */
    Ticket newTicket(Acquisition acquisition, Session session) {
        var ticket = new Ticket(session, acquisition.claim(), ++ticketCount, client.namespace(), client.note());
        byOwner.put(ticket.owner(), acquisition);
        return ticket;
    }

    void forget(Acquisition acquisition, Ticket ticket) {
        byOwner.remove(ticket.owner());
        unconfirmed.remove(acquisition);
    }

    void receiveNews(Response news) {
        for (Response granted : news.list("granted", "owner")) {
            Acquisition acquisition = byOwner.get(granted.text("owner"));
            if (acquisition != null && acquisition.claim().isGrantedBy(granted)) {
                acquisition.accept(granted);
            } else if (acquisition != null) {
                acquisition.repeat();
            }
        }
        for (Response changed : news.list("changed", "owner")) {
            Optional.ofNullable(byOwner.get(changed.text("owner"))).ifPresent(Acquisition::repeat);
        }
        if (news.text("resync").equals("true")) {
            repeatAll();
        }
    }

    void awaitConfirmation(Acquisition acquisition, Response granted) {
        unconfirmed.put(acquisition, granted);
    }

    boolean hasUnconfirmedGrant(Acquisition acquisition) {
        return unconfirmed.containsKey(acquisition);
    }

    void deliverUnconfirmed() {
        new LinkedHashMap<>(unconfirmed).forEach(Acquisition::accept);
    }

    void repeatAll() {
        list().forEach(Acquisition::repeat);
    }

    void rejectAll(Response response) {
        list().forEach(acquisition -> acquisition.reject(response));
    }

    /** Sends what has waited for a session. */
    void flush() {
        List.copyOf(queues.values()).forEach(NameQueue::flush);
    }

    /** Continues the requests of a session that has ended in a new one. */
    void restart(Session ended, Response response) {
        long pauseNanos = 0;
        for (Acquisition acquisition : all) {
            if (acquisition.ticket() != null && acquisition.ticket().session() == ended) {
                pauseNanos = Math.max(pauseNanos, acquisition.countEndedSession(response));
            }
        }
        if (pauseNanos > 0) {
            client.openSessionAfter(pauseNanos);
        }
        list().stream()
                .filter(it -> it.ticket() == null || it.ticket().session() == ended)
                .forEach(Acquisition::restart);
    }

    private NameQueue queue(Acquisition acquisition) {
        return queues.computeIfAbsent(acquisition.claim().name(), name -> new NameQueue(client, name));
    }
}
