package example;

import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.scheduling.annotation.EnableScheduling;

/** The application around the recipe of {@code docs/program/java.md}. */
@SpringBootApplication
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "PT1H")
public class Shop {
    public static void main(String[] arguments) throws InterruptedException {
        SpringApplication.run(Shop.class, arguments).getBean(Billing.class).pay(7);
    }
}
