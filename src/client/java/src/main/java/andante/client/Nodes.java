package andante.client;

import com.google.common.net.InetAddresses;
import io.grpc.Attributes;
import io.grpc.EquivalentAddressGroup;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.Status;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URLEncoder;
import java.net.UnknownHostException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;

/** Resolves several names and IP addresses for one channel. gRPC's own resolvers accept only one name. */
final class Nodes extends NameResolverProvider {
    private static final String SCHEME = "andante";

    /** The health checks of the open clients, by the authority in their targets. gRPC gives a resolver only the target. */
    private static final Map<String, Health> CHECKS = new ConcurrentHashMap<>();

    /** Returns a channel target for those of the addresses that pass their health check. Call {@link #forget} later. */
    static String target(List<String> addresses, Health health) {
        String path = URI.create(target(addresses)).getRawPath();
        String id = UUID.randomUUID().toString();
        CHECKS.put(id, health);
        return SCHEME + "://" + id + path;
    }

    static void forget(Health health) {
        CHECKS.values().remove(health);
    }

    /** Returns a channel target for these addresses, each given as {@code host:port}. */
    private static String target(List<String> addresses) {
        if (addresses.isEmpty()) {
            throw new IllegalArgumentException("no address is given");
        }
        for (String address : addresses) {
            if (!address.matches("(\\[[\\w:.%]+]|[^:/\\s,]+):\\d{1,5}") || port(address) > 65_535) {
                throw new IllegalArgumentException(
                    "invalid address \"" + address + "\": write host:port, for example node-1.example:7400");
            }
        }
        return SCHEME + ":///" + URLEncoder.encode(String.join(",", addresses), StandardCharsets.UTF_8);
    }

    @Override
    protected boolean isAvailable() {
        return true;
    }

    /** Returns the lowest priority, so that the program's other channels keep their default resolver. */
    @Override
    protected int priority() {
        return 0;
    }

    @Override
    public String getDefaultScheme() {
        return SCHEME;
    }

    @Override
    public NameResolver newNameResolver(URI target, NameResolver.Args args) {
        if (!SCHEME.equals(target.getScheme())) {
            return null;
        }
        Health health = CHECKS.get(target.getAuthority());
        return new Resolver(target.getPath().substring(1).split(","), args.getOffloadExecutor(), health);
    }

    private static int port(String address) {
        return Integer.parseInt(address.substring(address.lastIndexOf(':') + 1));
    }

    private static final class Resolver extends NameResolver {
        private final String[] addresses;
        private final Executor executor;
        private final Health health;
        private final AtomicBoolean resolving = new AtomicBoolean();
        private Listener listener;
        /** The nodes that the channel knows. The lock of {@code health} guards the list. */
        private List<InetSocketAddress> published = List.of();

        Resolver(String[] addresses, Executor executor, Health health) {
            this.health = health;
            this.addresses = addresses;
            this.executor = executor;
        }

        @Override
        public String getServiceAuthority() {
            return SCHEME;
        }

        @Override
        public void start(Listener listener) {
            this.listener = listener;
            refresh();
        }

        /** Resolves the addresses again. The channel calls this whenever a connection fails, and the health checks do so regularly. */
        @Override
        public void refresh() {
            if (resolving.compareAndSet(false, true)) {
                executor.execute(this::resolve);
            }
        }

        @Override
        public void shutdown() {}

        private void resolve() {
            List<InetSocketAddress> found = new ArrayList<>();
            Map<InetSocketAddress, String> texts = new HashMap<>();
            UnknownHostException unknown = null;
            for (String address : addresses) {
                String host = address.substring(0, address.lastIndexOf(':'));
                try {
                    InetAddress[] ips = InetAddress.getAllByName(host);
                    // As in the other clients, only a name of several nodes is replaced by their IP addresses.
                    boolean isOneNode = ips.length == 1 || host.equals("localhost");
                    for (InetAddress ip : ips) {
                        InetSocketAddress node = new InetSocketAddress(ip, port(address));
                        found.add(node);
                        texts.put(node, isOneNode ? address : InetAddresses.toUriString(ip) + ":" + port(address));
                    }
                } catch (UnknownHostException e) {
                    // One unknown name is not an error, because any other node can answer.
                    unknown = e;
                }
            }
            if (found.isEmpty()) {
                String text = "could not resolve any of these addresses: " + String.join(", ", addresses);
                listener.onError(Status.UNAVAILABLE.withDescription(text).withCause(unknown));
            } else {
                publishUsable(found, texts);
            }
            resolving.set(false);
        }

        private void publishUsable(List<InetSocketAddress> found, Map<InetSocketAddress, String> texts) {
            // The lock keeps an older list from overtaking a newer one.
            synchronized (health) {
                health.watch(found, () -> publish(found, texts, health.usable()), this::refresh);
                if (!health.isChosen() && !found.equals(published)) {
                    // The checks need their connections to find out which cluster most nodes belong to.
                    publish(found, texts, List.of());
                }
                try {
                    if (health.chooseCluster()) {
                        publish(found, texts, health.usable());
                    } else {
                        listener.onError(Status.UNAVAILABLE.withDescription("the addresses belong to different clusters, "
                            + "and neither has most of them. `andante cluster status` shows which is which"));
                    }
                } catch (InterruptedException e) {
                    Thread.currentThread().interrupt();
                }
            }
        }

        private void publish(
                List<InetSocketAddress> nodes, Map<InetSocketAddress, String> texts, List<InetSocketAddress> usable) {
            published = nodes;
            List<EquivalentAddressGroup> groups = new ArrayList<>();
            for (InetSocketAddress node : nodes) {
                Attributes address = Attributes.newBuilder().set(Balancer.ADDRESS, texts.get(node)).build();
                groups.add(new EquivalentAddressGroup(node, address));
            }
            listener.onAddresses(groups, Attributes.newBuilder().set(Balancer.USABLE, usable).build());
        }
    }
}
