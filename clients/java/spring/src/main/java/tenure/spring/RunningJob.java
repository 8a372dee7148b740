package tenure.spring;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import net.javacrumbs.shedlock.core.SimpleLock;
import tenure.Grant;

/** Lets a job find its grant, because ShedLock passes nothing to it. Another thread may extend or unlock the lock. */
final class RunningJob implements SimpleLock {
    /** With the thread, so that a run that has outlasted its lock does not get the token of the next. */
    private record Key(Thread thread, String name) {}

    private static final Map<Key, Grant> GRANTS = new ConcurrentHashMap<>();

    private final Key key;
    private final Grant grant;
    private final SimpleLock lock;

    private RunningJob(Key key, Grant grant, SimpleLock lock) {
        this.key = key;
        this.grant = grant;
        this.lock = lock;
    }

    static SimpleLock begin(Grant grant, SimpleLock lock) {
        var key = new Key(Thread.currentThread(), grant.name());
        GRANTS.put(key, grant);
        return new RunningJob(key, grant, lock);
    }

    static Optional<Grant> findGrant(String name) {
        return Optional.ofNullable(GRANTS.get(new Key(Thread.currentThread(), name)));
    }

    @Override
    public Optional<SimpleLock> extend(Duration atMostFor, Duration atLeastFor) {
        Optional<SimpleLock> extended = lock.extend(atMostFor, atLeastFor);
        if (extended.isEmpty()) {
            // ShedLock allows no unlock after this.
            GRANTS.remove(key, grant);
        }
        return extended.map(next -> new RunningJob(key, grant, next));
    }

    @Override
    public void unlock() {
        GRANTS.remove(key, grant);
        lock.unlock();
    }
}
