package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.opentelemetry.api.common.AttributeKey;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.context.Context;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.data.SpanData;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import java.lang.reflect.InvocationHandler;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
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

    static void execute(PreparedStatement query, Grant grant) throws SQLException {
        var stop = grant.stopRequested();
        var unused = stop.thenRun(() -> {
            try {
                query.cancel();
            } catch (SQLException e) {
                System.getLogger("jobs").log(System.Logger.Level.WARNING, "cannot cancel the query", e);
            }
        });
        try {
            if (grant.isStopRequested()) {
                throw new CancellationException("the job must stop");
            }
            query.execute();
        } finally {
            stop.cancel(false);
        }
    }

    @Test
    void stopNoticeCancelsTheQueryAndPreventsTheNext() {
        TestGrant lock = new TestGrant("invoices", 1);
        var cancelled = new CountDownLatch(1);
        InvocationHandler driver = (statement, method, arguments) -> {
            if (method.getName().equals("cancel")) {
                cancelled.countDown();
                return null;
            }
            lock.lose("broken");
            assertTrue(cancelled.await(1, TimeUnit.MINUTES));
            throw new SQLException("cancelled");
        };
        var query = (PreparedStatement) java.lang.reflect.Proxy.newProxyInstance(
                getClass().getClassLoader(), new Class<?>[] {PreparedStatement.class}, driver);
        assertThrows(SQLException.class, () -> execute(query, lock.grant()));
        assertThrows(CancellationException.class, () -> execute(query, lock.grant()));
    }

    static void report(Tracer tracer, Tenure locks, Duration wait) throws InterruptedException {
        Span span = tracer.spanBuilder("tenure.wait").startSpan();
        span.setAttribute("tenure.lock", "report");
        try {
            locks.withLock("report", wait, grant -> {
                span.end();
                writeReport(grant.token());
            });
        } catch (Exception e) {
            span.setStatus(StatusCode.ERROR, e.toString()).end();
            throw e;
        }
    }

    private static void writeReport(long token) {
        throw new ArithmeticException();
    }

    @Test
    void eachWaitIsASpanInTheTraceOfItsCallerAndShowsOnlyItsOwnFailure() throws Exception {
        var exporter = InMemorySpanExporter.create();
        try (var provider = SdkTracerProvider.builder()
                        .addSpanProcessor(SimpleSpanProcessor.create(exporter))
                        .build();
                Tenure locks = new FakeServer().client().build()) {
            Tracer tracer = provider.get("test");
            Span request = tracer.spanBuilder("request").startSpan();
            Callable<Void> call = Context.current().with(request).wrap(() -> {
                report(tracer, locks, Duration.ZERO);
                return null;
            });
            assertThrows(ArithmeticException.class, call::call);
            Grant busy = locks.acquire("report");
            assertThrows(LockHeldException.class, call::call);
            busy.close();

            List<SpanData> spans = exporter.getFinishedSpanItems();
            assertEquals(
                    List.of(StatusCode.UNSET, StatusCode.ERROR),
                    spans.stream().map(span -> span.getStatus().getStatusCode()).toList());
            for (SpanData span : spans) {
                assertEquals("tenure.wait", span.getName());
                assertEquals("report", span.getAttributes().get(AttributeKey.stringKey("tenure.lock")));
                assertEquals(request.getSpanContext(), span.getParentSpanContext());
            }
        }
    }

    @Test
    void pageShowsThisCode() throws Exception {
        String page = Files.readString(Path.of("../../docs/program/java.md"));
        String source = Files.readString(Path.of("src/test/java/tenure/RecipesTest.java"));
        for (String heading : List.of("## Reject a late write", "## Cancel a query", "## Trace the wait")) {
            String example = page.substring(page.indexOf(heading)).split("```(java)?\n")[1];
            assertTrue(source.replace("\n    ", "\n").contains(example), heading);
        }
    }
}
