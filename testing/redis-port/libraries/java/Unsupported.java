import org.redisson.Redisson;
import org.redisson.api.RedissonClient;

/** Uses the object of Redisson that the argument names. */
final class Unsupported {
    public static void main(String[] arguments) {
        // The threads of the client would keep the process alive after an exception.
        try {
            use(Redisson.create(RedissonDriver.configure()), arguments[0]);
        } catch (RuntimeException error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    private static void use(RedissonClient client, String kind) {
        switch (kind) {
            case "fair-lock" -> client.getFairLock("job").lock();
            case "fenced-lock" -> client.getFencedLock("job").lock();
            case "read-lock" -> client.getReadWriteLock("job").readLock().lock();
            case "write-lock" -> client.getReadWriteLock("job").writeLock().lock();
            case "semaphore" -> {
                client.getSemaphore("job").trySetPermits(5);
                client.getSemaphore("job").tryAcquire();
            }
            default -> throw new IllegalArgumentException(kind);
        }
    }
}
