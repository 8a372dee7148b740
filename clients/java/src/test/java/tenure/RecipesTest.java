package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.opentelemetry.api.common.AttributeKey;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.context.Context;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.data.SpanData;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Instant;
import java.util.List;
import org.junit.jupiter.api.Test;

/** The examples of the manual that need other libraries. */
final class RecipesTest {
    static boolean save(Connection db, Grant grant, int total) throws SQLException {
        try (var update = db.prepareStatement("UPDATE invoice SET total = ?, token = ? WHERE id = 42 AND token <= ?")) {
            update.setInt(1, total);
            update.setLong(2, grant.token());
            update.setLong(3, grant.token());
            return update.executeUpdate() == 1;
        }
    }

    @Test
    void lateWriteIsRejected() throws Exception {
        FakeServer server = new FakeServer();
        try (Tenure locks = server.client().build();
                Connection db = DriverManager.getConnection("jdbc:h2:mem:")) {
            db.createStatement().execute("CREATE TABLE invoice (id INT, total INT, token BIGINT NOT NULL DEFAULT 0)");
            db.createStatement().execute("INSERT INTO invoice (id) VALUES (42)");

            Grant paused = locks.acquire("invoice/42");
            server.breakLock("invoice/42");
            locks.withLock("invoice/42", Tenure.FOREVER, next -> assertTrue(save(db, next, 995)));
            assertFalse(save(db, paused, 990));
            assertThrows(LockLostException.class, paused::close);
        }
    }

    static void traceWait(Tracer tracer, Grant grant) {
        Instant now = Instant.now();
        tracer.spanBuilder("tenure.wait")
                .setAttribute("tenure.lock", grant.name())
                .setStartTimestamp(now.minus(grant.waited()))
                .startSpan()
                .end(now);
    }

    @Test
    void waitIsASpanInTheTraceOfItsCaller() throws Exception {
        var exporter = InMemorySpanExporter.create();
        try (var provider = SdkTracerProvider.builder()
                        .addSpanProcessor(SimpleSpanProcessor.create(exporter))
                        .build();
                Tenure locks = new FakeServer().client().build();
                Grant grant = locks.acquire("a")) {
            Tracer tracer = provider.get("test");
            Span request = tracer.spanBuilder("request").startSpan();
            Context.current().with(request).wrap(() -> traceWait(tracer, grant)).run();
            SpanData span = exporter.getFinishedSpanItems().get(0);
            assertEquals("tenure.wait", span.getName());
            assertEquals("a", span.getAttributes().get(AttributeKey.stringKey("tenure.lock")));
            assertEquals(request.getSpanContext(), span.getParentSpanContext());
            assertEquals(grant.waited().toNanos(), span.getEndEpochNanos() - span.getStartEpochNanos());
        }
    }

    @Test
    void pageShowsThisCode() throws Exception {
        String page = Files.readString(Path.of("../../docs/program/java.md"));
        String source = Files.readString(Path.of("src/test/java/tenure/RecipesTest.java"));
        for (String heading : List.of("## Reject a late write", "## Trace the wait")) {
            String example = page.substring(page.indexOf(heading)).split("```(java)?\n")[1];
            assertTrue(source.replace("\n    ", "\n").contains(example), heading);
        }
    }
}
