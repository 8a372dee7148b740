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

    private record Key(String name, long token) {}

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

    Optional<Holding> find(String name, long token) {
        return Optional.ofNullable(byToken.get(new Key(name, token)));
    }

    boolean isLostOnArrival(Holding holding) {
        return keys(holding).map(earlyNotices::get).anyMatch(notice -> notice != null && notice.isLoss());
    }

    void add(Holding holding) {
        all.add(holding);
        keys(holding).forEach(key -> byToken.put(key, holding));
        keys(holding).map(earlyNotices::remove).filter(Objects::nonNull).forEach(holding::signal);
    }

    void remove(Holding holding) {
        keys(holding).forEach(key -> byToken.remove(key, holding));
        all.remove(holding);
        client.shutdown().advance();
    }

    /** For a new session: a server without durable storage begins its tokens again. */
    void forgetTokens() {
        earlyNotices.clear();
        byToken.clear();
    }

    /** Takes the losses and recalls from the response to a keep-alive or a wait. */
    void receiveNotices(Response response) {
        for (Response lost : response.list("lost", "token")) {
            deliver(lost, Stop.loss(lost));
        }
        for (Response recall : response.list("recalled", "token")) {
            deliver(
                    recall,
                    Stop.recall(Duration.ofNanos(recall.nanos("within")), recall.text("by"), recall.text("reason")));
        }
    }

    void stopAll(Stop notice) {
        all.stream().filter(Holding::isInUse).forEach(holding -> holding.signal(notice));
    }

    void inspect() {
        List.copyOf(all).forEach(Holding::inspect);
    }

    private void deliver(Response lock, Stop notice) {
        var key = new Key(lock.text("name"), lock.number("token"));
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
        return holding.tokens().entrySet().stream().map(lock -> new Key(lock.getKey(), lock.getValue()));
    }
}
