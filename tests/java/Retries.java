import andante.client.Client;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Slate;
import andante.v1.BuildSlateResponse;
import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import andante.v1.OutcomeStatus;
import andante.v1.ReportResponse;
import io.grpc.Status;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** What the client repeats, and what it makes of the answers: against a server with prepared ones. */
final class Retries {
    /** Only a bug takes longer. */
    static final Duration DEADLINE = Duration.ofSeconds(30);

    public static void main(String[] args) throws Exception {
        BuildSlateResponse built = BuildSlateResponse.getDefaultInstance();
        // A request is repeated unchanged, whether or not a node has worked on it.
        Object draining = Prepared.refusal(Status.UNAVAILABLE, "DRAINING");
        try (Prepared node = new Prepared(draining, Status.UNAVAILABLE, built)) {
            check(slate(node.client, "anna", DEADLINE).error(), Optional.empty());
            check(node.slates, Collections.nCopies(3, node.slates.get(0)));
        }
        // A header goes with every attempt of the client that has it.
        try (Prepared node = new Prepared(Status.UNAVAILABLE, built, built)) {
            slate(node.client.withHeader("traceparent", "old").withHeader("Traceparent", "new"), "anna", DEADLINE);
            slate(node.client, "anna", DEADLINE);
            check(node.traceParents, List.of("new", "new"));
            node.client.withHeader("Authorization", "mine");
            throw new AssertionError("the header was accepted");
        } catch (IllegalArgumentException e) {
            check(e.getMessage(), "the header \"Authorization\" is invalid: the client sets it itself");
        }
        // What is refused is not repeated.
        try (Prepared node = new Prepared(Status.INVALID_ARGUMENT)) {
            Status status = slate(node.client, "anna", DEADLINE).error().orElseThrow().getStatus();
            check(List.of(status.getCode(), node.slates.size()), List.of(Status.Code.INVALID_ARGUMENT, 1));
        }
        // Events are reported until their fate is known; "+": an earlier try may have counted it.
        report(List.of(results("BILLED", "RECORDED")), "BILLED", "RECORDED");
        report(List.of(results("BILLED", "UNAVAILABLE"), results("BILLED")), "BILLED", "BILLED");
        report(List.of(results("UNKNOWN", "BILLED"), results("DUPLICATE")), "DUPLICATE+", "BILLED");
        report(List.of(Status.UNAVAILABLE, results("DUPLICATE", "BILLED")), "DUPLICATE+", "BILLED+");
        // A node that has come back in another cluster does nothing, wherever the client meets it.
        String ours = "a".repeat(32);
        List<Object> replies = Collections.nCopies(12, built);
        try (Prepared wrong = new Prepared("b".repeat(32), replies);
                Prepared second = new Prepared(ours, replies);
                Prepared third = new Prepared(ours, replies)) {
            List<Prepared> nodes = List.of(wrong, second, third);
            List<String> addresses = nodes.stream().map(node -> node.address).collect(Collectors.toList());
            try (Client client = Client.connectPlain(addresses)) {
                for (int i = 0; i < 12; i++) {
                    check(slate(client, "listener-" + i, DEADLINE).error(), Optional.empty());
                }
            }
            check(wrong.slates, List.of());
            // Calls and health checks share one connection.
            check(List.of(second.connections.size(), third.connections.size()), List.of(1, 1));
            // Nothing was done twice, and no placement was given up.
            check(nodes.stream().mapToInt(node -> node.slates.size()).sum(), 12);
            // Without a majority, the client uses neither cluster.
            try (Client client = Client.connectPlain(addresses.subList(0, 2))) {
                check(slate(client, "anna", Duration.ofSeconds(3)).error().isPresent(), true);
                check(nodes.stream().mapToInt(node -> node.slates.size()).sum(), 12);
            }
        }
        // Addresses without a port are told at once.
        try (Client client = Client.connectPlain(List.of("node-1.example"))) {
            throw new AssertionError("it was accepted: " + client);
        } catch (IllegalArgumentException e) {
            check(e.getMessage().contains("write host:port"), true);
        }
        // So are wrong tokens; a line end is none.
        for (String token : List.of("two words", "secret\n")) {
            try (Client client = Client.connect(List.of("127.0.0.1:1"), new byte[0], token)) {
                throw new AssertionError("it was accepted: " + client);
            } catch (IllegalArgumentException e) {
                check(e.getMessage().contains("token"), token.contains(" "));
            }
        }
        // Without a node, the error says why as soon as the first connection has failed.
        Callers.until(() -> {
            // A client repeats the error that began its outage, so each round needs a new one.
            try (Client client = Client.connectPlain(List.of("127.0.0.1:1"))) {
                return slate(client, "anna", Callers.BRIEF).error().orElseThrow().getMessage().contains("refused");
            }
        });
        System.out.println("passed");
    }

    static Slate slate(Client client, String listener, Duration deadline) {
        return client.buildSlate(new RankRequest(listener, "radio", "SE").add("a", 1.0), 1, HoldOut.NONE, deadline);
    }

    private static void report(List<Object> answers, String... expected) throws Exception {
        try (Prepared node = new Prepared(answers.toArray())) {
            OutcomeEvent event = OutcomeEvent.getDefaultInstance();
            Stream<OutcomeResult> told = node.client.report(List.of(event, event), DEADLINE).stream();
            check(told.map(Retries::text).collect(Collectors.toList()), List.of(expected));
        }
    }

    private static String text(OutcomeResult result) {
        return result.getStatus().name().replace("OUTCOME_STATUS_", "") + (result.getRetried() ? "+" : "");
    }

    private static ReportResponse results(String... names) {
        ReportResponse.Builder response = ReportResponse.newBuilder();
        for (String name : names) {
            response.addResultsBuilder().setStatus(OutcomeStatus.valueOf("OUTCOME_STATUS_" + name));
        }
        return response.build();
    }

    static void check(Object seen, Object expected) {
        if (!seen.equals(expected)) {
            throw new AssertionError(seen + " instead of " + expected);
        }
    }
}
