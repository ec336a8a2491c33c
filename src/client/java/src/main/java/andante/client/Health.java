package andante.client;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/**
 * Checks the health of each node, so that the client avoids nodes that are starting, stopping, frozen, cut off or in
 * another cluster. gRPC for Java would notice a frozen node only after 13 seconds.
 */
final class Health {
    /** A node that does not answer within this time counts as frozen. */
    private static final long ANSWER_MS = 2_000;
    /** The time between two lookups of the names. The JVM also keeps each answer, by default for 30 seconds. */
    private static final long LOOK_UP_EVERY_NS = TimeUnit.SECONDS.toNanos(5);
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

    private final Function<InetSocketAddress, Channel> connect;
    private final Map<InetSocketAddress, Probe> probes = new HashMap<>();
    private List<InetSocketAddress> nodes = List.of();
    private Runnable changed = () -> {};
    private Runnable lookUp = () -> {};
    private long lookedUpNs = System.nanoTime();
    private final Home home;
    private boolean isChosen;
    private boolean closed;

    /** Creates the checks. {@code connect} returns a channel to a single node. */
    Health(Function<InetSocketAddress, Channel> connect, Home home) {
        this.connect = connect;
        this.home = home;
    }

    /**
     * Checks these nodes from now on. Runs {@code changed} whenever the result of {@link #usable()} changes, and {@code
     * lookUp} regularly and whenever a node does not answer, because a name may have new addresses.
     */
    synchronized void watch(List<InetSocketAddress> nodes, Runnable changed, Runnable lookUp) {
        this.lookUp = lookUp;
        this.lookedUpNs = System.nanoTime();
        this.nodes = nodes;
        this.changed = changed;
        probes.keySet().retainAll(nodes);
        // With a single node there is nothing to choose.
        if (nodes.size() > 1 && !closed) {
            nodes.forEach(node -> probes.computeIfAbsent(node, address -> new Probe(connect.apply(address)).send()));
        }
    }

    /**
     * Before the first call, waits until most nodes have named the same cluster or all checks have ended. Returns false if
     * two clusters have equally many nodes.
     */
    synchronized boolean chooseCluster() throws InterruptedException {
        long untilNs = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(ANSWER_MS);
        while (!isChosen) {
            Map<InetSocketAddress, String> named = new HashMap<>();
            probes.forEach((node, probe) -> named.compute(node, (key, none) -> probe.cluster));
            List<Integer> counts = named.values().stream().distinct()
                .map(cluster -> Collections.frequency(named.values(), cluster)).sorted(Collections.reverseOrder()).toList();
            boolean hasMajority = !counts.isEmpty() && 2 * counts.get(0) > probes.size();
            long leftNs = untilNs - System.nanoTime();
            if (!hasMajority && leftNs > 0 && !closed && probes.values().stream().anyMatch(probe -> !probe.hasEnded)) {
                TimeUnit.NANOSECONDS.timedWait(this, leftNs);
            } else if (counts.size() > 1 && counts.get(0).equals(counts.get(1))) {
                return false;
            } else {
                home.choose(named);
                isChosen = true;
            }
        }
        return true;
    }

    synchronized boolean isChosen() {
        return isChosen;
    }

    /** Returns the nodes that passed their latest check, or all nodes if none did. */
    synchronized List<InetSocketAddress> usable() {
        List<InetSocketAddress> serving = nodes.stream().filter(node -> {
            Probe probe = probes.get(node);
            return probe != null && probe.serves && !home.lacks(probe.cluster);
        }).toList();
        return serving.isEmpty() ? nodes : serving;
    }

    /** Returns a channel to each node. There are none if the client has only one node. */
    synchronized List<Channel> channels() {
        return probes.values().stream().map(probe -> probe.channel).toList();
    }

    /** Starts a check of each node whose previous check has ended. */
    synchronized void check() {
        probes.values().stream().filter(probe -> !probe.isWaiting).forEach(Probe::send);
        if (System.nanoTime() - lookedUpNs >= LOOK_UP_EVERY_NS) {
            lookedUpNs = System.nanoTime();
            lookUp.run();
        }
    }

    synchronized void close() {
        closed = true;
        watch(List.of(), () -> {}, () -> {});
    }

    private synchronized void record(Probe probe, boolean serves, String cluster) {
        List<InetSocketAddress> before = usable();
        probe.isWaiting = false;
        probe.hasEnded = true;
        probe.serves = serves;
        probe.cluster = cluster;
        notifyAll();
        if (isChosen && !usable().equals(before)) {
            changed.run();
        }
    }

    private final class Probe {
        final Channel channel;
        boolean isWaiting;
        boolean hasEnded;
        boolean serves;
        /** The cluster that the node named in its latest answer, or null. */
        String cluster;

        Probe(Channel channel) {
            this.channel = channel;
        }

        Probe send() {
            isWaiting = true;
            CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(ANSWER_MS, TimeUnit.MILLISECONDS);
            ClientCall<byte[], byte[]> call = channel.newCall(CHECK, options);
            call.start(new Answer(this), new Metadata());
            call.request(1);
            call.sendMessage(new byte[0]);
            call.halfClose();
            return this;
        }
    }

    /** Collects the answer to one check. */
    private final class Answer extends ClientCall.Listener<byte[]> {
        private final Probe probe;
        private boolean serves;
        private String cluster;

        Answer(Probe probe) {
            this.probe = probe;
        }

        @Override
        public void onHeaders(Metadata headers) {
            cluster = headers.get(Home.CLUSTER);
        }

        @Override
        public void onMessage(byte[] answer) {
            serves = Arrays.equals(answer, SERVING);
        }

        @Override
        public void onClose(Status status, Metadata trailers) {
            synchronized (Health.this) {
                record(probe, serves && status.isOk(), cluster == null ? trailers.get(Home.CLUSTER) : cluster);
                if (!status.isOk()) {
                    lookUp.run();
                }
            }
        }
    }
}
