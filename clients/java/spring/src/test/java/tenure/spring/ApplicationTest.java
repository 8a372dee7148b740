package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.Shop;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.Lock;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import tenure.Tenure;

final class ApplicationTest extends Fixture {
    @Test
    void sigtermFreesNoLockUnderRunningWork() throws Exception {
        assertFreesNoLockUnderRunningWork("TERM");
    }

    @Test
    void sigintFreesNoLockUnderRunningWork() throws Exception {
        assertFreesNoLockUnderRunningWork("INT");
    }

    @Test
    void adaptersUseTheApplicationsOwnClient() {
        try (var context = new AnnotationConfigApplicationContext()) {
            context.registerBean("own", Tenure.class, () -> locks);
            context.register(TenureAutoConfiguration.class);
            context.refresh();
            Lock lock = context.getBean(TenureLockRegistry.class).obtain(42);
            lock.lock();
            assertTrue(isHeld("42"));
            lock.unlock();
        }
    }

    @Test
    void propertiesShowNoMisplacedSecret() {
        var properties = new TenureProperties("postgres://me:secret@db", null, "secret\0", null, null, null, null);
        String shown = properties + " " + assertThrows(InvalidPathException.class, properties::toBuilder);
        assertTrue(shown.contains("tenure.api-key-file") && !shown.contains("secret"), shown);
    }

    @Test
    void pageShowsTheServiceOfTheApplication() throws Exception {
        String source = Files.readString(Path.of("src/test/java/example/Billing.java"));
        assertTrue(Files.readString(Path.of("../../../docs/program/java.md"))
                .contains(source.substring(source.indexOf("@Service"))));
    }

    private void assertFreesNoLockUnderRunningWork(String signal) throws Exception {
        try (Program shop = startShop()) {
            assertEquals(List.of("working", "working"), List.of(shop.nextReport(), shop.nextReport()));
            shop.signal(signal);
            assertEquals("closed", shop.nextReport());
            assertTrue(isHeld("invoices"));
            shop.send("");
            assertEquals(List.of("sent", "client is closing"), List.of(shop.nextReport(), shop.nextReport()));
            assertTrue(isHeld("account/7"));
            shop.send("");
            assertEquals("booked, valid: true", shop.nextReport());
            shop.awaitExit();
            assertFalse(isHeld("invoices") || isHeld("account/7"));
        }
    }

    private Program startShop() throws IOException {
        return Program.startJava(
                Map.of(),
                Shop.class,
                "--tenure.url=" + server.url(),
                "--tenure.api-key=" + server.apiKey(),
                "--tenure.session-ttl=5m",
                "--tenure.close-timeout=2m");
    }
}
