package tenure;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;

/** Lets a session's releases and cancellations share requests. After a failure, a {@link Call} goes on alone. */
final class Releases {
    private final Client client;
    private final Session session;
    private final Outbox<Call> outbox;

    Releases(Client client, Session session) {
        this.client = client;
        this.session = session;
        outbox = new Outbox<>(client, Pool.Priority.ESSENTIAL, Releases::countLocks, this::combine);
    }

    void add(Call release) {
        outbox.add(release);
    }

    private static int countLocks(Call release) {
        return release.body().get("names") instanceof List<?> names ? names.size() : 1;
    }

    private Pool.Sender combine(List<Call> calls) {
        return calls.size() == 1 ? calls.get(0) : new Batch(calls);
    }

    private static Map<String, ?> toEntry(Call release) {
        Map<String, ?> entry = new HashMap<>(release.body());
        entry.remove("session");
        return entry;
    }

    private final class Batch implements Pool.Sender {
        private List<Call> calls;

        Batch(List<Call> calls) {
            this.calls = calls;
        }

        @Override
        public Pool.Priority priority() {
            return Pool.Priority.ESSENTIAL;
        }

        @Override
        public Request nextRequest() {
            calls = calls.stream().filter(call -> call.nextRequest() != null).toList();
            var entries = calls.stream().map(Releases::toEntry).toList();
            var body = session.body(Map.of("requests", entries));
            return calls.isEmpty() ? null : new Request(session.path("release"), body, 0, this::hasAllResults);
        }

        @Override
        public void receive(Response response, Servers.Attempt attempt) {
            if (response.isUnsupported()) {
                // The callers get the error, but the session would keep their locks for as long as it is renewed.
                calls.forEach(call -> Call.deliver(client, session, Request.release(call.body())));
            }
            List<Call> slowCancellations = new ArrayList<>();
            for (int index = 0; index < calls.size(); index++) {
                Response result = response.result(index, "release");
                attempt.leaveIfFailed(result);
                Call call = calls.get(index);
                if (!call.body().containsKey("lease") && result.isSlow()) {
                    // Hundreds of single writes at one server would keep another from writing the lock.
                    slowCancellations.add(call);
                } else {
                    call.receive(result, attempt);
                }
            }
            outbox.addAll(slowCancellations);
        }

        private boolean hasAllResults(Response response) {
            return IntStream.range(0, calls.size())
                    .mapToObj(index -> response.result(index, "release"))
                    .allMatch(result -> result.isProblem() || result.has("released"));
        }
    }
}
