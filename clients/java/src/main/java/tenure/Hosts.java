package tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketAddress;
import java.net.URI;
import java.net.UnknownHostException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

/**
 * Chooses where connections go: to the JVM's proxy if it has one. Otherwise the JDK would use only the first
 * IP address of a name, and none while DNS fails. Over plain HTTP, any other address can be named as the proxy, because
 * servers must accept a request with an absolute URL. HTTPS needs {@link PinnedHttps}.
 */
final class Hosts extends ProxySelector {
    static final List<Proxy> DIRECT = List.of(Proxy.NO_PROXY);
    private static final long LOOKUP_NANOS_MAX = TimeUnit.MILLISECONDS.toNanos(500);

    private final Map<String, List<InetAddress>> known = new ConcurrentHashMap<>();
    private final Map<String, Long> lookupStartNanos = new ConcurrentHashMap<>();
    /** The authorities that get no proxy, whatever the JVM chooses later. */
    private final Set<String> direct = ConcurrentHashMap.newKeySet();

    private volatile long round;

    /** Whether the JVM uses no proxy for this server. If so, that stays, because a request is built before it is routed. */
    boolean staysDirect(URI uri) {
        if (proxiesOfJvm(uri).equals(DIRECT)) {
            direct.add(uri.getAuthority());
        }
        return direct.contains(uri.getAuthority());
    }

    /** Each round through the list of servers uses the next IP address of each. */
    void setRound(long round) {
        this.round = round;
    }

    @Override
    public List<Proxy> select(URI uri) {
        Optional<InetAddress> ip = uri.getScheme().equals("http") ? otherIp(uri) : Optional.empty();
        int port = uri.getPort() < 0 ? 80 : uri.getPort();
        return ip.isEmpty()
                ? proxiesOfJvm(uri)
                : List.of(new Proxy(Proxy.Type.HTTP, new InetSocketAddress(ip.get(), port)));
    }

    /** The IP address for a request, unless the JDK finds that one itself or uses a proxy. */
    Optional<InetAddress> otherIp(URI uri) {
        if (!proxiesOfJvm(uri).equals(DIRECT)) {
            return Optional.empty();
        }
        boolean isResolved = refresh(uri.getHost());
        List<InetAddress> ips = known.get(uri.getHost());
        return Optional.ofNullable(ips).map(this::choose).filter(ip -> !isResolved || !ip.equals(ips.get(0)));
    }

    @Override
    public void connectFailed(URI uri, SocketAddress address, IOException failure) {
        // The failed request causes a move.
    }

    /** {@link URI} has no host if the name has an underscore, as those of containers do. Then the IP address is used. */
    URI uri(Address address, String path) throws UnknownHostException {
        String scheme = address.isTls() ? "https://" : "http://";
        URI uri = URI.create(scheme + address.authority() + address.path() + path);
        if (uri.getHost() != null) {
            return uri;
        }
        if (!refresh(address.host()) && !known.containsKey(address.host())) {
            throw new UnknownHostException(address.host());
        }
        String ip = choose(known.get(address.host())).getHostAddress();
        String host = ip.contains(":") ? "[" + ip + "]" : ip;
        return URI.create(scheme + host + ":" + address.port() + address.path() + path);
    }

    private List<Proxy> proxiesOfJvm(URI uri) {
        ProxySelector standard = ProxySelector.getDefault();
        return standard == null || direct.contains(uri.getAuthority()) ? DIRECT : standard.select(uri);
    }

    private InetAddress choose(List<InetAddress> ips) {
        return ips.get(Math.floorMod(round, ips.size()));
    }

    /** Returns false if DNS fails, or if another request has been waiting for it too long. */
    private boolean refresh(String host) {
        if (System.nanoTime() - lookupStartNanos.computeIfAbsent(host, key -> System.nanoTime()) > LOOKUP_NANOS_MAX) {
            return false;
        }
        try {
            known.put(host, List.of(InetAddress.getAllByName(host)));
            return true;
        } catch (UnknownHostException e) {
            return false;
        } finally {
            lookupStartNanos.remove(host);
        }
    }
}
