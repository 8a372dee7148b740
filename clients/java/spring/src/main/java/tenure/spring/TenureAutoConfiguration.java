package tenure.spring;

import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.Executor;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.ApplicationListener;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.env.Environment;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.config.ScheduledTaskHolder;
import tenure.LockListener;
import tenure.Tenure;

/**
 * Provides a {@link Tenure}, and adapters for the libraries on the class path. Work is told to stop when the context
 * begins to close. The client is closed with the beans, so requests of a graceful shutdown can still take locks.
 */
@AutoConfiguration
@EnableConfigurationProperties(TenureProperties.class)
public class TenureAutoConfiguration {
    @Bean
    @ConditionalOnMissingBean
    Tenure tenure(TenureProperties properties, ObjectProvider<LockListener> listener) {
        Tenure.Builder builder = properties.toBuilder();
        listener.ifAvailable(builder::listener);
        return builder.build();
    }

    /** No {@code Lifecycle}, which is also stopped when a context only pauses. */
    @Bean
    ApplicationListener<ContextClosedEvent> tenureStopRequest(ConfigurableApplicationContext context) {
        return event -> {
            // The events of child contexts arrive here too.
            if (event.getApplicationContext().equals(context)) {
                context.getBeansOfType(Tenure.class).forEach((name, client) -> {
                    client.requestStop();
                    destroyExecutorsBefore(name, context.getBeanFactory());
                });
            }
        };
    }

    /** An executor interrupts or awaits its tasks when it is destroyed. The client then waits for their releases. */
    private static void destroyExecutorsBefore(String client, ConfigurableListableBeanFactory beans) {
        Stream.of(Executor.class, TaskScheduler.class, ScheduledTaskHolder.class)
                .flatMap(type -> Stream.of(beans.getBeanNamesForType(type, false, false)))
                .forEach(executor -> beans.registerDependentBean(client, executor));
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockProvider.class)
    @Lazy(false)
    static class ShedLock {
        private static final Duration DEFAULT_CLOSE_TIMEOUT = Duration.ofSeconds(10);

        /**
         * Some executors never interrupt a job, such as that for virtual threads. The handler runs at the exit, after all
         * contexts are closed, so it shortens no job.
         */
        ShedLock(TenureProperties properties) {
            Duration limit = Objects.requireNonNullElse(properties.closeTimeout(), DEFAULT_CLOSE_TIMEOUT);
            SpringApplication.getShutdownHandlers().add(() -> RunningJob.interruptAll(limit));
        }

        @Bean
        @ConditionalOnMissingBean(LockProvider.class)
        TenureLockProvider tenureLockProvider(Tenure locks, Environment environment) {
            return environment.getProperty("tenure.shedlock.quick-release", Boolean.class, false)
                    ? TenureLockProvider.withQuickRelease(locks)
                    : new TenureLockProvider(locks);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockRegistry.class)
    static class Integration {
        @Bean
        @ConditionalOnMissingBean(LockRegistry.class)
        TenureLockRegistry tenureLockRegistry(Tenure locks) {
            return new TenureLockRegistry(locks);
        }
    }
}
