package example;

import java.time.Instant;
import java.time.ZoneId;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.FutureTask;
import tenure.JobOptions;
import tenure.Tenure;

/** Recipes of {@code docs/program/java.md}, and a worker without Spring that runs them. */
public final class Tasks {
    /** Completed by a line of input. */
    static final CompletableFuture<Void> RESUMED = new CompletableFuture<>();

    private Tasks() {}

    public static void main(String[] arguments) throws Exception {
        Tenure locks = Tenure.create();
        Runtime.getRuntime().addShutdownHook(new Thread(locks::close));
        new Thread(new FutureTask<>(() -> runImport(locks))).start();
        new Thread(() -> runJob(locks)).start();
        leadAndAwaitInput(locks);
    }

    static void leadAndAwaitInput(Tenure locks) throws Exception {
        new Thread(new FutureTask<>(() -> lead(locks))).start();
        System.in.read();
        RESUMED.complete(null);
    }

    static void pause() {
        System.out.println("> working");
        RESUMED.join();
    }

    static String runImport(Tenure locks) throws InterruptedException {
        List<Runnable> steps = List.of(Tasks::pause, () -> System.out.println("> second step"));
        locks.withLock("import", Tenure.FOREVER, grant -> {
            for (Runnable step : steps) {
                if (grant.isStopRequested()) {
                    throw new CancellationException("the import must stop");
                }
                step.run();
            }
        });
        return "imported";
    }

    private static void runJob(Tenure locks) {
        JobOptions nightly = JobOptions.schedule("15 2 * * MON-FRI", ZoneId.of("Europe/Berlin"));
        try {
            locks.once("close-day", nightly, run -> closeDay(run.scheduledAt().orElseThrow()));
        } catch (Exception e) {
            System.getLogger("jobs").log(System.Logger.Level.ERROR, "close-day has failed", e);
        }
    }

    private static void closeDay(Instant day) {
        pause();
        System.out.println("> day is closed");
    }

    private static Void lead(Tenure locks) throws InterruptedException {
        locks.lead("scheduler", "http://10.0.0.5:8000", grant -> {
            while (!grant.isStopRequested()) {
                runNextJob(grant.token());
            }
        });
        return null;
    }

    private static void runNextJob(long token) throws InterruptedException {
        System.out.println("> working");
        new CountDownLatch(1).await();
    }
}
