import andante.client.Client;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.FinishSlateRequest;
import andante.v1.FinishSlateResponse;
import andante.v1.GetScoresRequest;
import andante.v1.GetScoresResponse;
import io.grpc.Status;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;

/** Checks which node gets the calls for a listener's slates. */
final class Affinities {
    private static final Duration DEADLINE = Retries.DEADLINE;
    private static final List<String> LISTENERS = IntStream.range(0, 90).mapToObj(i -> "listener-" + i).toList();

    /** The addresses of the nodes that have got a call, in order. */
    private final List<String> called = new CopyOnWriteArrayList<>();
    private volatile String failing = "";
    private volatile Status failure = Status.UNAVAILABLE;
    private volatile String frozen = "";

    static void check() throws Exception {
        try (Prepared first = new Prepared(); Prepared second = new Prepared()) {
            // The last node is closed by the checks. Its name must be hashed as it was given.
            Prepared third = new Prepared();
            List<String> addresses = List.of(first.address, second.address, third.address.replace("127.0.0.1", "localhost"));
            try (Client client = Client.connectPlain(addresses)) {
                new Affinities().check(client, List.of(first, second, third), addresses);
            }
        }
    }

    private void check(Client client, List<Prepared> nodes, List<String> addresses) throws Exception {
        for (int i = 0; i < nodes.size(); i++) {
            String address = addresses.get(i);
            nodes.get(i).rule = (request, parent) -> answer(address, request);
        }
        // The listeners spread as soon as every node has passed its health check.
        Set<String> used = new HashSet<>();
        Callers.until(() -> {
            for (String listener : LISTENERS) {
                used.addAll(built(client, listener));
            }
            return used.size() == nodes.size();
        });
        for (String listener : LISTENERS) {
            client.buildSlateAsync(request(listener), 1, HoldOut.NONE, DEADLINE).join();
            client.buildOwnSlate(request(listener), 1, List.of(), HoldOut.NONE, DEADLINE);
            client.buildScoredSlate(request(listener), scores -> List.of("a"), List.of(), HoldOut.NONE, DEADLINE);
            Retries.check(built(client, listener), Collections.nCopies(5, preferred(addresses, listener).get(0)));
        }
        // A retry goes to the next best node, and the second call of a slate follows it.
        List<String> order = preferred(addresses, "anna");
        failing = order.get(0);
        client.buildScoredSlate(request("anna"), scores -> List.of("a"), List.of(), HoldOut.NONE, DEADLINE);
        client.buildSlateAsync(request("anna"), 1, HoldOut.NONE, DEADLINE).join();
        Retries.check(built(client, "anna"), IntStream.of(0, 1, 1, 0, 1, 0, 1).mapToObj(order::get).toList());
        failing = "";
        // Another node answers for a frozen one.
        frozen = order.get(0);
        Retries.check(client.buildSlate(request("anna"), 1, HoldOut.NONE, Duration.ofSeconds(6)).error().isEmpty(), true);
        Retries.check(called.subList(0, 2), order.subList(0, 2));
        frozen = "";
        called.clear();
        // An overloaded node gets no retry, and fewer calls until it has recovered.
        failing = order.get(0);
        failure = Status.RESOURCE_EXHAUSTED.withDescription("OVERLOADED");
        for (int i = 0; i < 100; i++) {
            Status status = client.buildSlate(request("anna"), 1, HoldOut.NONE, DEADLINE).error().orElseThrow().getStatus();
            Retries.check(status.getCode(), Status.Code.RESOURCE_EXHAUSTED);
        }
        Retries.check(Set.copyOf(called), Set.of(failing));
        Retries.check(called.size() < 50, true);
        failing = "";
        Callers.until(() -> IntStream.range(0, 100)
            .allMatch(i -> client.buildSlate(request("anna"), 1, HoldOut.NONE, DEADLINE).error().isEmpty()));
        called.clear();
        // Only the listeners of a dead node move.
        nodes.get(2).close();
        for (String listener : LISTENERS) {
            Retries.check(built(client, listener), preferred(addresses.subList(0, 2), listener).subList(0, 1));
        }
    }

    private Object answer(String address, Object request) {
        called.add(address);
        if (address.equals(failing)) {
            return failure;
        }
        if (address.equals(frozen)) {
            return Prepared.SILENCE;
        }
        if (request instanceof GetScoresRequest) {
            return GetScoresResponse.getDefaultInstance();
        }
        if (request instanceof FinishSlateRequest) {
            return FinishSlateResponse.getDefaultInstance();
        }
        return BuildSlateResponse.newBuilder().setKeptOwnSlate(true).build();
    }

    /** Builds a slate, and returns the nodes that have got a call since the last time. */
    private List<String> built(Client client, String listener) {
        client.buildSlate(request(listener), 1, HoldOut.NONE, DEADLINE);
        List<String> addresses = List.copyOf(called);
        called.clear();
        return addresses;
    }

    /** Orders the nodes by the rule that all languages share. */
    private static List<String> preferred(List<String> addresses, String listener) throws Exception {
        TreeMap<String, String> byHash = new TreeMap<>();
        for (String address : addresses) {
            byte[] text = (address + '\0' + listener).getBytes(StandardCharsets.UTF_8);
            byHash.put(HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(text)), address);
        }
        return new ArrayList<>(byHash.descendingMap().values());
    }

    private static RankRequest request(String listener) {
        return new RankRequest(listener, "radio", "SE").add("a", 1);
    }
}
