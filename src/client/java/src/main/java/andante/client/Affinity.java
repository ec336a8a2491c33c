package andante.client;

import io.grpc.CallOptions;
import java.util.Collection;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/**
 * Chooses the nodes for one slate by rendezvous hashing, as the Rust and Python clients do. All calls for one listener
 * then reach one node, whose memory of its own placements keeps the frequency caps.
 */
final class Affinity {
    static final CallOptions.Key<Affinity> KEY = CallOptions.Key.create("andante-affinity");

    private final String listenerId;
    private final Set<String> failed = new HashSet<>();
    private String chosen = "";

    Affinity(String listenerId) {
        this.listenerId = listenerId;
    }

    /** Returns the address with the highest hash among those that have not failed. If all have, it starts over. */
    synchronized String choose(Collection<String> addresses) {
        if (failed.containsAll(addresses)) {
            failed.clear();
        }
        List<String> untried = addresses.stream().filter(address -> !failed.contains(address)).toList();
        chosen = Collections.max(untried, (one, other) -> Long.compareUnsigned(hash(one), hash(other)));
        return chosen;
    }

    /** Notes that the attempt on the latest choice has failed. */
    synchronized void recordFailure() {
        failed.add(chosen);
    }

    private long hash(String address) {
        return HoldOut.hash(listenerId, address);
    }
}
