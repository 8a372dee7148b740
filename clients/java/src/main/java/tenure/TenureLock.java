package tenure;

import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * An exclusive lock that belongs to a thread. It is reentrant, also through other objects of the same client and name.
 * Its methods throw the exceptions of {@link Tenure#acquire(String)} and {@link Grant#close}. Entering a lost lock
 * again throws {@link LockLostException}.
 */
public final class TenureLock implements Lock {
    record Key(Thread thread, String name) {}

    record Hold(Grant grant, long count) {}

    private final Client client;
    private final Map<Key, Hold> holds;
    private final String name;

    TenureLock(Client client, Map<Key, Hold> holds, String name) {
        this.client = client;
        this.holds = holds;
        this.name = Arguments.name(name);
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
            enter(acquisition(Arguments.FOREVER_NANOS).runUninterruptibly());
        }
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        tryLock(Arguments.FOREVER_NANOS, TimeUnit.NANOSECONDS);
    }

    @Override
    public boolean tryLock() {
        try {
            return reenter() || enter(acquisition(0).runUninterruptibly());
        } catch (LockHeldException e) {
            return false;
        }
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        long waitNanos = Math.min(Math.max(unit.toNanos(time), 0), Arguments.FOREVER_NANOS);
        try {
            return reenter() || enter(acquisition(waitNanos).run());
        } catch (LockHeldException e) {
            return false;
        }
    }

    @Override
    public void unlock() {
        Hold hold = hold();
        if (hold.count() > 1) {
            holds.put(key(), new Hold(hold.grant(), hold.count() - 1));
        } else {
            holds.remove(key()).grant().close();
        }
    }

    /** Always throws {@link UnsupportedOperationException}. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a distributed lock has no conditions");
    }

    private Acquisition acquisition(long waitNanos) {
        return new Acquisition(client, name, waitNanos, LockOptions.exclusive());
    }

    private boolean enter(Grant grant) {
        return holds.put(key(), new Hold(grant, 1)) == null;
    }

    private boolean reenter() {
        Hold hold = holds.get(key());
        if (hold != null) {
            hold.grant().check();
            holds.put(key(), new Hold(hold.grant(), hold.count() + 1));
        }
        return hold != null;
    }

    private Hold hold() {
        Hold hold = holds.get(key());
        if (hold == null) {
            throw new IllegalMonitorStateException("this thread has not locked " + name);
        }
        return hold;
    }

    private Key key() {
        return new Key(Thread.currentThread(), name);
    }
}
