package andante.client;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ManagedChannel;
import io.grpc.MethodDescriptor;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.StreamObserver;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/**
 * Checks the health of each node over a connection of its own, so that the client avoids nodes that are starting,
 * stopping, frozen or cut off. gRPC for Java would notice a frozen node only after 13 seconds.
 */
final class Health {
    /** A node that does not answer within this time counts as frozen. */
    private static final long ANSWER_MS = 2_000;
    /** The encoded answer with the status SERVING. The request, which asks about the whole node, has no bytes. */
    private static final byte[] SERVING = {8, 1};

    private static final MethodDescriptor.Marshaller<byte[]> BYTES = new MethodDescriptor.Marshaller<>() {
        @Override
        public InputStream stream(byte[] message) {
            return new ByteArrayInputStream(message);
        }

        @Override
        public byte[] parse(InputStream message) {
            try {
                return message.readAllBytes();
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
    };
    private static final MethodDescriptor<byte[], byte[]> CHECK = MethodDescriptor.newBuilder(BYTES, BYTES)
        .setType(MethodDescriptor.MethodType.UNARY)
        .setFullMethodName("grpc.health.v1.Health/Check")
        .build();

    private final Function<InetSocketAddress, ManagedChannel> connect;
    private final Map<InetSocketAddress, Probe> probes = new HashMap<>();
    private List<InetSocketAddress> nodes = List.of();
    private Runnable changed = () -> {};
    private Runnable failed = () -> {};
    private boolean closed;

    /** Creates the checks. {@code connect} opens a channel to a single node. */
    Health(Function<InetSocketAddress, ManagedChannel> connect) {
        this.connect = connect;
    }

    /**
     * Checks these nodes from now on. Runs {@code changed} whenever the result of {@link #usable()} changes, and {@code
     * failed} whenever a node does not answer, because its name may have a new address.
     */
    synchronized void watch(List<InetSocketAddress> nodes, Runnable changed, Runnable failed) {
        this.failed = failed;
        this.nodes = nodes;
        this.changed = changed;
        probes.entrySet().removeIf(probe -> {
            boolean isGone = !nodes.contains(probe.getKey());
            if (isGone) {
                probe.getValue().channel.shutdownNow();
            }
            return isGone;
        });
        // With a single node there is nothing to choose.
        if (nodes.size() > 1 && !closed) {
            nodes.forEach(node -> probes.computeIfAbsent(node, address -> new Probe(connect.apply(address)).send()));
        }
    }

    /** Returns the nodes that passed their latest check, or all nodes if none did. */
    synchronized List<InetSocketAddress> usable() {
        List<InetSocketAddress> serving =
            nodes.stream().filter(node -> probes.containsKey(node) && probes.get(node).serves).toList();
        return serving.isEmpty() ? nodes : serving;
    }

    /** Returns a channel to each node. There are none if the client has only one node. */
    synchronized List<Channel> channels() {
        return probes.values().stream().<Channel>map(probe -> probe.channel).toList();
    }

    /** Starts a check of each node whose previous check has ended. */
    synchronized void check() {
        probes.values().stream().filter(probe -> !probe.isWaiting).forEach(Probe::send);
    }

    synchronized void close() {
        closed = true;
        watch(List.of(), () -> {}, () -> {});
    }

    private synchronized void record(Probe probe, boolean serves) {
        List<InetSocketAddress> before = usable();
        probe.isWaiting = false;
        probe.serves = serves;
        if (!usable().equals(before)) {
            changed.run();
        }
    }

    private final class Probe implements StreamObserver<byte[]> {
        final ManagedChannel channel;
        boolean isWaiting;
        boolean serves;

        Probe(ManagedChannel channel) {
            this.channel = channel;
        }

        Probe send() {
            isWaiting = true;
            channel.resetConnectBackoff();
            CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(ANSWER_MS, TimeUnit.MILLISECONDS);
            ClientCalls.asyncUnaryCall(channel.newCall(CHECK, options), new byte[0], this);
            return this;
        }

        @Override
        public void onNext(byte[] answer) {
            record(this, Arrays.equals(answer, SERVING));
        }

        @Override
        public void onError(Throwable error) {
            synchronized (Health.this) {
                record(this, false);
                failed.run();
            }
        }

        @Override
        public void onCompleted() {}
    }
}
