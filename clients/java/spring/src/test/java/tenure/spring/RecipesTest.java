package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.Tasks;
import example.WebShop;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import tenure.Grant;
import tenure.LockLostException;
import tenure.Tenure;

/** The recipes of the manual for services and workers. */
final class RecipesTest extends Fixture {
    @TempDir
    Path directory;

    @Test
    void requestEndsWholeOrFailsAtSigterm() throws Exception {
        assertRequestEndsWholeOrFails("TERM");
    }

    @Test
    void requestEndsWholeOrFailsAtSigint() throws Exception {
        assertRequestEndsWholeOrFails("INT");
    }

    @Test
    void hookWaitsForWorkAtSigterm() throws Exception {
        assertHookWaitsForWork("TERM");
    }

    @Test
    void hookWaitsForWorkAtSigint() throws Exception {
        assertHookWaitsForWork("INT");
    }

    @Test
    void listenerBeanFeedsMicrometer() throws Exception {
        try (var context = new AnnotationConfigApplicationContext()) {
            Map<String, Object> properties = Map.of("tenure.url", server.url(), "tenure.api-key", server.apiKey());
            context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", properties));
            MeterRegistry meters = new SimpleMeterRegistry();
            context.registerBean(MeterRegistry.class, () -> meters);
            context.register(LockMetrics.class, TenureAutoConfiguration.class);
            context.refresh();
            Tenure client = context.getBean(Tenure.class);

            Grant grant = client.acquire("a");
            assertTrue(client.tryAcquire("a").isEmpty());
            server.breakLock("a");
            assertThrows(LockLostException.class, grant::close);
            eventually(() -> meters.counter("tenure.lost", "reason", "broken").count() == 1);
            assertEquals(1, meters.timer("tenure.wait").count());
            assertEquals(1, meters.counter("tenure.failed", "code", "held").count());
        }
    }

    @Test
    void pageShowsThisCode() throws Exception {
        for (String heading : List.of("When work must stop", "Shut down", "Run a scheduled job", "Elect a leader")) {
            assertPageShows(heading, "example/Tasks.java");
        }
        assertPageShows("Metrics", "tenure/spring/LockMetrics.java");
    }

    private void assertRequestEndsWholeOrFails(String signal) throws Exception {
        try (Program shop = start(WebShop.class, directory.toString())) {
            String url = "http://127.0.0.1:" + shop.nextReport();
            Future<Integer> payment = requestStatus(url + "/pay");
            Future<Integer> longImport = requestStatus(url + "/import");
            signalDuringWork(shop, signal);
            assertTrue(isHeld("account/7") && isHeld("import"));
            shop.send("");
            assertEquals(200, payment.get());
            assertEquals("committed, valid: true", shop.nextReport());
            assertEquals(500, longImport.get());
            shop.awaitExit();
            assertFalse(isHeld("account/7") || isHeld("import"));
        }
    }

    private void assertHookWaitsForWork(String signal) throws Exception {
        try (Program worker = start(Tasks.class)) {
            signalDuringWork(worker, signal);
            assertTrue(isHeld("close-day") && isHeld("import"));
            worker.send("");
            worker.awaitExit();
            assertEquals(List.of("working", "working", "working", "day is closed"), worker.reports());
            assertFalse(isHeld("close-day") || isHeld("import"));
        }
    }

    private Program start(Class<?> main, String... arguments) throws IOException {
        return Program.startJava(
                Map.of("TENURE_URL", server.url(), "TENURE_API_KEY", server.apiKey()), main, arguments);
    }

    /** Returns when the leader has resigned, so that all work has its stop notice. */
    private void signalDuringWork(Program program, String signal) throws Exception {
        for (int count = 0; count < 3; count++) {
            assertEquals("working", program.nextReport());
        }
        program.signal(signal);
        eventually(() -> !isHeld("scheduler"));
    }

    private static Future<Integer> requestStatus(String url) {
        return HttpClient.newHttpClient()
                .sendAsync(HttpRequest.newBuilder(URI.create(url)).build(), HttpResponse.BodyHandlers.discarding())
                .thenApply(HttpResponse::statusCode);
    }

    private static void assertPageShows(String heading, String file) throws IOException {
        String page = Files.readString(Path.of("../../../docs/program/java.md"));
        String example = page.substring(page.indexOf("## " + heading)).split("```(java)?\n")[1];
        String source = Files.readString(Path.of("src/test/java", file));
        assertTrue(source.replaceAll("\\s+", " ").contains(example.replaceAll("\\s+", " ")), heading);
    }
}
