import andante.client.Client;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Ranking;
import andante.client.Slate;
import andante.v1.BuildSlateResponse;
import andante.v1.Placement;
import andante.v1.ScoreResponse;
import andante.v1.SlateTrack;
import io.grpc.Status;
import java.time.Duration;
import java.util.List;

/** Checks what the blocking and the asynchronous call for a finished slate send, repeat and fall back to. */
final class BuiltSlates {
    private static final Duration DEADLINE = Retries.DEADLINE;
    private static final HoldOut HOLD_OUT = new HoldOut(0.6);
    private static final Placement PLACEMENT = Placement.newBuilder().setTrackId("c").setScore(0.5).build();
    private static final BuildSlateResponse BUILT = BuildSlateResponse.newBuilder()
        .addTracks(SlateTrack.newBuilder().setTrackId("a"))
        .addTracks(SlateTrack.newBuilder().setTrackId("c").setRelevance(0.5).setPlacement(PLACEMENT))
        .build();

    private interface Call {
        Slate build(Prepared node, RankRequest request, Duration deadline);
    }

    public static void main(String[] args) throws Exception {
        check((node, request, deadline) -> node.client.buildSlate(request, 2, HOLD_OUT, deadline));
        check((node, request, deadline) -> node.client.buildSlateAsync(request, 2, HOLD_OUT, deadline).join());
        Histories.check();
        OwnSlates.check();
        Callers.check();
        System.out.println("passed");
    }

    private static void check(Call call) throws Exception {
        // A lost reply is requested again. Only the best 500 candidates are sent, and they keep their positions.
        try (Prepared node = new Prepared(Status.UNAVAILABLE, BUILT)) {
            RankRequest request = request("anna").skippedTrackIds(List.of("b", "other"));
            for (int i = 0; i < 600; i++) {
                request.add("t" + i, 0.1);
            }
            Slate slate = call.build(node, request, DEADLINE);
            Retries.check(slate.tracks().stream().map(Ranking.Track::candidate).toList(), List.of(1, 0));
            Retries.check(slate.placements(), List.of(PLACEMENT));
            Retries.check(slate.tracks().get(1).lifted(), 0.75);
            var sent = node.slates.get(1);
            Retries.check(
                List.of(sent.getTrackIdsCount(), sent.getSkippedTrackIdsList(), sent.getHoldOut()),
                List.of(500, List.of("b"), true));
        }
        // An older node and a faulty candidate get a request for offers.
        ScoreResponse noOffers = ScoreResponse.getDefaultInstance();
        try (Prepared node = new Prepared(Status.UNIMPLEMENTED, noOffers, noOffers, Status.INVALID_ARGUMENT)) {
            Retries.check(shown(call.build(node, request("anna"), DEADLINE)), "[a, b] false");
            Retries.check(shown(call.build(node, request("anna").add("", 2), DEADLINE)), "[, a] false");
            Retries.check(shown(call.build(node, request("anna"), DEADLINE)), "[a, b] true");
            Retries.check(List.of(node.slates.size(), node.scores.size()), List.of(2, 2));
        }
        // A pin is sent with a valid relevance, and comes back with its own. It does not count in the listener cost.
        BuildSlateResponse pinned = BUILT.toBuilder()
            .setTracks(0, SlateTrack.newBuilder().setTrackId("(faulty candidate 3)").setCandidate(3).setRelevance(1e6))
            .build();
        try (Prepared node = new Prepared(pinned)) {
            Slate slate = call.build(node, request("anna").add("p", 1e9), DEADLINE);
            Retries.check(node.slates.get(0).getRelevances(3), 1e6);
            Retries.check(shown(slate), "[p, c] false");
            Retries.check(List.of(slate.tracks().get(0).relevance(), slate.listenerCost()), List.of(1e9, 0.5));
        }
        // Pins that a node could misplace get a request for offers.
        for (RankRequest request : List.of(
                request("anna").add("q", 2e6).add("r", 2e6),
                request("anna").add("q", 6e5),
                request("anna").add("p", 2e6),
                request("anna").add("p", 0.1))) {
            try (Prepared node = new Prepared(noOffers)) {
                call.build(node, request.add("p", 1e9), DEADLINE);
                Retries.check(List.of(node.slates.size(), node.scores.size()), List.of(0, 1));
            }
        }
        // During an outage, only the first listener's request is sent.
        try (Prepared node = new Prepared()) {
            node.isDown = true;
            Retries.check(shown(call.build(node, request("anna"), Client.SCORE_DEADLINE)), "[a, b] true");
            Retries.check(shown(call.build(node, request("ben"), DEADLINE)), "[a, b] true");
            Retries.check(node.slates.stream().anyMatch(sent -> sent.getListenerId().equals("ben")), false);
            // A node that reaches no shard still answers Score, so only a slate shows that the outage is over.
            Callers.until(() -> node.slates.stream().anyMatch(sent -> sent.getListenerId().equals("probe")));
        }
    }

    private static RankRequest request(String listener) {
        return new RankRequest(listener, "radio", "SE").add("c", 0.5).add("a", 1.0).add("b", 0.9);
    }

    private static String shown(Slate slate) {
        return slate.tracks().stream().map(Ranking.Track::trackId).toList() + " " + slate.error().isPresent();
    }
}
