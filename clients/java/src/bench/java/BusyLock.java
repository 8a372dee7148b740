import java.util.Arrays;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.Lock;
import tenure.Grant;
import tenure.Tenure;

/** Measures how often two threads get one lock, alone and beside idle waiters of the same client. */
final class BusyLock {
    private static final int ROUNDS = 5;
    private static final int WARM_UP_ROUNDS = 3;
    private static final int TURNS = 250;
    private static final int IDLE_WAITERS = 1000;

    private BusyLock() {}

    public static void main(String[] arguments) throws InterruptedException {
        double[] alone = new double[WARM_UP_ROUNDS + ROUNDS];
        double[] beside = new double[alone.length];
        try (Tenure holder = Tenure.create()) {
            Grant blocker = holder.acquire("bench-java-idle");
            for (int round = 0; round < alone.length; round++) {
                alone[round] = grantsPerSecond(0);
                beside[round] = grantsPerSecond(IDLE_WAITERS);
            }
            blocker.close();
        }
        String line = "Java: a busy lock has %.0f grants/s alone, and %.0f beside %d idle waiters%n";
        System.out.printf(Locale.ROOT, line, median(alone), median(beside), IDLE_WAITERS);
    }

    private static double grantsPerSecond(int idleWaiters) {
        try (Tenure locks = Tenure.create()) {
            for (int count = 0; count < idleWaiters; count++) {
                locks.acquireAsync("bench-java-idle", Tenure.FOREVER);
            }
            // Returns when all earlier callers are in the queue.
            locks.tryAcquire("bench-java-idle");
            Lock busy = locks.asLock("bench-java-busy");
            long startNanos = System.nanoTime();
            var other = CompletableFuture.runAsync(() -> takeTurns(busy));
            takeTurns(busy);
            other.join();
            return 2 * TURNS * 1e9 / (System.nanoTime() - startNanos);
        }
    }

    private static void takeTurns(Lock lock) {
        for (int turn = 0; turn < TURNS; turn++) {
            lock.lock();
            lock.unlock();
        }
    }

    private static double median(double[] rounds) {
        return Arrays.stream(rounds).skip(WARM_UP_ROUNDS).sorted().toArray()[ROUNDS / 2];
    }
}
