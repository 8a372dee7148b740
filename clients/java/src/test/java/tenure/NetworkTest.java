package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.ref.Reference;
import java.net.InetSocketAddress;
import java.net.ProxySelector;
import java.net.URI;
import java.net.http.HttpClient;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

final class NetworkTest extends Fixture {
    @Test
    void proxyOfTheBuilderOrOfTheVariableIsUsed() throws Exception {
        var proxy = own(new Proxy(server));
        var address = new InetSocketAddress("127.0.0.1", URI.create(proxy.url).getPort());
        own(builder(server.url)
                        .httpClient(HttpClient.newBuilder().proxy(ProxySelector.of(address)))
                        .build())
                .acquire("a")
                .close();
        own(new Tenure.Builder(Map.of("TENURE_PROXY", proxy.url))
                        .url(server.url)
                        .apiKey(Server.KEY)
                        .build())
                .acquire("a")
                .close();
        assertEquals(2, proxy.count("POST " + server.url + "/v1/release"));
    }

    @Test
    void proxyOfTheJvmIsUsedAndCloseLeavesNoThread() throws Exception {
        var proxy = own(new Proxy(server));
        proxy.rule = request -> proxy.requests.size() < 3 ? null : proxy.forward(request);
        runProgram(
                Closing.class,
                server.url,
                "-Dhttp.proxyHost=127.0.0.1",
                "-Dhttp.proxyPort=" + URI.create(proxy.url).getPort(),
                "-Dhttp.nonProxyHosts=");
        assertEquals(1, proxy.count("/v1/release"));
    }

    @Test
    void keyOfTheDataDirectoryGoesThroughNoProxy() throws Exception {
        var proxy = own(new Proxy(server));
        Files.writeString(directory.resolve("api-key"), Server.KEY);
        runProgram(LocalKey.class, server.url, "-Ddata=" + directory, "-Dproxy=" + proxy.url);
        assertEquals(0, proxy.count(Server.KEY));
    }

    @Test
    void hostNameWorksWithAnUnderscoreAndWhileDnsFails() throws Exception {
        Path hosts = Files.writeString(directory.resolve("hosts"), "127.0.0.1 lock_1 lock-1\n");
        runProgram(LosingDns.class, server.url, "-Djdk.net.hosts.file=" + hosts, "-Dsun.net.inetaddr.ttl=0");
    }

    @Test
    void tokenThatIsCutIsNoToken() {
        assertFalse(Response.parse(200, "lease=a\ntoken=47").has("token"));
    }

    /** Ends when the threads of its client have ended. */
    static final class Closing {
        public static void main(String[] arguments) throws InterruptedException {
            Tenure locks = Tenure.create();
            locks.acquire("a").close();
            locks.close();
            eventually(() -> Thread.getAllStackTraces().keySet().stream()
                    .noneMatch(thread -> thread.getName().matches("(tenure|HttpClient)-.*")));
            Reference.reachabilityFence(locks);
        }
    }

    static final class LocalKey {
        public static void main(String[] arguments) throws InterruptedException {
            String url = System.getProperty("proxy");
            var proxy = ProxySelector.of(
                    new InetSocketAddress("127.0.0.1", URI.create(url).getPort()));
            assertKeyIsMissing(builder(url).build());
            assertKeyIsMissing(
                    builder("").httpClient(HttpClient.newBuilder().proxy(proxy)).build());
            builder("").httpClient(HttpClient.newBuilder()).build().acquire("a").close();
            Tenure earlier = builder("").build();
            earlier.acquire("a").close();

            ProxySelector.setDefault(proxy);
            assertEquals(List.of(), earlier.holders("a"));
            assertKeyIsMissing(builder("").build());
            Tenure custom = builder("").httpClient(HttpClient.newBuilder()).build();
            // An HttpClient keeps the default that it was built with.
            ProxySelector.setDefault(null);
            assertKeyIsMissing(custom);
        }

        private static Tenure.Builder builder(String proxy) {
            return new Tenure.Builder(Map.of("TENURE_DATA", System.getProperty("data"), "TENURE_PROXY", proxy))
                    .url(System.getenv("TENURE_URL"))
                    .sessionTtl(LIMIT)
                    .connectTimeout(LIMIT);
        }

        private static void assertKeyIsMissing(Tenure client) {
            String message = assertThrows(RejectedException.class, () -> client.holders("a"))
                    .getMessage();
            assertTrue(message.contains("no API key"), message);
        }
    }

    static final class LosingDns {
        public static void main(String[] arguments) throws Exception {
            List<Grant> grants = new ArrayList<>();
            for (String host : List.of("lock_1", "lock-1")) {
                grants.add(Tenure.builder()
                        .url(System.getenv("TENURE_URL").replace("127.0.0.1", host))
                        .build()
                        .acquire(host));
            }
            Files.writeString(Path.of(System.getProperty("jdk.net.hosts.file")), "");
            grants.forEach(Grant::close);
        }
    }
}
