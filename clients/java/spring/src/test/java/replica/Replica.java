package replica;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Instant;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.context.LifecycleAutoConfiguration;
import org.springframework.boot.autoconfigure.task.TaskSchedulingAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.concurrent.SimpleAsyncTaskScheduler;
import org.springframework.stereotype.Component;
import tenure.spring.TenureAutoConfiguration;

/**
 * An application with one job. The test is its clock, so that a slow machine changes no result: the line {@code due} starts
 * a run, and {@code end} ends it.
 */
// Only these, for a quicker start.
@ImportAutoConfiguration({
    LifecycleAutoConfiguration.class,
    TaskSchedulingAutoConfiguration.class,
    TenureAutoConfiguration.class
})
@SpringBootConfiguration(proxyBeanMethods = false)
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "PT1H")
public class Replica {
    public static final int AT_LEAST_MILLIS = 1500;
    private static final Semaphore END = new Semaphore(0);

    @Component
    static class Job {
        @SchedulerLock(name = "invoices", lockAtLeastFor = AT_LEAST_MILLIS + "ms")
        public Optional<String> run() {
            System.out.println("> began");
            try {
                END.acquire();
            } catch (InterruptedException e) {
                System.out.println("> interrupted");
                END.acquireUninterruptibly();
                Thread.currentThread().interrupt();
            }
            return Optional.of("ended");
        }
    }

    /** The scheduler that Spring Boot has with virtual threads, which Java 17 lacks. */
    @Bean
    @ConditionalOnProperty("thread-per-run")
    static SimpleAsyncTaskScheduler timers() {
        return new SimpleAsyncTaskScheduler();
    }

    public static void main(String[] arguments) {
        var context = SpringApplication.run(Replica.class, arguments);
        TaskScheduler scheduler = context.getBean(TaskScheduler.class);
        Job job = context.getBean(Job.class);
        System.out.println("> ready");
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(line -> {
            if (line.equals("due")) {
                scheduler.schedule(() -> System.out.println("> " + job.run().orElse("skipped")), Instant.now());
            } else {
                END.release();
            }
        });
    }
}
