package tenure.spring;

import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.env.Environment;
import org.springframework.integration.support.locks.LockRegistry;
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
    ApplicationListener<ContextClosedEvent> tenureStopRequest(ApplicationContext context) {
        return event -> {
            // The events of child contexts arrive here too.
            if (event.getApplicationContext().equals(context)) {
                context.getBeansOfType(Tenure.class).values().forEach(Tenure::requestStop);
            }
        };
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockProvider.class)
    static class ShedLock {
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
