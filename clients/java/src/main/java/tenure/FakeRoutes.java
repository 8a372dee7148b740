package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLDecoder;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import tenure.FakeLocks.Entry;

/** Responds to the clients of a {@link FakeServer}. It ends no wait and no timed lock, because they do that themselves. */
final class FakeRoutes {
    /** So that a stop in a debugger loses no lock. */
    private static final long TTL_SECONDS = 86_400;

    private static final Map<String, ?> BROKEN = Map.of("reason", "broken", "by", "test", "why", "test");

    private final FakeLocks locks = new FakeLocks(this::announceGrant);
    private final Map<String, Entry> byLease = new HashMap<>();
    /** A cancellation can overtake its request. */
    private final Set<String> endedLeases = new HashSet<>();
    /** The lists for the next wait of each session. */
    private final Map<String, Map<String, List<Object>>> news = new HashMap<>();

    private final Set<String> sessions = new HashSet<>();
    private final Map<String, Instant> dueTimes = new HashMap<>();
    private long sessionCount;

    Channel connect(Settings settings) {
        Namespace namespace = settings.namespace();
        return (moves, request) -> {
            Map<String, ?> result = respond(request);
            return toFields(result.get("status") instanceof Integer status ? status : 200, result)
                    .in(namespace);
        };
    }

    synchronized void breakLock(String name) {
        for (Entry holder : requireHolders(name)) {
            holder.isBroken = true;
            announce(holder, "lost", merge(BROKEN, Map.of("name", name, "token", holder.token)));
            locks.remove(holder, List.of(name));
        }
    }

    synchronized void recall(String name, long withinNanos) {
        var recall = Map.of("name", name, "within", Json.seconds(withinNanos), "by", "test", "reason", "test");
        requireHolders(name).forEach(it -> announce(it, "recalled", merge(recall, Map.of("token", it.token))));
    }

    private List<Entry> requireHolders(String name) {
        List<Entry> holders = locks.holders(name);
        if (holders.isEmpty()) {
            throw new IllegalStateException("cannot break or recall the lock " + name + ", because nobody holds it");
        }
        return holders;
    }

    private synchronized Map<String, ?> respond(Request request) throws InterruptedException {
        String[] path = request.path().substring("/v1/".length()).split("/", -1);
        String name = path.length > 1 ? URLDecoder.decode(path[1], UTF_8) : "";
        Response body = toFields(0, Objects.requireNonNullElse(request.body(), Map.of()));
        String session = body.text("session");
        return switch (path.length > 2 ? path[0] + "/" + path[2] : path[0]) {
            case "sessions" -> openSession();
            case "sessions/keepalive" -> Map.of("valid_for", TTL_SECONDS);
            case "sessions/acquire" -> respondToEach(request, "grant", entry -> acquire(session, entry));
            case "sessions/release" -> respondToEach(request, "release", entry -> release(session, entry));
            case "sessions/wait" -> awaitNews(session, request.holdNanos());
            case "sessions/end" -> endSession(session);
            case "acquire" -> acquire(session, body);
            case "release" -> release(session, body);
            case "locks/release_with_delay" -> releaseWithDelay(body);
            case "renew" -> renew(body.text("lease"));
            case "locks" -> describeHolders(List.of(name));
            case "jobs/plan" -> Map.of("ttl", TTL_SECONDS, "hold", 0);
            case "jobs/start" -> start(session, toFields(0, merge(request.body(), Map.of("name", name, "wait", 0))));
            case "jobs/finish" -> Map.of("recorded", release(session, body).containsKey("released"));
            default -> problem(404, "not_found", Map.of());
        };
    }

    private Map<String, ?> openSession() {
        String id = "s-" + ++sessionCount;
        sessions.add(id);
        return Map.of("id", id, "session", id, "ttl", TTL_SECONDS, "valid_for", TTL_SECONDS, "cursor", 0);
    }

    private Map<String, ?> endSession(String session) {
        sessions.remove(session);
        List.copyOf(byLease.values()).stream()
                .filter(it -> it.session.equals(session))
                .forEach(it -> release(session, it.fields));
        return Map.of("released", true);
    }

    private Map<String, ?> awaitNews(String session, long holdNanos) throws InterruptedException {
        long endNanos = System.nanoTime() + holdNanos;
        while (!news.containsKey(session) && endNanos - System.nanoTime() > 0) {
            TimeUnit.NANOSECONDS.timedWait(this, endNanos - System.nanoTime());
        }
        return merge(Objects.requireNonNullElse(news.remove(session), Map.of()), Map.of("cursor", 0));
    }

    private Map<String, ?> acquire(String session, Response fields) {
        Entry entry = byLease.getOrDefault(Entry.lease(session, fields), new Entry(session, fields));
        if (endedLeases.contains(entry.lease) || (!session.isEmpty() && !sessions.contains(session))) {
            return problem(410, "request_finished", Map.of());
        }
        if (locks.hasOtherSize(entry)) {
            return problem(
                    409,
                    "capacity_mismatch",
                    Map.of("detail", "all holders of a lock must give the same number of permits"));
        }
        if (byLease.putIfAbsent(entry.lease, entry) == null) {
            locks.add(entry);
        }
        if (entry.token > 0) {
            return entry.toGrant();
        }
        if (fields.nanos("wait") > 0) {
            return problem(409, "waiting", describeHolders(entry.names));
        }
        release(session, fields);
        return problem(409, "held", merge(describeHolders(entry.names), Map.of("detail", "the lock is held")));
    }

    private Map<String, ?> release(String session, Response fields) {
        String lease = Entry.lease(session, fields);
        endedLeases.add(lease);
        Entry entry = byLease.remove(lease);
        if (entry == null) {
            return Map.of("released", false);
        }
        locks.remove(entry, entry.names);
        return entry.isBroken ? problem(410, "lost", BROKEN) : Map.of("released", true);
    }

    private Map<String, ?> releaseWithDelay(Response fields) {
        Entry entry = byLease.get(fields.text("lease"));
        if (entry != null && !entry.isBroken) {
            beginDelay(entry, fields.nanos("delay"));
        }
        return release("", fields);
    }

    private Map<String, ?> renew(String lease) {
        Entry entry = byLease.get(lease);
        return entry == null || entry.isBroken ? problem(410, "lost", BROKEN) : entry.toGrant();
    }

    private Map<String, ?> start(String session, Response fields) {
        Instant now = Instant.now();
        String name = fields.text("name");
        boolean isDue = fields.has("rerun") || !now.isBefore(dueTimes.getOrDefault(name, now));
        Map<String, ?> grant = isDue ? acquire(session, fields) : Map.of();
        if (!grant.containsKey("lease")) {
            return Map.of("started", false, "message", name + " is running, or not yet due");
        }
        if (!fields.has("rerun")) {
            dueTimes.put(name, now.plusNanos(fields.nanos("every") / 10 * 9));
        }
        var run = Map.of("started", true, "grant", grant);
        return fields.has("every") ? run : merge(run, Map.of("scheduled_at", now.truncatedTo(ChronoUnit.SECONDS)));
    }

    private void announceGrant(Entry entry) {
        announce(entry, "granted", entry.toGrant());
        beginDelay(entry, entry.fields.nanos("at_least"));
    }

    private void beginDelay(Entry entry, long delayNanos) {
        if (delayNanos > 0) {
            locks.beginDelay(entry.names);
            CompletableFuture.delayedExecutor(delayNanos, TimeUnit.NANOSECONDS).execute(() -> endDelay(entry));
        }
    }

    private synchronized void endDelay(Entry entry) {
        locks.endDelay(entry.names);
    }

    private void announce(Entry entry, String list, Map<String, ?> item) {
        news.computeIfAbsent(entry.session, it -> new HashMap<>())
                .computeIfAbsent(list, it -> new ArrayList<>())
                .add(item);
        notifyAll();
    }

    private Map<String, ?> describeHolders(List<String> names) {
        Stream<Entry> holders = names.stream().flatMap(name -> locks.holders(name).stream());
        return Map.of("holders", holders.map(Entry::toHolder).toList());
    }

    private static Map<String, ?> respondToEach(
            Request request, String kind, Function<Response, Map<String, ?>> route) {
        List<Object> results = new ArrayList<>();
        for (Object entry : (List<?>) request.body().get("requests")) {
            Map<String, ?> result = route.apply(toFields(0, entry));
            results.add(Map.of(result.containsKey("code") ? "error" : kind, result));
        }
        return Map.of("results", results);
    }

    private static Map<String, ?> problem(int status, String code, Map<String, ?> fields) {
        return merge(fields, Map.of("status", status, "code", code));
    }

    private static Map<String, ?> merge(Map<String, ?> first, Map<String, ?> second) {
        Map<String, Object> both = new HashMap<>(first);
        both.putAll(second);
        return both;
    }

    /** Gives nested maps and lists the form of a server's lines. */
    private static Response toFields(int status, Object body) {
        return Response.parse(status, toLines("", body).collect(Collectors.joining()));
    }

    private static Stream<String> toLines(String path, Object value) {
        String parent = path.isEmpty() ? "" : path + ".";
        if (value instanceof Map<?, ?> members) {
            return members.entrySet().stream().flatMap(it -> toLines(parent + it.getKey(), it.getValue()));
        }
        if (value instanceof List<?> items) {
            return IntStream.range(0, items.size()).boxed().flatMap(index -> toLines(parent + index, items.get(index)));
        }
        return Stream.of(path + "=" + value + "\n");
    }
}
