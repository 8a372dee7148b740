package tenure;

import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.CountDownLatch;

/** Like a fair semaphore, but a waiter keeps its position while it does something else. */
final class Slots {
    private final Set<CountDownLatch> queue = new LinkedHashSet<>();
    private final int size;
    private int used;

    Slots(int size) {
        this.size = size;
    }

    /** Opens the latch as soon as it has a slot. */
    synchronized Slots enter(CountDownLatch ticket) {
        if (used < size) {
            used++;
            ticket.countDown();
        } else {
            queue.add(ticket);
        }
        return this;
    }

    /** Gives up a slot or a position in the queue. Returns whether all slots are free. */
    synchronized boolean leave(CountDownLatch ticket) {
        if (!queue.remove(ticket)) {
            used--;
            if (!queue.isEmpty()) {
                CountDownLatch oldest = queue.iterator().next();
                queue.remove(oldest);
                enter(oldest);
            }
        }
        return used == 0;
    }
}
