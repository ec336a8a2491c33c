import andante.client.Client;
import andante.v1.Candidate;
import andante.v1.ClaimRequest;
import andante.v1.ClaimResponse;
import andante.v1.Offer;
import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import andante.v1.OutcomeStatus;
import andante.v1.ReportResponse;
import andante.v1.ScoreRequest;
import andante.v1.ScoreResponse;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** What the client repeats, and what it makes of the answers: against a server with prepared ones. */
final class Retries {
    /** Only a bug takes longer. */
    static final Duration DEADLINE = Duration.ofSeconds(30);

    public static void main(String[] args) throws Exception {
        ScoreRequest request = ScoreRequest.newBuilder()
            .setOffers(true)
            .setSlateLength(1)
            .addCandidates(Candidate.newBuilder().setTrackId("t"))
            .build();
        ScoreResponse lifted =
            ScoreResponse.newBuilder().addOffers(Offer.newBuilder().setTrackId("t").setScore(0.5)).build();
        // A request for offers is repeated unchanged, whether or not a node has worked on it.
        Object draining = Prepared.refusal(Status.UNAVAILABLE, "DRAINING");
        try (Prepared node = new Prepared(draining, Status.UNAVAILABLE, lifted)) {
            check(node.client.score(request, DEADLINE), lifted);
            check(node.scores, Collections.nCopies(3, request));
        }
        // A header goes with every attempt of the client that has it.
        try (Prepared node = new Prepared(Status.UNAVAILABLE, lifted, lifted)) {
            node.client.withHeader("traceparent", "old").withHeader("Traceparent", "new").score(request, DEADLINE);
            node.client.score(request, DEADLINE);
            check(node.traceParents, List.of("new", "new"));
            node.client.withHeader("Authorization", "mine");
            throw new AssertionError("the header was accepted");
        } catch (IllegalArgumentException e) {
            check(e.getMessage(), "the header \"Authorization\" is invalid: the client sets it itself");
        }
        // What is refused is not repeated.
        try (Prepared node = new Prepared(Status.INVALID_ARGUMENT)) {
            node.client.score(ScoreRequest.getDefaultInstance(), DEADLINE);
            throw new AssertionError("it was refused");
        } catch (StatusRuntimeException e) {
            check(e.getStatus().getCode(), Status.Code.INVALID_ARGUMENT);
        }
        // Events are reported until their fate is known; "+": an earlier try may have counted it.
        report(List.of(results("BILLED", "RECORDED")), "BILLED", "RECORDED");
        report(List.of(results("BILLED", "UNAVAILABLE"), results("BILLED")), "BILLED", "BILLED");
        report(List.of(results("UNKNOWN", "BILLED"), results("DUPLICATE")), "DUPLICATE+", "BILLED");
        report(List.of(Status.UNAVAILABLE, results("DUPLICATE", "BILLED")), "DUPLICATE+", "BILLED+");
        // A node that has come back in another cluster does nothing, wherever the client meets it.
        String ours = "a".repeat(32);
        List<Object> claims = Collections.nCopies(12, ClaimResponse.getDefaultInstance());
        try (Prepared wrong = new Prepared("b".repeat(32), claims);
                Prepared second = new Prepared(ours, claims);
                Prepared third = new Prepared(ours, claims)) {
            List<Prepared> nodes = List.of(wrong, second, third);
            List<String> addresses = nodes.stream().map(node -> node.address).collect(Collectors.toList());
            try (Client client = Client.connectPlain(addresses)) {
                for (int i = 0; i < 12; i++) {
                    client.claim(ClaimRequest.getDefaultInstance(), DEADLINE);
                }
            }
            check(wrong.claims, List.of());
            // Calls and health checks share one connection.
            check(List.of(second.connections.size(), third.connections.size()), List.of(1, 1));
            // Nothing was done twice, and no placement was given up.
            check(nodes.stream().mapToInt(node -> node.claims.size()).sum(), 12);
            // Without a majority, the client uses neither cluster.
            try (Client client = Client.connectPlain(addresses.subList(0, 2))) {
                client.score(ScoreRequest.getDefaultInstance(), Duration.ofSeconds(3));
                throw new AssertionError("a node was asked");
            } catch (StatusRuntimeException e) {
                check(nodes.stream().mapToInt(node -> node.scores.size()).sum(), 0);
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
        try (Client client = Client.connectPlain(List.of("127.0.0.1:1"))) {
            long end = System.nanoTime() + DEADLINE.toNanos();
            while (!errorOfAScore(client).contains("refused")) {
                check(System.nanoTime() - end < 0, true);
            }
        }
        System.out.println("passed");
    }

    private static String errorOfAScore(Client client) {
        try {
            client.score(ScoreRequest.getDefaultInstance());
            throw new AssertionError("nobody answers");
        } catch (StatusRuntimeException e) {
            return e.getMessage();
        }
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
