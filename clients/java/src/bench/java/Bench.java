import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.Lock;
import java.util.function.Function;
import java.util.regex.Pattern;
import org.redisson.Redisson;
import org.redisson.config.Config;
import tenure.Tenure;

/** Runs the turns of the benchmark with Tenure or Redisson. Each worker is a thread. */
final class Bench {
    /** One for each worker of the largest load. They are opened on demand. */
    private static final int REDIS_CONNECTIONS_MAX = 512;

    private record Turn(int clients, int workers, int locks, long workMillis, double seconds, String prefix) {
        static Turn parse(String line) {
            return new Turn(
                    Integer.parseInt(field(line, "clients")),
                    Integer.parseInt(field(line, "workers")),
                    Integer.parseInt(field(line, "locks")),
                    Long.parseLong(field(line, "work_ms")),
                    Double.parseDouble(field(line, "seconds")),
                    field(line, "prefix"));
        }

        String name(int worker, int cycle) {
            return locks == 0
                    ? prefix + worker + "-" + cycle
                    : prefix + ThreadLocalRandom.current().nextInt(locks);
        }

        private static String field(String line, String name) {
            Pattern member = Pattern.compile('"' + name + "\": *\"?([^\",}]*)");
            return member.matcher(line).results().findFirst().orElseThrow().group(1);
        }
    }

    private record Cycle(long waitNanos, boolean isInTime) {}

    private final List<Function<String, Lock>> clients = new ArrayList<>();
    private final ExecutorService threads = Executors.newCachedThreadPool();

    private Bench() {}

    /** Exits explicitly, because other threads would keep the JVM running. */
    public static void main(String[] arguments) {
        var bench = new Bench();
        try (var input = new BufferedReader(new InputStreamReader(System.in, UTF_8))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                System.out.println(bench.run(Turn.parse(line)));
            }
            System.exit(0);
        } catch (Exception e) {
            e.printStackTrace();
            System.exit(1);
        }
    }

    private String run(Turn turn) throws Exception {
        while (clients.size() < turn.clients()) {
            clients.add(connect(System.getenv("BENCH_LIBRARY"), System.getenv("BENCH_URL")));
        }
        Duration before = processorTime();
        long endNanos = System.nanoTime() + (long) (turn.seconds() * 1e9);
        List<Callable<List<Cycle>>> workers = new ArrayList<>();
        while (workers.size() < turn.workers()) {
            int worker = workers.size();
            workers.add(() -> work(turn, worker, endNanos));
        }
        List<Cycle> cycles = new ArrayList<>();
        for (Future<List<Cycle>> result : threads.invokeAll(workers)) {
            cycles.addAll(result.get());
        }
        return describe(turn, cycles, processorTime().minus(before));
    }

    private List<Cycle> work(Turn turn, int worker, long endNanos) throws InterruptedException {
        List<Cycle> cycles = new ArrayList<>();
        while (endNanos - System.nanoTime() > 0) {
            Lock lock = clients.get(worker % turn.clients()).apply(turn.name(worker, cycles.size()));
            long startNanos = System.nanoTime();
            lock.lock();
            long waitNanos = System.nanoTime() - startNanos;
            if (turn.workMillis() > 0) {
                // Real time: it stands for the work.
                Thread.sleep(turn.workMillis());
            }
            lock.unlock();
            cycles.add(new Cycle(waitNanos, endNanos - System.nanoTime() > 0));
        }
        return cycles;
    }

    private static Function<String, Lock> connect(String library, String url) {
        if (library.equals("tenure")) {
            return Tenure.builder().url(url).build()::asLock;
        }
        var config = new Config();
        config.useSingleServer().setAddress(url).setConnectionPoolSize(REDIS_CONNECTIONS_MAX);
        return Redisson.create(config)::getLock;
    }

    private static String describe(Turn turn, List<Cycle> cycles, Duration processorTime) {
        long[] waitNanos = cycles.stream().mapToLong(Cycle::waitNanos).sorted().toArray();
        return String.format(
                Locale.ROOT,
                "{\"cycles_per_second\":%.1f,\"wait_p99_ms\":%.3f,\"cpu_us\":%.1f}",
                cycles.stream().filter(Cycle::isInTime).count() / turn.seconds(),
                waitNanos[(int) (waitNanos.length * 0.99)] / 1e6,
                processorTime.toNanos() / 1e3 / cycles.size());
    }

    private static Duration processorTime() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow();
    }
}
