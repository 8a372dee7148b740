import java.time.Duration;
import java.util.Arrays;
import java.util.Locale;
import java.util.concurrent.locks.Lock;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import tenure.Tenure;

/** Measures the processor time of this process for one acquire and release, with Tenure and with Redisson. */
final class Bench {
    private static final int ROUNDS = 5;
    private static final int CYCLES = 10_000;
    /** Until the compiler has finished, its time would count. */
    private static final int WARM_UP_ROUNDS = 4;

    private interface Cycle {
        void run() throws InterruptedException;
    }

    private Bench() {}

    public static void main(String[] arguments) throws InterruptedException {
        var config = new Config();
        config.useSingleServer().setAddress(System.getenv("REDIS_URL"));
        RedissonClient redis = Redisson.create(config);
        try (Tenure locks = Tenure.create()) {
            Lock peer = redis.getLock("bench-java");
            compare(() -> locks.acquire("bench-java", Duration.ofSeconds(5)).close(), () -> {
                peer.lock();
                peer.unlock();
            });
        } finally {
            redis.shutdown();
        }
    }

    private static void compare(Cycle own, Cycle peer) throws InterruptedException {
        double[] ownMicros = new double[WARM_UP_ROUNDS + ROUNDS];
        double[] peerMicros = new double[WARM_UP_ROUNDS + ROUNDS];
        for (int round = 0; round < ownMicros.length; round++) {
            ownMicros[round] = measureMicros(own);
            peerMicros[round] = measureMicros(peer);
        }
        double ownMedian = median(ownMicros);
        double peerMedian = median(peerMicros);
        String version = Redisson.class.getPackage().getImplementationVersion();
        String line = "| Java | Redisson %s | %.0f µs | %.0f µs | %.2f |%n";
        System.out.printf(Locale.ROOT, line, version, ownMedian, peerMedian, ownMedian / peerMedian);
    }

    private static double measureMicros(Cycle cycle) throws InterruptedException {
        Duration before = processorTime();
        for (int count = 0; count < CYCLES; count++) {
            cycle.run();
        }
        return processorTime().minus(before).toNanos() / 1e3 / CYCLES;
    }

    private static Duration processorTime() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow();
    }

    private static double median(double[] rounds) {
        return Arrays.stream(rounds).skip(WARM_UP_ROUNDS).sorted().toArray()[ROUNDS / 2];
    }
}
