package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import tenure.Tenure;

final class QuickReleaseTest extends LockProviderContract {
    @Override
    TenureLockProvider provider(Tenure client) {
        return TenureLockProvider.withQuickRelease(client);
    }

    @Test
    void propertyTiesLocksToTheSession() throws Exception {
        assertTrue(isLockInSession(Map.of("tenure.shedlock.quick-release", "true")));
    }

    @Test
    void propertyIsOffByDefault() throws Exception {
        assertFalse(isLockInSession(Map.of()));
    }

    private boolean isLockInSession(Map<String, Object> properties) throws Exception {
        try (var context = new AnnotationConfigApplicationContext()) {
            context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", properties));
            context.registerBean("own", Tenure.class, () -> locks);
            context.register(TenureAutoConfiguration.class);
            context.refresh();
            SimpleLock lock = context.getBean(TenureLockProvider.class)
                    .lock(new LockConfiguration(Instant.now(), "invoices", Duration.ofHours(12), Duration.ZERO))
                    .orElseThrow();
            String sessions = readSessions();
            lock.unlock();
            return sessions.contains("\"invoices\"");
        }
    }

    private String readSessions() throws Exception {
        HttpRequest request = HttpRequest.newBuilder(URI.create(server.url() + "/v1/sessions"))
                .header("Authorization", "Bearer " + server.apiKey())
                .build();
        var response = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
        assertEquals(200, response.statusCode());
        return response.body();
    }
}
