package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.math.BigDecimal;
import java.net.URLEncoder;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** One request, which is sent again after each failure until a deadline. */
final class Call {
    private final Servers servers;
    private final String path;
    private final String form;
    private final long deadlineNanos;
    private int failures;
    private boolean mayHaveRun;

    Call(Servers servers, String path, String form, long deadlineNanos) {
        this.servers = servers;
        this.path = path;
        this.form = form;
        this.deadlineNanos = deadlineNanos;
    }

    /** 50 ms, doubled for each earlier failure up to 1 s. A random number from 0 to 1 takes off up to half. */
    static long backoffNanos(int failures, double random) {
        return (long) (Math.min(50e6 * Math.pow(2, failures), 1e9) * (1 - random / 2));
    }

    static long backoffNanos(int failures) {
        return backoffNanos(failures, ThreadLocalRandom.current().nextDouble());
    }

    /** A further field of a form. */
    static String field(String name, String value) {
        return "&" + name + "=" + URLEncoder.encode(value, UTF_8);
    }

    static String seconds(long nanos) {
        return BigDecimal.valueOf(TimeUnit.NANOSECONDS.toMillis(nanos + 999_999), 3)
                .toPlainString();
    }

    /** Sends until there is a response. Each attempt takes a permit. */
    Response send(Semaphore permits, String moreFields, long holdNanos) throws InterruptedException {
        while (true) {
            try {
                return attempt(permits, moreFields, holdNanos);
            } catch (Servers.Failure failure) {
                retryAfter(failure);
            }
        }
    }

    Response attempt(Semaphore permits, String moreFields, long holdNanos)
            throws Servers.Failure, InterruptedException {
        long patienceNanos = Math.max(deadlineNanos - System.nanoTime(), Servers.RESPONSE_NANOS_MAX);
        if (!permits.tryAcquire(patienceNanos, TimeUnit.NANOSECONDS)) {
            throw new Servers.Failure("earlier requests have no response", null, false, false);
        }
        try {
            Response response = servers.send(servers.route(), path, form + moreFields, holdNanos);
            if (response.isSuccess() || response.text("code").equals("waiting")) {
                mayHaveRun = true;
                failures = 0;
            }
            // The request may have been executed although a proxy has replaced the response, or after a bug.
            mayHaveRun |= response.status >= 500 || response.text("code").isEmpty();
            return response;
        } catch (InterruptedException e) {
            mayHaveRun = true;
            throw e;
        } finally {
            permits.release();
        }
    }

    /** Pauses before the next attempt, or gives up. */
    void retryAfter(Servers.Failure failure) throws InterruptedException {
        mayHaveRun |= failure.mayHaveRun;
        if (deadlineNanos - System.nanoTime() <= 0) {
            throw mayHaveRun
                    ? new OutcomeUnknownException(failure.getMessage(), failure.getCause())
                    : new UnavailableException(failure.getMessage(), failure.getCause());
        }
        pauseAfter(failure);
    }

    void pauseAfter(Servers.Failure failure) throws InterruptedException {
        if (failure.needsPause) {
            TimeUnit.NANOSECONDS.sleep(Math.min(backoffNanos(failures++), deadlineNanos - System.nanoTime()));
        }
    }

    boolean mayHaveRun() {
        return mayHaveRun;
    }
}
