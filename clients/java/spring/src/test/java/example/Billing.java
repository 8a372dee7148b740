package example;

import java.time.Duration;
import java.time.ZoneId;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Service;
import tenure.JobOptions;
import tenure.Tenure;
import tenure.spring.TenureLockProvider;

@Service
class Billing {
    private static final String CRON = "0 15 2 * * MON-FRI";
    private static final String ZONE = "Europe/Berlin";

    private final Tenure locks;
    private final Ledger ledger;

    Billing(Tenure locks, Ledger ledger) {
        this.locks = locks;
        this.ledger = ledger;
    }

    public void pay(int account) throws InterruptedException {
        locks.withLock("account/" + account, Duration.ofSeconds(30), ledger::book);
    }

    @Scheduled(cron = CRON, zone = ZONE)
    public void closeDay() {
        JobOptions job = JobOptions.schedule(CRON, ZoneId.of(ZONE)).waitAtMost(Duration.ZERO);
        locks.once("close-day", job, run -> ledger.close(run.scheduledAt().orElseThrow()));
    }

    @Scheduled(fixedRateString = "PT1H")
    @SchedulerLock(name = "invoices", lockAtMostFor = "PT50M")
    public void sendInvoices() {
        ledger.sendInvoices(TenureLockProvider.grant("invoices"));
    }
}
