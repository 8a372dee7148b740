package example;

import java.util.concurrent.CancellationException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.autoconfigure.context.LifecycleAutoConfiguration;
import org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration;
import org.springframework.boot.autoconfigure.jdbc.DataSourceTransactionManagerAutoConfiguration;
import org.springframework.boot.autoconfigure.web.servlet.DispatcherServletAutoConfiguration;
import org.springframework.boot.autoconfigure.web.servlet.ServletWebServerFactoryAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.web.servlet.function.RouterFunction;
import org.springframework.web.servlet.function.RouterFunctions;
import org.springframework.web.servlet.function.ServerResponse;
import tenure.Grant;
import tenure.Tenure;
import tenure.spring.TenureAutoConfiguration;

/** Runs the recipes in requests. It is no {@code @Configuration}, which {@link Shop} would find. */
@ImportAutoConfiguration({
    LifecycleAutoConfiguration.class,
    ServletWebServerFactoryAutoConfiguration.class,
    DispatcherServletAutoConfiguration.class,
    DataSourceAutoConfiguration.class,
    DataSourceTransactionManagerAutoConfiguration.class,
    TenureAutoConfiguration.class
})
@EnableTransactionManagement(proxyTargetClass = true)
@Import({Billing.class, WebShop.TransactionalLedger.class})
public class WebShop {
    static class TransactionalLedger extends Ledger {
        TransactionalLedger(Tenure locks) {
            super(locks);
        }

        @Override
        @Transactional
        void book(Grant grant) {
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    System.out.println("> committed, valid: " + grant.isValid());
                }
            });
            Tasks.pause();
            grant.check();
        }
    }

    /** Each response has a body, so it is sent inside the servlet. Tomcat can stop as soon as that has returned. */
    @Bean
    static RouterFunction<ServerResponse> routes(Billing billing, Tenure locks) {
        return RouterFunctions.route()
                .GET("/import", request -> ServerResponse.ok().body(Tasks.runImport(locks)))
                .GET("/pay", request -> {
                    billing.pay(7);
                    return ServerResponse.ok().body("paid");
                })
                .onError(
                        CancellationException.class,
                        (error, request) -> ServerResponse.status(500).body("stopped"))
                .build();
    }

    public static void main(String[] arguments) throws Exception {
        var context = SpringApplication.run(
                WebShop.class,
                "--spring.main.web-application-type=servlet",
                "--server.address=127.0.0.1",
                "--server.port=0",
                "--server.tomcat.basedir=" + arguments[0]);
        System.out.println("> " + context.getEnvironment().getProperty("local.server.port"));
        Tasks.leadAndAwaitInput(context.getBean(Tenure.class));
    }
}
