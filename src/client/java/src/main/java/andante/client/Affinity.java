package andante.client;

import io.grpc.CallOptions;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/**
 * Chooses the nodes for one slate by rendezvous hashing, as the Rust and Python clients do. All calls for one listener
 * then reach one node, whose memory of its own placements keeps the frequency caps.
 */
final class Affinity {
    static final CallOptions.Key<Attempt> KEY = CallOptions.Key.create("andante-attempt");

    private final String listenerId;
    private final Set<String> failed = new HashSet<>();
    /** The addresses of the nodes that were ready at the latest choice. */
    private Set<String> ready = Set.of();
    /** Whether a call for this slate has been answered. Skipping the next one would waste it. */
    private boolean isBegun;

    Affinity(String listenerId) {
        this.listenerId = listenerId;
    }

    /** Returns whether a node is ready that has not failed. */
    synchronized boolean hasAnother() {
        return !failed.containsAll(ready);
    }

    /** One attempt. The balancer gives it a node, in whose throttle it then counts until it ends. */
    final class Attempt {
        private String address = "";
        private Throttle throttle;
        private long begunNs;
        private boolean hasEnded;

        /**
         * Returns the address with the highest hash among those that have not failed. If all have, it starts over. It
         * returns nothing if that node's throttle has no room.
         */
        Optional<String> choose(Map<String, Throttle> nodes) {
            synchronized (Affinity.this) {
                // gRPC chooses again if a connection closes before the call is sent.
                release(Status.UNAVAILABLE.asRuntimeException());
                ready = nodes.keySet();
                if (!hasAnother()) {
                    failed.clear();
                }
                List<String> untried = ready.stream().filter(node -> !failed.contains(node)).toList();
                address = Collections.max(untried, (one, other) -> Long.compareUnsigned(hash(one), hash(other)));
                if (hasEnded || !nodes.get(address).begin(isBegun)) {
                    return Optional.empty();
                }
                throttle = nodes.get(address);
                begunNs = System.nanoTime();
                return Optional.of(address);
            }
        }

        /** Returns whether the node may be frozen. If so, further attempts avoid it. */
        boolean suspect() {
            synchronized (Affinity.this) {
                boolean mayBeFrozen = throttle != null && throttle.mayBeFrozen(begunNs);
                if (mayBeFrozen) {
                    failed.add(address);
                }
                return mayBeFrozen;
            }
        }

        /** Ends the attempt. The error is null if it was answered. */
        void end(StatusRuntimeException error) {
            synchronized (Affinity.this) {
                hasEnded = true;
                release(error);
                if (error == null) {
                    isBegun = true;
                    failed.remove(address);
                } else {
                    failed.add(address);
                }
            }
        }

        private void release(StatusRuntimeException error) {
            if (throttle != null) {
                throttle.end(begunNs, error);
                throttle = null;
            }
        }
    }

    private long hash(String address) {
        return HoldOut.hash(listenerId, address);
    }
}
