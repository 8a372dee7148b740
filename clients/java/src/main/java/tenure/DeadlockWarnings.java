package tenure;

import java.lang.System.Logger.Level;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;

/**
 * Logs the deadlocks that the server cannot find: those of threads that wait under a grant of {@link Tenure#acquire}.
 * They are no errors, because any other thread may close that grant.
 */
final class DeadlockWarnings {
    private static final long CHECK_INTERVAL_NANOS = TimeUnit.SECONDS.toNanos(2);
    /** A cycle through another client looks like any other wait, so only a long one is logged. */
    private static final long LONG_WAIT_NANOS = TimeUnit.SECONDS.toNanos(10);

    private static final String ADVICE = "Use withLock or inside(outer) to get a DeadlockException, "
            + "or independent() for a grant that another thread closes";

    /** A thread whose request is in a queue. */
    private static final class Wait {
        final Claim claim;
        final long startNanos = System.nanoTime();
        boolean wasSearched;
        boolean wasLogged;

        Wait(Claim claim) {
            this.claim = claim;
        }
    }

    /** The thread of {@code waiter} waits for a lock that the thread of {@code holder} has acquired. */
    private record Edge(Wait waiter, String name, Wait holder) {}

    private final Client client;
    private final Map<Thread, Wait> waits = new LinkedHashMap<>();
    /** Null while no thread waits. */
    private Scheduler.Timer timer;

    DeadlockWarnings(Client client) {
        this.client = client;
    }

    void watch(Acquisition acquisition) {
        Claim claim = acquisition.claim();
        if (claim.use() != Claim.Use.ASYNC) {
            waits.computeIfAbsent(claim.thread(), thread -> new Wait(claim));
            if (timer == null) {
                timer = client.scheduler().after(CHECK_INTERVAL_NANOS, this::check);
            }
        }
    }

    void forget(Acquisition acquisition) {
        Claim claim = acquisition.claim();
        if (claim.use() != Claim.Use.ASYNC && waits.remove(claim.thread()) != null && waits.isEmpty()) {
            client.scheduler().cancel(timer);
            timer = null;
        }
    }

    /** One pass over the grants for all threads, of which there can be thousands. */
    private void check() {
        timer = client.scheduler().after(CHECK_INTERVAL_NANOS, this::check);
        List<Holding> blocked =
                client.holdings().stream().filter(this::isOfWaitingThread).toList();
        Map<String, List<Claim>> holders = new HashMap<>();
        for (Holding holding : blocked) {
            for (String name : holding.claim().names()) {
                holders.computeIfAbsent(name, it -> new ArrayList<>()).add(holding.claim());
            }
        }
        for (Holding holding : blocked) {
            Wait wait = waits.get(holding.claim().thread());
            long waitedNanos = System.nanoTime() - wait.startNanos;
            // One search is enough, because the last wait of a cycle finds it.
            if (!wait.wasSearched && waitedNanos >= CHECK_INTERVAL_NANOS) {
                wait.wasSearched = true;
                warnOfCycle(findCycle(wait, holders));
            }
            if (!wait.wasLogged && waitedNanos >= LONG_WAIT_NANOS && isHiddenFromServer(holding, wait.claim)) {
                wait.wasLogged = true;
                warnOfLongWait(holding.claim(), wait.claim);
            }
        }
    }

    private boolean isOfWaitingThread(Holding holding) {
        Claim held = holding.claim();
        return held.use() != Claim.Use.ASYNC
                && !held.options().isIndependent()
                && waits.containsKey(held.thread())
                && holding.isInUse()
                && !holding.isLost();
    }

    /** Returns the shortest cycle with other threads, from its last edge to its first. Empty if there is none. */
    private List<Edge> findCycle(Wait start, Map<String, List<Claim>> holders) {
        Map<Wait, Edge> reachedBy = new HashMap<>();
        Deque<Wait> pending = new ArrayDeque<>(List.of(start));
        while (!pending.isEmpty() && !reachedBy.containsKey(start)) {
            for (Edge edge : edgesFrom(pending.remove(), holders)) {
                if (reachedBy.putIfAbsent(edge.holder(), edge) == null) {
                    pending.add(edge.holder());
                }
            }
        }
        List<Edge> cycle = new ArrayList<>();
        for (Edge edge = reachedBy.remove(start); edge != null; edge = reachedBy.remove(edge.waiter())) {
            cycle.add(edge);
        }
        return cycle;
    }

    /** Semaphores have none, because another holder may release its permits. */
    private List<Edge> edgesFrom(Wait wait, Map<String, List<Claim>> holders) {
        return wait.claim.names().stream()
                .flatMap(name -> holders.getOrDefault(name, List.of()).stream()
                        .filter(held -> !held.thread().equals(wait.claim.thread()))
                        .filter(held -> held.options().isExclusive()
                                || wait.claim.options().isExclusive())
                        .map(held -> new Edge(wait, name, waits.get(held.thread()))))
                .toList();
    }

    private static boolean isHiddenFromServer(Holding holding, Claim wanted) {
        for (GrantState outer = wanted.outer();
                outer instanceof Holding it;
                outer = it.claim().outer()) {
            if (it == holding) {
                return false;
            }
        }
        // A candidate waits for as long as another program leads.
        return holding.claim().use() == Claim.Use.PLAIN && wanted.use() != Claim.Use.TERM;
    }

    private void warnOfCycle(List<Edge> cycle) {
        if (cycle.isEmpty()) {
            return;
        }
        for (Edge edge : cycle) {
            edge.holder().wasSearched = true;
            edge.holder().wasLogged = true;
        }
        String steps = cycle.stream().map(DeadlockWarnings::describeHolder).collect(Collectors.joining("; "));
        warn("Deadlock, unless another thread closes a grant: " + steps);
    }

    private static String describeHolder(Edge edge) {
        Claim wanted = edge.holder().claim;
        return "the thread " + wanted.thread().getName() + " has " + edge.name() + " and waits for " + names(wanted);
    }

    private void warnOfLongWait(Claim held, Claim wanted) {
        warn("The thread " + wanted.thread().getName() + " has " + names(held) + " and still waits for " + names(wanted)
                + ". If this is a deadlock, the server cannot detect it");
    }

    private void warn(String finding) {
        client.reporter().log(Level.WARNING, finding + ". " + ADVICE);
    }

    private static String names(Claim claim) {
        return String.join(", ", claim.names());
    }
}
