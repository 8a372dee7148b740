package example;

import java.time.Duration;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Service;
import tenure.Tenure;

@Service
class Billing {
    private final Tenure locks;
    private final Ledger ledger;

    Billing(Tenure locks, Ledger ledger) {
        this.locks = locks;
        this.ledger = ledger;
    }

    public void pay(int account) throws InterruptedException {
        locks.withLock("account/" + account, Duration.ofSeconds(30), ledger::book);
    }

    @Scheduled(fixedRateString = "PT1H")
    @SchedulerLock(name = "invoices", lockAtMostFor = "PT12H")
    public void sendInvoices() {
        ledger.sendInvoices();
    }
}
