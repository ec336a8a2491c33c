package andante.client;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.ForwardingClientCall.SimpleForwardingClientCall;
import io.grpc.ForwardingClientCallListener.SimpleForwardingClientCallListener;
import io.grpc.Grpc;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.net.SocketAddress;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;

/**
 * Keeps a client with one cluster.
 *
 * <p>A node that restarts without its data volume may form a new cluster at its old address. That cluster knows none of
 * the campaigns and tokens. Every reply therefore names its cluster, and every call names the cluster that it is meant
 * for. A node refuses a call that is meant for another cluster.
 *
 * <p>The client adopts the cluster of the first reply. That reply may come from the faulty node, so the client switches
 * if more nodes name another cluster in their own first reply.
 */
final class Home implements ClientInterceptor {
    static final Metadata.Key<String> CLUSTER =
        Metadata.Key.of("andante-cluster", Metadata.ASCII_STRING_MARSHALLER);

    private final Map<SocketAddress, String> first = new HashMap<>();
    /** The cluster that calls are meant for. It is null until a node has replied. */
    private volatile String cluster;

    /** Adopts the cluster that most nodes name, before the first call. */
    synchronized void choose(Map<? extends SocketAddress, String> named) {
        first.putAll(named);
        cluster = named.values().stream().max(Comparator.comparingInt(this::beganIn)).orElse(cluster);
    }

    /** Returns whether a node that names this cluster belongs to another one. */
    boolean lacks(String named) {
        return named != null && cluster != null && !named.equals(cluster);
    }

    private synchronized void learn(String named, SocketAddress node) {
        if (named == null || node == null) {
            return;
        }
        first.putIfAbsent(node, named);
        if (cluster == null || beganIn(named) > beganIn(cluster)) {
            cluster = named;
        }
    }

    private int beganIn(String cluster) {
        return Collections.frequency(first.values(), cluster);
    }

    @Override
    public <Q, A> ClientCall<Q, A> interceptCall(MethodDescriptor<Q, A> method, CallOptions options, Channel next) {
        // The health checks must reach the nodes of every cluster.
        if (options.getOption(Balancer.NODE) != null) {
            return next.newCall(method, options);
        }
        return new SimpleForwardingClientCall<>(next.newCall(method, options)) {
            @Override
            public void start(Listener<A> listener, Metadata headers) {
                String meant = cluster;
                if (meant != null) {
                    headers.put(CLUSTER, meant);
                }
                super.start(new SimpleForwardingClientCallListener<>(listener) {
                    @Override
                    public void onHeaders(Metadata head) {
                        learn(head.get(CLUSTER), node());
                        super.onHeaders(head);
                    }

                    /** An error reply has no separate headers, so the cluster's id is in the trailers. */
                    @Override
                    public void onClose(Status status, Metadata trailers) {
                        learn(trailers.get(CLUSTER), node());
                        super.onClose(status, trailers);
                    }
                }, headers);
            }

            private SocketAddress node() {
                return getAttributes().get(Grpc.TRANSPORT_ATTR_REMOTE_ADDR);
            }
        };
    }
}
