package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.Shop;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Iterator;
import java.util.List;
import java.util.concurrent.locks.Lock;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import tenure.Tenure;

final class ApplicationTest extends Fixture {
    @Test
    void sigtermFreesNoLockUnderRunningWork() throws Exception {
        Process shop = startShop();
        try {
            Iterator<String> said = shop.inputReader()
                    .lines()
                    .peek(System.out::println)
                    .filter(line -> line.startsWith("> "))
                    .iterator();
            assertEquals(List.of("> working", "> working"), List.of(said.next(), said.next()));
            // Unlike Process.destroy, this leaves the pipes open.
            shop.toHandle().destroy();
            assertEquals("> closed", said.next());
            assertTrue(isHeld("invoices"));
            letWorkEnd(shop);
            assertEquals(List.of("> sent", "> client is closing"), List.of(said.next(), said.next()));
            assertTrue(isHeld("account/7"));
            letWorkEnd(shop);
            assertEquals("> booked, valid: true", said.next());
            shop.waitFor();
            assertFalse(isHeld("invoices") || isHeld("account/7"));
        } finally {
            shop.destroyForcibly();
        }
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
    void pageShowsTheServiceOfTheApplication() throws Exception {
        String source = Files.readString(Path.of("src/test/java/example/Billing.java"));
        assertTrue(Files.readString(Path.of("../../../docs/program/java.md"))
                .contains(source.substring(source.indexOf("@Service"))));
    }

    /** Without Spring Integration, which is optional. */
    private Process startShop() throws IOException {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        String path = Stream.of(System.getProperty("java.class.path").split(File.pathSeparator))
                .filter(entry -> !entry.contains("spring-integration"))
                .collect(Collectors.joining(File.pathSeparator));
        var command = new ProcessBuilder(
                java,
                "-XX:TieredStopAtLevel=1",
                "-cp",
                path,
                Shop.class.getName(),
                "--tenure.url=" + server.url(),
                "--tenure.api-key=" + server.apiKey(),
                "--tenure.session-ttl=5m",
                "--tenure.close-timeout=2m");
        return command.redirectErrorStream(true).start();
    }

    private static void letWorkEnd(Process shop) throws IOException {
        shop.getOutputStream().write('\n');
        shop.getOutputStream().flush();
    }
}
