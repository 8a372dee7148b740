package example;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import org.springframework.stereotype.Component;
import tenure.Grant;
import tenure.Tenure;

/** Work that cannot be interrupted, and ends when the test says so. */
@Component
class Ledger {
    private final Tenure locks;
    private final CompletableFuture<Void> stopped = new CompletableFuture<>();

    Ledger(Tenure locks) {
        this.locks = locks;
    }

    /** Runs on a thread that Spring does not wait for, and outlasts the beginning of the client's close. */
    void book(Grant grant) {
        var endless = locks.acquireAsync(grant.name(), Tenure.FOREVER);
        System.out.println("> working");
        System.out.println("> " + grant.stopRequested().join().reason());
        stopped.complete(null);
        endless.exceptionally(closed -> null).join();
        System.out.println("> client is closing");
        awaitInput();
        System.out.println("> booked, valid: " + grant.isValid());
    }

    void close(Instant day) {
        System.out.println("closed " + day);
    }

    void sendInvoices(Grant grant) {
        System.out.println("> working");
        grant.stopRequested().join();
        stopped.join();
        awaitInput();
        locks.tryAcquire("mail").orElseThrow().close();
        System.out.println("> sent");
    }

    private static void awaitInput() {
        try {
            System.in.read();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
