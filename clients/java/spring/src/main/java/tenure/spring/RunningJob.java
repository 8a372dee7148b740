package tenure.spring;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.SimpleLock;
import tenure.Grant;

/**
 * Lets a job find its grant, because ShedLock passes nothing to it, and lets the exit find the job. Another thread may
 * extend or unlock the lock.
 */
final class RunningJob implements SimpleLock {
    /** With the thread, so that a run that has outlasted its lock does not get the token of the next. */
    private record Key(Thread thread, String name) {}

    /** What stays the same when the lock is extended. */
    private record Run(Key key, Grant grant, CompletableFuture<Void> unlocked) {}

    private static final Map<Key, Run> RUNS = new ConcurrentHashMap<>();
    /** Each context has a handler for the exit, and only the first needs to wait. */
    private static final Set<Run> INTERRUPTED = ConcurrentHashMap.newKeySet();

    private final Run run;
    private final SimpleLock lock;

    private RunningJob(Run run, SimpleLock lock) {
        this.run = run;
        this.lock = lock;
    }

    @SuppressWarnings("FutureReturnValueIgnored") // The callback cannot fail.
    static SimpleLock begin(Grant grant, SimpleLock lock) {
        var run = new Run(new Key(Thread.currentThread(), grant.name()), grant, new CompletableFuture<>());
        RUNS.put(run.key(), run);
        grant.lost().thenAccept(loss -> {
            // A lock that was left to expire must not delay the exit.
            if (loss.reason().equals("at_most")) {
                run.unlocked().complete(null);
            }
        });
        return new RunningJob(run, lock);
    }

    static Optional<Grant> findGrant(String name) {
        return Optional.ofNullable(RUNS.get(new Key(Thread.currentThread(), name)))
                .map(Run::grant);
    }

    /** Waits for their unlocks, for the limit at most. */
    static void interruptAll(Duration limit) {
        List<Run> runs = RUNS.values().stream().filter(INTERRUPTED::add).toList();
        runs.forEach(run -> run.key().thread().interrupt());
        CompletableFuture.allOf(runs.stream().map(Run::unlocked).toArray(CompletableFuture<?>[]::new))
                .completeOnTimeout(null, limit.toMillis(), TimeUnit.MILLISECONDS)
                .join();
    }

    @Override
    public Optional<SimpleLock> extend(Duration atMostFor, Duration atLeastFor) {
        Optional<SimpleLock> extended = lock.extend(atMostFor, atLeastFor);
        if (extended.isEmpty()) {
            // ShedLock allows no unlock after this.
            end();
        }
        return extended.map(next -> new RunningJob(run, next));
    }

    @Override
    public void unlock() {
        lock.unlock();
        end();
    }

    private void end() {
        RUNS.remove(run.key(), run);
        run.unlocked().complete(null);
    }
}
