import java.time.Duration;
import java.util.List;
import java.util.Scanner;

/** The settings and commands of the drivers. False means that the lock is held by another client, or lost. */
abstract class Driver {
    static final List<String> ADDRESSES = List.of(System.getenv("REDIS_ADDRESSES").split(","));
    static final String HOST = ADDRESSES.get(0).split(":")[0];
    static final int PORT = Integer.parseInt(ADDRESSES.get(0).split(":")[1]);
    static final String MASTER = System.getenv("REDIS_MASTER");
    static final String PASSWORD = System.getenv("REDIS_PASSWORD");
    static final boolean DETECTS_SILENCE = System.getenv("REDIS_DETECTS_SILENCE") != null;

    private final Scanner lines = new Scanner(System.in);

    abstract boolean acquire(Duration ttl, String name) throws InterruptedException;

    abstract boolean extend(Duration ttl) throws InterruptedException;

    abstract boolean release();

    boolean example() throws InterruptedException {
        if (!acquire(Duration.ofMinutes(1), "example")) {
            return false;
        }
        work();
        return extend(Duration.ofMinutes(1)) && release();
    }

    /** Executes one of the commands that only some libraries have. */
    boolean acquireInMode(String mode, Duration time, String name) {
        throw new UnsupportedOperationException(mode);
    }

    final void work() {
        System.out.println("working");
        lines.nextLine();
    }

    final void serve() {
        while (lines.hasNextLine()) {
            try {
                System.out.println(execute(lines.nextLine().split(" ")));
            } catch (Exception error) {
                error.printStackTrace();
                System.out.println("error " + error.toString().replace('\n', ' '));
            }
        }
        // The threads of the clients would keep the process alive.
        System.exit(0);
    }

    private String execute(String[] words) throws InterruptedException {
        return switch (words[0]) {
            case "acquire" -> acquire(parseTime(words[1]), words[2]) ? "granted" : "held";
            case "extend" -> extend(parseTime(words[1])) ? "extended" : "lost";
            case "release" -> release() ? "released" : "lost";
            case "example" -> example() ? "done" : "lost";
            default -> acquireInMode(words[0], parseTime(words[1]), words[2]) ? "granted" : "held";
        };
    }

    private static Duration parseTime(String milliseconds) {
        return Duration.ofMillis(Long.parseLong(milliseconds));
    }
}
