package tenure;

import java.time.Duration;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/** The grants of a client whose release is not yet confirmed, lost ones included. */
final class Holdings {
    private static final int EARLY_NOTICES_MAX = 16_384;

    /** With the session, because a server without durable storage begins its tokens again. */
    private record Key(Session session, String name, long token) {}

    private final Client client;
    private final Set<Holding> all = new LinkedHashSet<>();
    private final Map<Key, Holding> byToken = new HashMap<>();
    /** A loss or a recall can arrive before its grant. The oldest ones are dropped. */
    private final Map<Key, Stop> earlyNotices = new LinkedHashMap<>();

    Holdings(Client client) {
        this.client = client;
    }

    Stream<Holding> stream() {
        return all.stream();
    }

    boolean isEmpty() {
        return all.isEmpty();
    }

    Optional<Holding> find(Session session, String name, long token) {
        return Optional.ofNullable(byToken.get(new Key(session, name, token)));
    }

    boolean isLostOnArrival(Holding holding) {
        return keys(holding).map(earlyNotices::get).anyMatch(notice -> notice != null && notice.isLoss());
    }

    void add(Holding holding) {
        all.add(holding);
        holding.session().comparisons().open(holding.number(), holding);
        keys(holding).forEach(key -> byToken.put(key, holding));
        keys(holding).map(earlyNotices::remove).filter(Objects::nonNull).forEach(holding::signal);
    }

    void remove(Holding holding) {
        keys(holding).forEach(key -> byToken.remove(key, holding));
        holding.session().comparisons().close(holding.number());
        all.remove(holding);
        client.shutdown().advance();
    }

    void forgetNotices(Session session) {
        earlyNotices.keySet().removeIf(key -> key.session() == session);
    }

    /** Takes the losses and recalls from the response to a keep-alive or a wait. */
    void receiveNotices(Session session, Response response) {
        for (Response lost : response.list("lost", "token")) {
            deliver(session, lost, Stop.loss(lost));
        }
        for (Response recall : response.list("recalled", "token")) {
            deliver(
                    session,
                    recall,
                    Stop.recall(Duration.ofNanos(recall.nanos("within")), recall.text("by"), recall.text("reason")));
        }
    }

    void stopAll(Stop notice) {
        all.stream().filter(Holding::isInUse).forEach(holding -> holding.signal(notice));
    }

    void stopAllOf(Session session, Stop notice) {
        all.stream().filter(it -> it.isInUse() && it.session() == session).forEach(it -> it.signal(notice));
    }

    void inspect() {
        List.copyOf(all).forEach(Holding::inspect);
    }

    private void deliver(Session session, Response lock, Stop notice) {
        var key = new Key(session, lock.lockName("name"), lock.number("token"));
        Holding holding = byToken.get(key);
        if (holding == null) {
            earlyNotices.merge(key, notice, (earlier, later) -> earlier.isLoss() ? earlier : later);
            if (earlyNotices.size() > EARLY_NOTICES_MAX) {
                earlyNotices.remove(earlyNotices.keySet().iterator().next());
            }
        } else if (holding.isInUse()) {
            holding.signal(notice);
        }
    }

    private static Stream<Key> keys(Holding holding) {
        return holding.tokens().entrySet().stream()
                .map(lock -> new Key(holding.session(), lock.getKey(), lock.getValue()));
    }
}
