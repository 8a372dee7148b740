package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static tenure.spring.Fixture.LIMIT;
import static tenure.spring.Fixture.eventually;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import replica.Replica;
import tenure.Grant;
import tenure.Tenure;

/** Restarts five nodes, two schedulers and two Spring programs in turn, while clients hold locks. */
final class DeploymentTest {
    private static final String KEY = "key-of-the-tests-of-the-java-client";
    private static final int NODES = 5;
    private static final int PERIOD_SECONDS = 6;
    // Real time: SIGTERM is to arrive during the run.
    private static final String RUN =
            "echo \"> began $TENURE_SCHEDULED_AT\"; sleep 1; echo \"> ended $TENURE_SCHEDULED_AT\"";

    @TempDir
    Path directory;

    private final Map<String, String> variables = new HashMap<>(Map.of(
            "TENURE_API_KEY", KEY,
            "TENURE_CONFIG", "/dev/null",
            "TENURE_PEER_SECRET", "of all nodes of a test, and only of them"));
    private final Deque<AutoCloseable> resources = new ArrayDeque<>();
    private final List<String> urls = new ArrayList<>();
    private final List<Program> nodes = new ArrayList<>();
    private final List<Program> schedulers = new ArrayList<>();
    private final List<Program> replicas = new ArrayList<>();
    private final AtomicBoolean isInside = new AtomicBoolean();
    private volatile boolean isOver;
    private Instant lastUnlock = Instant.EPOCH;
    private Tenure locks;

    @AfterEach
    void stop() throws Exception {
        for (AutoCloseable resource : resources) {
            resource.close();
        }
    }

    @Test
    @Timeout(600)
    void deploymentGoesUnnoticed() throws Exception {
        startNodes();
        startJobs();
        locks = connect();
        Grant lasting = locks.acquire("lasting", LIMIT);
        List<Future<Void>> load = List.of(startHolder(), startHolder());

        awaitScheduledRun();
        restartNodes();
        restartReplica(replicas.get(0), replicas.get(1));
        restartReplica(replicas.get(1), replicas.get(0));
        restartSchedulers();

        isOver = true;
        for (Future<Void> holder : load) {
            holder.get();
        }
        lasting.close();
        assertEachPeriodHasOneRun();
        for (String name : List.of("lasting", "busy", "report", "invoices")) {
            assertEquals(List.of(), locks.holders(name));
        }
        assertEquals("", ask("incidents"));
    }

    private void startNodes() throws Exception {
        List<String> peers = new ArrayList<>();
        for (int id = 1; id <= NODES; id++) {
            peers.add(id + "=" + reserveAddress());
        }
        for (int id = 1; id <= NODES; id++) {
            String address = reserveAddress();
            urls.add("http://" + address);
            nodes.add(own(Program.startTenure(
                    variables,
                    "serve",
                    "--listen=" + address,
                    "--data=" + directory.resolve("data-" + id),
                    "--drain=1s",
                    "--node-id=" + id,
                    "--peer-listen=" + peers.get(id - 1).split("=")[1],
                    "--peers=" + String.join(",", peers))));
        }
        variables.put("TENURE_URL", String.join(",", urls));
        for (String url : urls) {
            awaitReady(url);
        }
        eventually(() -> ask("cluster", "status")
                        .lines()
                        .filter(it -> it.contains("follower"))
                        .count()
                == NODES - 1);
    }

    private void startJobs() throws Exception {
        String cron = "*/" + PERIOD_SECONDS + " * * * * *";
        for (int count = 0; count < 2; count++) {
            schedulers.add(own(Program.startTenure(
                    variables, "schedule", "report", cron, "--finish-run", "--time-zone=UTC", "--", "sh", "-c", RUN)));
            replicas.add(own(Program.startJava(
                    variables, Replica.class, "--spring.lifecycle.timeout-per-shutdown-phase=100ms")));
        }
        for (Program replica : replicas) {
            assertEquals("ready", replica.nextReport());
        }
    }

    private Future<Void> startHolder() {
        Tenure client = connect();
        var holder = new FutureTask<Void>(() -> {
            while (!isOver) {
                client.withLock("busy", LIMIT, grant -> {
                    assertFalse(isInside.getAndSet(true));
                    // Real time: it keeps the load light.
                    Thread.sleep(200);
                    isInside.set(false);
                });
            }
            return null;
        });
        new Thread(holder).start();
        return holder;
    }

    private void restartNodes() throws Exception {
        for (int index = 0; index < NODES; index++) {
            Program node = nodes.get(index);
            awaitAtLeastFor();
            node.terminate();
            runOnOneReplica();
            node.awaitSuccess();
            node.start();
            awaitReady(urls.get(index));
        }
    }

    private void restartReplica(Program replica, Program other) throws Exception {
        awaitAtLeastFor();
        replica.send("due");
        assertEquals("began", replica.nextReport());
        replica.terminate();
        assertEquals("interrupted", replica.nextReport());
        other.send("due");
        assertEquals("skipped", other.nextReport());
        replica.send("end");
        replica.awaitExit();
        lastUnlock = Instant.now();
        assertEquals(List.of(), locks.holders("invoices"), replica.output());
        replica.start();
        assertEquals("ready", replica.nextReport());
        awaitAtLeastFor();
        runOnOneReplica();
    }

    private void runOnOneReplica() throws Exception {
        for (Program replica : replicas) {
            replica.send("due");
        }
        List<String> reports =
                List.of(replicas.get(0).nextReport(), replicas.get(1).nextReport());
        assertEquals(List.of("began", "skipped"), reports.stream().sorted().toList());
        Program running = replicas.get(reports.indexOf("began"));
        running.send("end");
        assertEquals("ended", running.nextReport());
        lastUnlock = Instant.now();
    }

    private void awaitAtLeastFor() throws Exception {
        eventually(() -> Instant.now().isAfter(lastUnlock.plusMillis(Replica.AT_LEAST_MILLIS)));
    }

    /** The first stays down until the second has a run. Both end for good during the run after that. */
    private void restartSchedulers() throws Exception {
        Program first = awaitScheduledRun();
        first.terminate();
        first.awaitSuccess();
        Program second = awaitScheduledRun();
        second.terminate();
        first.start();
        second.awaitSuccess();
        second.start();
        awaitScheduledRun();
        schedulers.forEach(Program::terminate);
        first.awaitSuccess();
        second.awaitSuccess();
    }

    /** Returns the scheduler that begins the next run. */
    private Program awaitScheduledRun() throws Exception {
        int earlier = times("began", schedulers).size();
        eventually(() -> times("began", schedulers).size() > earlier);
        Instant next = times("began", schedulers).get(earlier);
        return schedulers.get(times("began", schedulers.subList(0, 1)).contains(next) ? 0 : 1);
    }

    private void assertEachPeriodHasOneRun() throws IOException {
        List<Instant> began = times("began", schedulers);
        List<Instant> due = Stream.iterate(began.get(0), time -> time.plusSeconds(PERIOD_SECONDS))
                .limit(began.size())
                .toList();
        String output = schedulers.get(0).output() + schedulers.get(1).output();
        assertEquals(due, began, output);
        assertEquals(due, times("ended", schedulers), output);
    }

    private static List<Instant> times(String event, List<Program> programs) throws IOException {
        List<String> reports = new ArrayList<>();
        for (Program program : programs) {
            reports.addAll(program.reports());
        }
        return reports.stream()
                .filter(report -> report.startsWith(event))
                .map(report -> OffsetDateTime.parse(report.split(" ")[1]).toInstant())
                .sorted()
                .toList();
    }

    private void awaitReady(String url) throws Exception {
        eventually(() -> {
            try (Program health = Program.startTenure(variables, "health", "--url=" + url)) {
                return health.awaitExit() == 0;
            }
        });
    }

    private String ask(String... arguments) throws Exception {
        try (Program command = Program.startTenure(variables, arguments)) {
            command.awaitSuccess();
            return command.output();
        }
    }

    /** It is closed after the nodes have ended with the thread of the test. */
    private Tenure connect() {
        return own(Tenure.builder()
                .url(String.join(",", urls))
                .apiKey(KEY)
                .closeTimeout(Duration.ZERO)
                .build());
    }

    /** A node can listen beside a socket that is only bound, and the system gives the port to no other during a restart. */
    private String reserveAddress() throws IOException {
        Socket socket = own(new Socket());
        socket.setReuseAddress(true);
        socket.bind(new InetSocketAddress("127.0.0.1", 0));
        return "127.0.0.1:" + socket.getLocalPort();
    }

    private <T extends AutoCloseable> T own(T resource) {
        resources.addFirst(resource);
        return resource;
    }
}
