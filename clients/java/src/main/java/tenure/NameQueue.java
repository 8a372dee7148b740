package tenure;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.NavigableSet;
import java.util.TreeSet;

/**
 * The acquires of one name that have to be sent. The name is in one request at a time, so they join the server's queue in
 * the order of their calls.
 */
final class NameQueue {
    private final Client client;
    private final String name;
    private final NavigableSet<Acquisition> pending = new TreeSet<>(Comparator.comparingLong(Acquisition::position));
    /** Null unless a request is in flight. */
    private AcquireBatch sentIn;
    /** The next request if other names must not share it, or null. */
    private AcquireBatch unshared;

    private boolean isPaused;

    NameQueue(Client client, String name) {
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
            if (unshared == null) {
                unshared = new AcquireBatch(client, List.of(this));
            }
            client.scheduler().after(nanos, () -> {
                isPaused = false;
                flush();
            });
            isPaused = true;
        }
    }

    void flush() {
        if (sentIn != null || isPaused) {
            return;
        }
        if (pending.isEmpty()) {
            client.waiters().removeQueue(name, this);
        } else if (client.session().isEmpty()) {
            client.openSession();
        } else if (unshared != null) {
            client.pool().submit(unshared);
        } else {
            client.waiters().outbox().add(this);
        }
    }

    /** Those of the next request. */
    int countLocks() {
        int locks = 0;
        for (Acquisition acquisition : nextCallers()) {
            locks += acquisition.claim().names().size();
        }
        return locks;
    }

    /** Moves the next callers to the list of a batch. No others are sent until {@link #finish}. */
    void moveTo(AcquireBatch batch, List<Acquisition> callers) {
        List<Acquisition> next = nextCallers();
        if (callers.addAll(next)) {
            sentIn = batch;
            unshared = null;
            next.forEach(pending::remove);
        }
    }

    void finish(AcquireBatch batch) {
        if (sentIn == batch) {
            sentIn = null;
        }
        flush();
    }

    private List<Acquisition> nextCallers() {
        List<Acquisition> callers = new ArrayList<>();
        if (sentIn != null || isPaused) {
            return callers;
        }
        int room = Outbox.LOCKS_MAX;
        for (Acquisition acquisition : pending) {
            room -= acquisition.claim().names().size();
            if (room < 0 && !callers.isEmpty()) {
                break;
            }
            callers.add(acquisition);
        }
        return callers;
    }
}
