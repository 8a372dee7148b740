package tenure;

import java.lang.System.Logger.Level;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** The {@link TimedLock}s of a client whose release is not yet confirmed. */
final class TimedLocks {
    private final Client client;
    private final Set<TimedLock> all = new LinkedHashSet<>();
    private int acquisitions;
    private boolean hasWarned;

    TimedLocks(Client client) {
        this.client = client;
    }

    /** Makes {@code close} wait for a grant that may be on its way, so that it is released. Safe outside the monitor. */
    void beginAcquisition() {
        synchronized (client.scheduler()) {
            acquisitions++;
        }
    }

    /** Safe outside the monitor. */
    void endAcquisition() {
        synchronized (client.scheduler()) {
            acquisitions--;
            client.shutdown().advance();
        }
    }

    boolean isSettled() {
        return acquisitions == 0 && unsettledNames().isEmpty();
    }

    void add(TimedLock lock) {
        all.add(lock);
    }

    void remove(TimedLock lock) {
        all.remove(lock);
    }

    void requestStop() {
        all.forEach(TimedLock::requestStop);
    }

    /** The locks that would stay held for too long if the program exited now. */
    List<String> unsettledNames() {
        return all.stream()
                .filter(lock -> !lock.isSettled())
                .map(TimedLock::name)
                .toList();
    }

    Optional<CompletableFuture<Void>> pendingRelease(String name) {
        return all.stream()
                .filter(lock -> lock.name().equals(name))
                .flatMap(lock -> lock.pendingRelease().stream())
                .findAny();
    }

    /** Only once, because each run would repeat it. */
    void warnOfTtlLimit(String name, long ttlNanos) {
        if (!hasWarned) {
            hasWarned = true;
            String seconds = Json.seconds(ttlNanos).stripTrailingZeros().toPlainString();
            client.reporter()
                    .log(
                            Level.WARNING,
                            "The API key's max_ttl is shorter than the time requested for the lock " + name
                                    + ". Such locks are renewed, but others can get them within " + seconds
                                    + " s if this program is cut off. Raise max_ttl");
        }
    }
}
