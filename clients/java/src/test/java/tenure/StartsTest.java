package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.function.Function;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** How {@link Tenure#once} waits, and what it tells its caller. */
final class StartsTest extends Fixture {
    private static final JobOptions LEAP_DAY = JobOptions.schedule("0 0 29 2 *", ZoneOffset.UTC);

    private Proxy proxy;
    private Tenure client;

    @BeforeEach
    void connect() throws Exception {
        proxy = own(new Proxy(server));
        client = own(builder(proxy.url).build());
    }

    @Test
    void runKnowsItsScheduledTime() {
        List<Optional<Instant>> times = new ArrayList<>();
        client.once(
                "a",
                LEAP_DAY.overdueAfter(LIMIT).waitAtMost(Duration.ofDays(366)),
                grant -> times.add(grant.scheduledAt()));
        client.once("b", JobOptions.every(LIMIT).waitAtMost(Tenure.FOREVER), grant -> times.add(grant.scheduledAt()));
        assertTrue(times.get(0).orElseThrow().toString().endsWith("-02-29T00:00:00Z"));
        assertEquals(Optional.empty(), times.get(1));
        assertTrue(proxy.count("\"overdue_after\":120.") > 0);
        assertEquals(
                Optional.of(Instant.EPOCH),
                new TestGrant("a", 1, Instant.EPOCH).grant().scheduledAt());
    }

    @Test
    void startWaitsInTheQueueForLongerThanItsTtlAndTheConnectTimeout() throws Exception {
        Grant blocker = rival.acquire("a");
        Tenure brief = own(builder(proxy.url)
                .grace(Duration.ZERO)
                .connectTimeout(Duration.ofSeconds(4))
                .build());
        var start = new Job<>(() -> brief.once("a", LEAP_DAY.sessionTtl(SHORT_TTL), Grant::check));
        server.awaitQueue("a", 1);
        eventually(() -> proxy.count("continuation") >= 2);
        long keepAlives = proxy.count("/keepalive ");
        eventually(() -> proxy.count("/keepalive ") >= keepAlives + 4);
        blocker.close();
        assertTrue(start.get());
    }

    @Test
    void heldStartsBlockNoOtherCallAndEndWithoutAResponse() throws Exception {
        var responses = new CountDownLatch(1);
        own(responses::countDown);
        proxy.rule = request -> {
            if (request.contains("continuation")) {
                responses.await();
            }
            return proxy.forward(request);
        };
        List<Job<Boolean>> starts = new ArrayList<>();
        for (int index = 0; index <= Pool.REQUESTS_MAX; index++) {
            String name = "job-" + index;
            own(rival.acquire(name));
            starts.add(new Job<>(() -> client.once(name, LEAP_DAY, grant -> {})));
            server.awaitQueue(name, 1);
        }
        eventually(() -> proxy.count("continuation") >= starts.size());
        client.acquire("other").close();
        starts.get(0).thread.interrupt();
        assertFalse(starts.get(0).get());
        client.requestStop();
        for (int index = 0; index < starts.size(); index++) {
            assertFalse(starts.get(index).get());
            server.awaitQueue("job-" + index, 0);
        }
        assertFalse(log.text.toString().contains("may not be recorded"));
    }

    @Test
    void startRunsAlthoughTheResponseWithItsGrantIsLost() throws Exception {
        proxy.rule = request -> {
            String response = proxy.forward(request);
            return request.contains("/start ") && proxy.count(request) == 1 ? null : response;
        };
        Grant blocker = rival.acquire("a");
        var start = new Job<>(() -> client.once("a", LEAP_DAY, Grant::check));
        eventually(() -> proxy.count("continuation") > 0);
        blocker.close();
        assertTrue(start.get());
    }

    @Test
    void serverEndsTheWaitAtItsLimit() throws Exception {
        own(rival.acquireAll(List.of("a", "b"), LIMIT));
        assertFalse(client.once("a", LEAP_DAY.waitAtMost(Duration.ZERO), grant -> {}));
        assertEquals(0, proxy.count("continuation"));
        assertFalse(client.once("b", LEAP_DAY.waitAtMost(Duration.ofMillis(300)), grant -> {}));
        assertTrue(proxy.count("\"wait\":0.300") > 0);
        awaitLog("WARNING");
    }

    @Test
    void warningOfThePlanIsLogged() throws Exception {
        proxy.rule = request -> request.contains("/plan ")
                ? Proxy.response(200, "text/plain", "ttl=600\nhold=5\nwarning=ambiguous\n")
                : proxy.forward(request);
        client.once("a", LEAP_DAY, grant -> {});
        awaitLog("WARNING ambiguous");
    }

    @Test
    void onlyAScheduleWithoutAZoneHasTheLocalOffsets() {
        ZoneId zone = ZoneId.of("America/New_York");
        Instant winter = Instant.parse("2026-01-01T00:00:00Z");
        JobOptions withoutZone = JobOptions.schedule("0 0 29 2 *");
        assertEquals(
                List.of(-18_000, -14_400), withoutZone.startFields(zone, winter).get("utc_offsets"));
        assertFalse(LEAP_DAY.startFields(zone, winter).containsKey("utc_offsets"));
        assertFalse(JobOptions.every(LIMIT).startFields(zone, winter).containsKey("utc_offsets"));
        assertTrue(client.once("a", LEAP_DAY, grant -> {}));
        assertFalse(client.once("a", withoutZone, grant -> {}));
        assertFalse(server.request("/v1/jobs/a", null).has("conflict.schedule"));
    }

    @Test
    void newJobTakesTheZoneOfTheJvmAndAnExistingOneKeepsItsOwn() throws Exception {
        String times = runProgram(JobsWithoutZone.class, server.url, "-Duser.timezone=Asia/Tokyo");
        assertEquals(List.of("15", "23"), times.lines().toList());
    }

    @Test
    void localZoneNeedsANameUnlessItIsUtc() {
        Instant april = Instant.parse("2026-04-10T00:00:00Z");
        Function<String, Object> name = id -> JobOptions.schedule("0 0 29 2 *")
                .inLocalZone(ZoneId.of(id), april)
                .planFields()
                .get("time_zone");
        assertEquals("Atlantic/Azores", name.apply("Atlantic/Azores"));
        List.of("Etc/UTC", "GMT", "Z").forEach(id -> assertEquals("UTC", name.apply(id)));
        assertThrows(IllegalArgumentException.class, () -> name.apply("GMT+01:00"));
    }

    /** Prints the hour of each run in UTC. */
    static final class JobsWithoutZone {
        public static void main(String[] arguments) {
            JobOptions job = JobOptions.schedule("0 0 29 2 *");
            Tenure.Task<RuntimeException> print = run -> System.out.println(
                    run.scheduledAt().orElseThrow().atZone(ZoneOffset.UTC).getHour());
            try (Tenure locks = Tenure.create()) {
                locks.once("a", job, print);
                locks.once("b", JobOptions.schedule("0 0 29 2 *", ZoneId.of("Europe/Berlin")), print);
                locks.once("b", job, print);
            }
        }
    }
}
