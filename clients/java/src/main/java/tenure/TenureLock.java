package tenure;

import static java.util.Objects.requireNonNull;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReadWriteLock;

/**
 * A lock that belongs to a thread. It is reentrant, also through other objects of the same client and name.
 * Its methods throw the exceptions of {@link Tenure#acquire(String)} and {@link Grant#close()}. Entering a lost lock
 * again throws {@link LockLostException}. Like {@code ReentrantLock}, it does not exclude coroutines on one thread.
 */
public final class TenureLock implements Lock {
    record Key(Thread thread, String name) {}

    record Hold(Grant grant, LockOptions options, long count) {
        Hold plus(int entries) {
            return new Hold(grant, options, count + entries);
        }
    }

    record Pair(Lock readLock, Lock writeLock) implements ReadWriteLock {}

    private final Client client;
    private final Map<Key, Hold> holds;
    private final String name;
    private final LockOptions options;

    TenureLock(Client client, Map<Key, Hold> holds, String name, LockOptions options) {
        this.client = client;
        this.holds = holds;
        this.name = Arguments.name(name);
        this.options = requireNonNull(options, "options");
    }

    /**
     * Returns the grant of the calling thread, for its token and the notice of a loss. Release it by {@link #unlock}.
     *
     * @throws IllegalMonitorStateException if the thread has not locked this lock
     */
    public Grant grant() {
        return hold().grant();
    }

    @Override
    public void lock() {
        if (!reenter()) {
            enter(acquisition(Arguments.FOREVER_NANOS).awaitUninterruptibly());
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        lockWithin(Arguments.FOREVER_NANOS);
    }

    @Override
    public boolean tryLock() {
        if (reenter()) {
            return true;
        }
        Optional<Grant> grant = acquisition(0).awaitUnlessHeld();
        grant.ifPresent(this::enter);
        return grant.isPresent();
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        try {
            lockWithin(Math.min(Math.max(unit.toNanos(time), 0), Arguments.FOREVER_NANOS));
            return true;
        } catch (LockHeldException e) {
            return false;
        }
    }

    @Override
    public void unlock() {
        Hold hold = hold();
        if (hold.count() > 1) {
            holds.put(key(), hold.plus(-1));
            return;
        }
        try (Grant grant = hold.grant()) {
            holds.remove(key());
            client.blocks().leave(grant);
        }
    }

    /** Always throws {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("TenureLock does not support newCondition");
    }

    private void lockWithin(long waitNanos) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        if (!reenter()) {
            enter(acquisition(waitNanos).await());
        }
    }

    private Acquisition acquisition(long waitNanos) {
        return client.acquire(List.of(name), waitNanos, options, Claim.Use.BLOCK);
    }

    private void enter(Grant grant) {
        try {
            grant.check();
        } catch (LockLostException e) {
            grant.discard();
            throw e;
        }
        holds.put(key(), new Hold(grant, options, 1));
        client.blocks().enter(grant);
    }

    private boolean reenter() {
        Hold hold = holds.get(key());
        if (hold == null) {
            return false;
        }
        if (!hold.options().covers(options)) {
            throw new RejectedException(
                    "already_held",
                    "this thread holds " + name + " in another mode, such as for reading; unlock it first");
        }
        hold.grant().check();
        holds.put(key(), hold.plus(1));
        return true;
    }

    private Hold hold() {
        Hold hold = holds.get(key());
        if (hold == null || !hold.options().covers(options)) {
            throw new IllegalMonitorStateException("this thread has not locked " + name + "; call lock() first");
        }
        return hold;
    }

    private Key key() {
        return new Key(Thread.currentThread(), name);
    }
}
