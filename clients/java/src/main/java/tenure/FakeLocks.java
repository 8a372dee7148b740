package tenure;

import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;

/** The holders and queues of a {@link FakeServer}. Used inside the monitor of its routes. */
final class FakeLocks {
    /** A request that waits, or holds its locks. */
    static final class Entry {
        final String session;
        final String lease;
        final Response fields;
        final List<String> names;
        /** A client asks for all locks of a request in the same way. */
        private final Response mode;
        /** 0 while it waits. */
        long token;

        boolean isBroken;

        Entry(String session, Response fields) {
            this.session = session;
            this.fields = fields;
            lease = lease(session, fields);
            List<Response> locks = fields.has("name") ? List.of(fields) : fields.list("locks", "name");
            names = locks.stream().map(lock -> lock.text("name")).toList();
            mode = locks.get(0);
        }

        static String lease(String session, Response fields) {
            return fields.has("lease") ? fields.text("lease") : session + "/" + fields.text("request_id");
        }

        Map<String, ?> toGrant() {
            var locks = names.stream()
                    .map(name -> Map.of("name", name, "token", token))
                    .toList();
            return Map.of("lease", lease, "locks", locks, "owner", fields.text("owner"), "ttl", fields.text("ttl"));
        }

        Map<String, ?> toHolder() {
            return Map.of("token", token, "note", fields.text("note"), "session", session);
        }

        private boolean fitsBeside(List<Entry> holders) {
            if (mode.has("permits")) {
                long used = holders.stream()
                        .mapToLong(it -> it.mode.number("weight"))
                        .sum();
                return used + mode.number("weight") <= mode.number("permits");
            }
            return holders.stream().allMatch(it -> it.mode.has("mode") && mode.has("mode"));
        }
    }

    /** In the order of arrival, so holders come first. */
    private final Map<String, Set<Entry>> queues = new HashMap<>();

    private final Set<String> delayed = new HashSet<>();
    private final Consumer<Entry> onGrant;
    private long lastToken;

    FakeLocks(Consumer<Entry> onGrant) {
        this.onGrant = onGrant;
    }

    List<Entry> holders(String name) {
        return queue(name).stream().takeWhile(it -> it.token > 0).toList();
    }

    /** Whether one of its locks is in use with another number of permits. */
    boolean hasOtherSize(Entry entry) {
        return entry.names.stream()
                .flatMap(name -> queue(name).stream().limit(1))
                .anyMatch(it -> it.mode.number("permits") != entry.mode.number("permits"));
    }

    void add(Entry entry) {
        entry.names.forEach(name -> queue(name).add(entry));
        advance(entry.names);
    }

    void remove(Entry entry, List<String> names) {
        names.forEach(name -> queue(name).remove(entry));
        advance(names);
    }

    void beginDelay(List<String> names) {
        delayed.addAll(names);
    }

    void endDelay(List<String> names) {
        names.forEach(delayed::remove);
        advance(names);
    }

    private void advance(List<String> names) {
        var changed = new ArrayDeque<>(names);
        while (!changed.isEmpty()) {
            firstWaiter(changed.remove()).filter(this::isGrantable).ifPresent(entry -> {
                entry.token = ++lastToken;
                onGrant.accept(entry);
                changed.addAll(entry.names);
            });
        }
    }

    private boolean isGrantable(Entry entry) {
        return entry.names.stream()
                .allMatch(name -> !delayed.contains(name)
                        && firstWaiter(name).orElseThrow() == entry
                        && entry.fitsBeside(holders(name)));
    }

    private Optional<Entry> firstWaiter(String name) {
        return queue(name).stream().filter(it -> it.token == 0).findFirst();
    }

    private Set<Entry> queue(String name) {
        return queues.computeIfAbsent(name, it -> new LinkedHashSet<>());
    }
}
