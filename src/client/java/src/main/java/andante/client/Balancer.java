package andante.client;

import io.grpc.Attributes;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.ClientInterceptors;
import io.grpc.ConnectivityState;
import io.grpc.ConnectivityStateInfo;
import io.grpc.EquivalentAddressGroup;
import io.grpc.LoadBalancer;
import io.grpc.LoadBalancerProvider;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Keeps one connection to each node, and uses the healthy ones in turn. Unlike gRPC's round robin, it lets a call name its
 * node, so the health checks need no connections of their own. A call with an {@link Affinity} goes to its listener's node.
 */
final class Balancer extends LoadBalancer {
    static final String POLICY = "andante_round_robin";
    /** The nodes that get ordinary calls. The list is empty until the client knows its cluster. */
    static final Attributes.Key<List<InetSocketAddress>> USABLE = Attributes.Key.create("andante-usable");
    /** A node's {@code host:port} in the form that all clients hash for an {@link Affinity}. */
    static final Attributes.Key<String> ADDRESS = Attributes.Key.create("andante-address");
    /** The node that must get a call, whether or not it is usable. */
    static final CallOptions.Key<SocketAddress> NODE = CallOptions.Key.create("andante-node");

    private final Helper helper;
    private final Map<SocketAddress, Subchannel> connections = new HashMap<>();
    /** What happens to a call for each node now. It is sent, waits for the connection, or fails. */
    private final Map<SocketAddress, PickResult> picks = new HashMap<>();
    private final Map<SocketAddress, String> addresses = new HashMap<>();
    private final Map<SocketAddress, Throttle> throttles = new HashMap<>();
    private final AtomicInteger turn = new AtomicInteger(ThreadLocalRandom.current().nextInt());
    private List<InetSocketAddress> usable = List.of();
    /** What happens to an ordinary call while no node is usable. */
    private PickResult withoutNodes = PickResult.withNoResult();

    private Balancer(Helper helper) {
        this.helper = helper;
    }

    /** Returns a view of the channel whose calls all go to one node. */
    static Channel only(Channel channel, SocketAddress node) {
        return ClientInterceptors.intercept(channel, new ClientInterceptor() {
            @Override
            public <Q, A> ClientCall<Q, A> interceptCall(MethodDescriptor<Q, A> method, CallOptions options, Channel next) {
                return next.newCall(method, options.withOption(NODE, node));
            }
        });
    }

    /** Newer versions of gRPC have deprecated this method, and older ones lack its successor. */
    @Override
    @SuppressWarnings("deprecation")
    public void handleResolvedAddresses(ResolvedAddresses resolved) {
        List<SocketAddress> nodes = resolved.getAddresses().stream().map(group -> group.getAddresses().get(0)).toList();
        for (SocketAddress node : List.copyOf(connections.keySet())) {
            if (!nodes.contains(node)) {
                connections.remove(node).shutdown();
                picks.remove(node);
                throttles.remove(node);
            }
        }
        for (SocketAddress node : nodes) {
            if (!connections.containsKey(node)) {
                connect(node);
            }
        }
        addresses.clear();
        for (EquivalentAddressGroup group : resolved.getAddresses()) {
            addresses.put(group.getAddresses().get(0), group.getAttributes().get(ADDRESS));
        }
        usable = resolved.getAttributes().get(USABLE);
        publish();
    }

    @Override
    public void handleNameResolutionError(Status error) {
        withoutNodes = PickResult.withError(error);
        publish();
    }

    @Override
    public void shutdown() {
        connections.values().forEach(Subchannel::shutdown);
        connections.clear();
    }

    private void connect(SocketAddress node) {
        Subchannel connection =
            helper.createSubchannel(CreateSubchannelArgs.newBuilder().setAddresses(new EquivalentAddressGroup(node)).build());
        connections.put(node, connection);
        throttles.put(node, new Throttle());
        picks.put(node, PickResult.withNoResult());
        connection.start(state -> {
            if (connections.get(node) == connection) {
                changed(node, connection, state);
            }
        });
        connection.requestConnection();
    }

    private void changed(SocketAddress node, Subchannel connection, ConnectivityStateInfo state) {
        switch (state.getState()) {
            case READY -> picks.put(node, PickResult.withSubchannel(connection));
            case TRANSIENT_FAILURE -> {
                picks.put(node, PickResult.withError(state.getStatus()));
                helper.refreshNameResolution();
            }
            case IDLE -> {
                picks.put(node, PickResult.withNoResult());
                helper.refreshNameResolution();
                connection.requestConnection();
            }
            default -> {
                // A node keeps its error while gRPC tries to connect again.
            }
        }
        publish();
    }

    private void publish() {
        List<PickResult> all = usable.isEmpty() ? List.of(withoutNodes) : usable.stream().map(picks::get).toList();
        List<PickResult> ready = all.stream().filter(pick -> pick.getSubchannel() != null).toList();
        if (!ready.isEmpty()) {
            helper.updateBalancingState(ConnectivityState.READY, picker(ready));
        } else if (all.stream().anyMatch(pick -> pick.getStatus().isOk())) {
            helper.updateBalancingState(ConnectivityState.CONNECTING, picker(List.of(PickResult.withNoResult())));
        } else {
            helper.updateBalancingState(ConnectivityState.TRANSIENT_FAILURE, picker(all));
        }
    }

    private SubchannelPicker picker(List<PickResult> ordinary) {
        Map<SocketAddress, PickResult> byNode = Map.copyOf(picks);
        Map<String, PickResult> readyByAddress = new HashMap<>();
        Map<String, Throttle> readyThrottles = new HashMap<>();
        for (InetSocketAddress node : usable) {
            if (picks.get(node).getSubchannel() != null) {
                readyByAddress.put(addresses.get(node), picks.get(node));
                readyThrottles.put(addresses.get(node), throttles.get(node));
            }
        }
        return new SubchannelPicker() {
            @Override
            public PickResult pickSubchannel(PickSubchannelArgs call) {
                SocketAddress node = call.getCallOptions().getOption(NODE);
                if (node != null) {
                    return byNode.getOrDefault(node, PickResult.withNoResult());
                }
                Affinity.Attempt attempt = call.getCallOptions().getOption(Affinity.KEY);
                if (attempt != null && !readyByAddress.isEmpty()) {
                    return attempt.choose(readyThrottles).map(readyByAddress::get).orElse(PickResult.withDrop(Throttle.SKIPPED));
                }
                return ordinary.get(Math.floorMod(turn.getAndIncrement(), ordinary.size()));
            }
        };
    }

    /** Makes the policy known to gRPC. */
    static final class Provider extends LoadBalancerProvider {
        @Override
        public boolean isAvailable() {
            return true;
        }

        @Override
        public int getPriority() {
            return 0;
        }

        @Override
        public String getPolicyName() {
            return POLICY;
        }

        @Override
        public LoadBalancer newLoadBalancer(Helper helper) {
            return new Balancer(helper);
        }
    }
}
