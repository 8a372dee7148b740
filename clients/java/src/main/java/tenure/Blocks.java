package tenure;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.stream.Stream;

/** The grants whose work is known to run on the calling thread. Used outside the monitor. */
final class Blocks {
    @SuppressWarnings("ThreadLocalUsage") // Each client has its own, and an empty one is removed.
    private final ThreadLocal<Deque<GrantState>> ofThread = new ThreadLocal<>();

    /** Runs work on this thread, and then releases the grant. */
    <T, E extends Exception> T run(Grant grant, Tenure.Computation<T, E> work) throws E {
        try (grant) {
            enter(grant);
            grant.check();
            return work.call(grant);
        } finally {
            leave(grant);
        }
    }

    void enter(Grant grant) {
        if (ofThread.get() == null) {
            ofThread.set(new ArrayDeque<>());
        }
        ofThread.get().push(grant.state());
    }

    void leave(Grant grant) {
        Deque<GrantState> grants = ofThread.get();
        if (grants != null && grants.remove(grant.state()) && grants.isEmpty()) {
            ofThread.remove();
        }
    }

    /** Null outside of all blocks. */
    GrantState innermost() {
        return open().findFirst().orElse(null);
    }

    void requireNotHeld(String name) {
        if (open().anyMatch(grant -> grant.tokens().containsKey(name))) {
            throw new RejectedException(
                    "already_held",
                    "this thread holds " + name
                            + " already, and would wait for itself; for a reentrant lock, use asLock");
        }
    }

    private Stream<GrantState> open() {
        Deque<GrantState> grants = ofThread.get();
        return grants == null ? Stream.empty() : grants.stream().filter(grant -> !grant.isClosed());
    }
}
