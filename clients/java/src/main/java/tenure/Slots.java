package tenure;

import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;

/** Like a fair semaphore, but a waiter keeps its position while it does something else or waits for other slots. */
final class Slots {
    /** The claim of one thread to one slot. */
    static final class Ticket {
        private final Thread thread = Thread.currentThread();
        volatile boolean isServed;

        /** Returns whether this ticket has been served in time. */
        boolean await(long nanos) throws InterruptedException {
            return awaitEither(this, nanos);
        }

        boolean awaitEither(Ticket other, long nanos) throws InterruptedException {
            long endNanos = System.nanoTime() + nanos;
            while (!isServed && !other.isServed && endNanos - System.nanoTime() > 0) {
                LockSupport.parkNanos(this, endNanos - System.nanoTime());
                if (Thread.interrupted()) {
                    throw new InterruptedException();
                }
            }
            return isServed || other.isServed;
        }
    }

    private final Set<Ticket> queue = new LinkedHashSet<>();
    private final int size;
    private int used;

    Slots(int size) {
        this.size = size;
    }

    /** Serves the ticket as soon as a slot is free. */
    synchronized Slots enter(Ticket ticket) {
        if (used < size) {
            used++;
            ticket.isServed = true;
        } else {
            queue.add(ticket);
        }
        return this;
    }

    /** Gives up a slot or a position in the queue. Returns whether all slots are free. */
    synchronized boolean leave(Ticket ticket) {
        if (!queue.remove(ticket)) {
            used--;
            if (!queue.isEmpty()) {
                Ticket oldest = queue.iterator().next();
                queue.remove(oldest);
                enter(oldest);
                LockSupport.unpark(oldest.thread);
            }
        }
        return used == 0;
    }
}
