package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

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
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.IntUnaryOperator;
import org.junit.jupiter.api.Test;

/** The examples of the manual that need other libraries. */
final class RecipesTest {
    static void updateTotal(Connection db, Grant grant, IntUnaryOperator change) throws SQLException {
        try (var mark = db.prepareStatement("UPDATE invoice SET token = ? WHERE id = 42 AND token <= ?");
                var read = db.prepareStatement("SELECT total FROM invoice WHERE id = 42 AND token = ?");
                var write = db.prepareStatement("UPDATE invoice SET total = ? WHERE id = 42 AND token <= ?")) {
            mark.setLong(1, grant.token());
            mark.setLong(2, grant.token());
            mark.executeUpdate();
            read.setLong(1, grant.token());
            ResultSet row = read.executeQuery();
            if (!row.next()) {
                throw new SQLException("late holder, or no such invoice");
            }
            write.setInt(1, change.applyAsInt(row.getInt(1)));
            write.setLong(2, grant.token());
            if (write.executeUpdate() != 1) {
                throw new SQLException("late write");
            }
        }
    }

    @Test
    void lateWriteIsRejected() throws Exception {
        FakeServer server = new FakeServer();
        try (Tenure locks = server.client().build();
                Connection db = DriverManager.getConnection("jdbc:h2:mem:")) {
            db.createStatement().execute("CREATE TABLE invoice (id INT, total INT, token BIGINT NOT NULL DEFAULT 0)");
            db.createStatement().execute("INSERT INTO invoice (id, total) VALUES (42, 980)");

            Grant paused = locks.acquire("invoice/42");
            var hasRead = new CompletableFuture<Void>();
            var resumed = new CompletableFuture<Integer>();
            var late = new Fixture.Job<Void>(() -> {
                updateTotal(db, paused, total -> {
                    hasRead.complete(null);
                    return resumed.join();
                });
                return null;
            });
            hasRead.get();
            server.breakLock("invoice/42");
            try (Grant next = locks.acquire("invoice/42")) {
                // The next holder has read, and has not written yet, when the paused one writes.
                updateTotal(db, next, total -> {
                    resumed.complete(990);
                    late.failure(SQLException.class);
                    return total + 15;
                });
            }
            assertThrows(SQLException.class, () -> updateTotal(db, paused, total -> fail()));
            ResultSet row = db.createStatement().executeQuery("SELECT total FROM invoice");
            assertTrue(row.next());
            assertEquals(995, row.getInt(1));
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
