import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import tenure.Grant;
import tenure.LockHeldException;
import tenure.Tenure;
import tenure.TenureException;

/** Executes the commands of the conformance suite, which {@code docs/design/clients.md} describes. */
final class Driver {
    private final Tenure locks =
            Tenure.builder().sessionTtl(seconds(System.getenv("TENURE_TTL"))).build();
    private final Map<String, Thread> acquires = new ConcurrentHashMap<>();
    private final Map<String, Grant> grants = new ConcurrentHashMap<>();

    private Driver() {}

    public static void main(String[] arguments) throws IOException {
        var driver = new Driver();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            driver.execute(line.split(" ", -1));
        }
    }

    private void execute(String[] words) {
        String id = words[1];
        switch (words[0]) {
            case "acquire" -> {
                var thread = new Thread(() -> acquire(id, words[2], words[3]));
                thread.setDaemon(true);
                acquires.put(id, thread);
                thread.start();
            }
            case "cancel" -> {
                acquires.remove(id).interrupt();
                say("cancelled", id);
            }
            case "check" -> say(grants.get(id).isValid() ? "valid" : "invalid", id);
            case "release" -> release(id);
            case "close" -> {
                locks.close();
                say("closed", id);
            }
            default -> throw new IllegalArgumentException("unknown command: " + words[0]);
        }
    }

    private void acquire(String id, String name, String wait) {
        try {
            Grant grant = wait.equals("forever") ? locks.acquire(name) : locks.acquire(name, seconds(wait));
            if (acquires.remove(id) == null) {
                grant.close();
                return;
            }
            grants.put(id, grant);
            say("granted", id, Long.toString(grant.token()));
            grant.lost().thenAccept(loss -> say("lost", id, loss.reason()));
        } catch (LockHeldException e) {
            say("held", id);
        } catch (TenureException e) {
            say("error", id, e.code());
        } catch (InterruptedException expected) {
            // A cancelled acquire has no reply.
        }
    }

    private void release(String id) {
        try {
            grants.remove(id).close();
            say("released", id);
        } catch (TenureException e) {
            say("error", id, e.code());
        }
    }

    private static Duration seconds(String text) {
        return Duration.ofMillis(Math.round(Double.parseDouble(text) * 1000));
    }

    private static void say(String... words) {
        System.out.println(String.join(" ", words));
    }
}
