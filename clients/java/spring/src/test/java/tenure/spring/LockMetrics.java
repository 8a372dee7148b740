package tenure.spring;

import io.micrometer.core.instrument.MeterRegistry;
import java.time.Duration;
import org.springframework.stereotype.Component;
import tenure.LockListener;
import tenure.TenureException;

@Component
record LockMetrics(MeterRegistry meters) implements LockListener {
    @Override
    public void acquired(String name, Duration waited) {
        meters.timer("tenure.wait").record(waited);
    }

    @Override
    public void failed(String name, TenureException failure) {
        meters.counter("tenure.failed", "code", failure.code()).increment();
    }

    @Override
    public void lost(String name, String reason) {
        meters.counter("tenure.lost", "reason", reason).increment();
    }
}
