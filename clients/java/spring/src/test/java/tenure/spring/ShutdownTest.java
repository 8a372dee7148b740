package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.support.DefaultLifecycleProcessor;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import replica.Replica;
import tenure.Tenure;

/** Work that ignores its stop notice, and ends only after an interruption. */
final class ShutdownTest extends Fixture {
    @Test
    void executorsAreDestroyedBeforeTheApplicationsOwnClient() throws Exception {
        var context = new AnnotationConfigApplicationContext();
        context.registerBean("timers", ThreadPoolTaskScheduler.class);
        context.registerBean("workers", ThreadPoolTaskExecutor.class);
        context.registerBean(
                "plain",
                ExecutorService.class,
                () -> Executors.newCachedThreadPool(),
                bean -> bean.setDestroyMethodName("shutdownNow"));
        // In the wrong order, the test times out.
        Tenure.Builder own = server.client().closeTimeout(Tenure.FOREVER);
        context.registerBean("own", Tenure.class, own::build, bean -> bean.setLazyInit(true));
        context.register(TenureAutoConfiguration.class);
        context.refresh();
        context.getBean(DefaultLifecycleProcessor.class).setTimeoutPerShutdownPhase(0);
        Tenure client = context.getBean(Tenure.class);

        var began = new CountDownLatch(3);
        Map.of("timers", new TenureLockProvider(client), "workers", TenureLockProvider.withQuickRelease(client))
                .forEach((name, provider) -> context.getBean(name, Executor.class)
                        .execute(() -> {
                            var lock = provider.lock(
                                    new LockConfiguration(Instant.now(), name, Duration.ofHours(1), Duration.ZERO));
                            awaitInterruption(began);
                            lock.orElseThrow().unlock();
                        }));
        context.getBean("plain", Executor.class).execute(() -> {
            var lock = new TenureLockRegistry(client).obtain("plain");
            lock.lock();
            awaitInterruption(began);
            lock.unlock();
        });
        began.await();
        context.close();
        assertFalse(isHeld("timers") || isHeld("workers") || isHeld("plain"));
    }

    @Test
    void exitInterruptsAJobThatSpringDoesNot() throws Exception {
        try (Program replica = start("--thread-per-run=true", "--tenure.close-timeout=8s")) {
            terminateDuringRun(replica);
            replica.send("end");
            replica.awaitExit();
            assertFalse(isHeld("invoices"));
        }
    }

    @Test
    void jobThatOutlastsItsInterruptionKeepsItsLockButAllowsTheExit() throws Exception {
        try (Program replica =
                start("--spring.task.scheduling.shutdown.await-termination=true", "--tenure.close-timeout=3s")) {
            terminateDuringRun(replica);
            replica.awaitExit();
            assertTrue(isHeld("invoices"));
        }
    }

    private Program start(String... options) throws IOException {
        var variables = Map.of(
                "TENURE_URL",
                server.url(),
                "TENURE_API_KEY",
                server.apiKey(),
                "SPRING_MAIN_LAZYINITIALIZATION",
                "true");
        return Program.startJava(variables, Replica.class, options);
    }

    private static void terminateDuringRun(Program replica) throws Exception {
        replica.send("due");
        assertEquals(List.of("ready", "began"), List.of(replica.nextReport(), replica.nextReport()));
        replica.terminate();
        assertEquals("interrupted", replica.nextReport());
    }

    private static void awaitInterruption(CountDownLatch began) {
        began.countDown();
        try {
            new CountDownLatch(1).await();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }
}
