import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import org.redisson.Redisson;
import org.redisson.api.RLock;

/** Leaves many locks to Redisson's watchdog, until the input ends. Arguments: locks, batch size, busy threads. */
final class Watchdog {
    private static final int CONCURRENT_ACQUIRES = 20;

    public static void main(String[] arguments) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        int locks = Integer.parseInt(arguments[0]);
        var client = Redisson.create(RedissonDriver.configure().setLockWatchdogBatchSize(Integer.parseInt(arguments[1])));
        for (int first = 0; first < locks; first += CONCURRENT_ACQUIRES) {
            IntStream.range(first, Math.min(first + CONCURRENT_ACQUIRES, locks))
                    .mapToObj(number -> client.getLock("long-" + number).lockAsync().toCompletableFuture())
                    .toList()
                    .forEach(CompletableFuture::join);
        }
        for (int number = 0; number < Integer.parseInt(arguments[2]); number++) {
            // The watchdog orders locks by the hash of their names. These spread over all batches.
            RLock lock = client.getLock(number + "-busy");
            new Thread(() -> cycle(lock)).start();
        }
        for (var lines = new Scanner(System.in); lines.hasNextLine(); lines.nextLine()) {
            System.out.println("working");
        }
        System.exit(0);
    }

    private static void cycle(RLock lock) {
        while (true) {
            lock.lock();
            lock.unlock();
        }
    }
}
