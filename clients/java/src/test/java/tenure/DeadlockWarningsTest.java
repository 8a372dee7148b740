package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.util.concurrent.CyclicBarrier;
import org.junit.jupiter.api.Test;

/** Threads that nest {@link Tenure#acquire}, of which the server knows nothing. */
final class DeadlockWarningsTest extends Fixture {
    private static final LockOptions EXCLUSIVE = LockOptions.exclusive();

    @Test
    void cycleOfThreadsIsLoggedAndItsWaitsGoOn() throws Exception {
        var barrier = new CyclicBarrier(3);
        Job<Long> first = nest(locks, "a", EXCLUSIVE, "b", barrier);
        Job<Long> second = nest(locks, "b", LockOptions.shared(), "c", barrier);
        Job<Long> third = nest(locks, "c", EXCLUSIVE, "a", barrier);
        awaitLog("WARNING Deadlock");
        awaitLog(first.thread.getName() + " has a and waits for b");
        awaitLog(second.thread.getName() + " has b and waits for c");
        awaitLog(third.thread.getName() + " has c and waits for a");
        first.thread.interrupt();
        second.get();
        third.get();
        assertEquals(1, count("WARNING Deadlock"));
    }

    @Test
    void longWaitForAnotherClientIsLogged() throws Exception {
        var barrier = new CyclicBarrier(2);
        nest(locks, "a", EXCLUSIVE, "b", barrier);
        nest(rival, "b", EXCLUSIVE, "a", barrier);
        awaitLog("has a and still waits for b");
        awaitLog("has b and still waits for a");
    }

    @Test
    void declaredGrantsAndWaitsWithoutACycleAreNoDeadlock() throws Exception {
        rival.acquire("busy");
        var alone = new CyclicBarrier(1);
        nest(locks, "passed", EXCLUSIVE.independent(), "busy", alone);
        new Job<>(() -> locks.acquire("busy", EXCLUSIVE.inside(locks.acquire("outer"))));
        server.awaitQueue("busy", 2);
        nest(locks, "last", EXCLUSIVE, "outer", alone);
        awaitLog("has last and still waits for outer");
        assertFalse(log.text.toString().contains("waits for busy"), log.text.toString());
        assertEquals(0, count("WARNING Deadlock"));
    }

    private long count(String text) {
        return log.text.toString().lines().filter(line -> line.contains(text)).count();
    }

    private static Job<Long> nest(
            Tenure client, String held, LockOptions options, String wanted, CyclicBarrier barrier) {
        return new Job<>(() -> {
            try (Grant outer = client.acquire(held, options)) {
                barrier.await();
                try (Grant inner = client.acquire(wanted)) {
                    return outer.token() + inner.token();
                }
            }
        });
    }
}
