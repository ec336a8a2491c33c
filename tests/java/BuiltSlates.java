import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Ranking;
import andante.client.Slate;
import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.Placement;
import andante.v1.SlateTrack;
import io.grpc.Status;
import java.time.Duration;
import java.util.List;

/** Checks what the blocking and the asynchronous call for a finished slate send, repeat and return. */
final class BuiltSlates {
    private static final Duration DEADLINE = Retries.DEADLINE;
    private static final HoldOut HOLD_OUT = new HoldOut(0.6);
    private static final Placement PLACEMENT = Placement.newBuilder().setTrackId("c").setScore(0.5).build();
    private static final BuildSlateResponse BUILT = BuildSlateResponse.newBuilder()
        .addTracks(SlateTrack.newBuilder().setTrackId("a"))
        .addTracks(SlateTrack.newBuilder().setTrackId("c").setRelevance(0.5).setPlacement(PLACEMENT).setOwner("north"))
        .build();

    private interface Call {
        Slate build(Prepared node, RankRequest request, Duration deadline);
    }

    public static void main(String[] args) throws Exception {
        check((node, request, deadline) -> node.client.buildSlate(request, 2, HOLD_OUT, deadline));
        check((node, request, deadline) -> node.client.buildSlateAsync(request, 2, HOLD_OUT, deadline).join());
        aSlateWithoutRoomForPromotionNeedsNoCall();
        Histories.check();
        OwnSlates.check();
        ScoredSlates.check();
        Affinities.check();
        Callers.check();
        System.out.println("passed");
    }

    private static void check(Call call) throws Exception {
        // A lost reply is requested again. Only the best 500 candidates are sent, and they keep their positions.
        try (Prepared node = new Prepared(Status.UNAVAILABLE, BUILT)) {
            RankRequest request = request("anna").arm(7).organicDepth(2).skippedTrackIds(List.of("b", "other"));
            for (int i = 0; i < 600; i++) {
                request.add("t" + i, 0.1);
            }
            Slate slate = call.build(node, request, DEADLINE);
            Retries.check(slate.tracks().stream().map(Ranking.Track::candidate).toList(), List.of(1, 0));
            Retries.check(slate.placements(), List.of(PLACEMENT));
            Retries.check(List.of(slate.tracks().get(1).relevance(), slate.tracks().get(1).owner()), List.of(0.5, "north"));
            var sent = node.slates.get(1);
            Retries.check(
                List.of(sent.getTrackIdsCount(), sent.getSkippedTrackIdsList(), sent.getHoldOut()),
                List.of(500, List.of("b"), true));
            Retries.check(List.of(sent.getArm(), sent.getSlateLength(), sent.getOrganicDepth()), List.of(7, 2, 2));
        }
        // A refusal gives the slate without promotion, and does not affect the next call.
        try (Prepared node = new Prepared(Status.UNIMPLEMENTED, Prepared.invalid("market"), BUILT)) {
            for (Status.Code code : List.of(Status.Code.UNIMPLEMENTED, Status.Code.INVALID_ARGUMENT)) {
                RankRequest request = new RankRequest("anna", "radio", null).add("c", .5).add("a", 1);
                Slate slate = call.build(node, request, DEADLINE);
                Retries.check(List.of(shown(slate), code(slate)), List.of("[a, c] true", code));
            }
            Retries.check(shown(call.build(node, request("anna"), DEADLINE)), "[a, c] false");
            Retries.check(List.of(node.slates.size(), node.scores.size()), List.of(3, 0));
        }
        // An invalid id is sent as a placeholder and comes back. A huge relevance is sent as it is.
        String overlong = "é".repeat(33);
        BuildSlateResponse faulty = BuildSlateResponse.newBuilder()
            .addTracks(SlateTrack.newBuilder().setTrackId("huge"))
            .addTracks(SlateTrack.newBuilder().setTrackId("(faulty candidate 1)"))
            .addDisplaced(SlateTrack.newBuilder().setTrackId("(faulty candidate 2)"))
            .build();
        try (Prepared node = new Prepared(faulty)) {
            RankRequest request = many().add(overlong, 700).add(null, 800).add("huge", 2e6).add("n", Double.NaN);
            Slate slate = call.build(node, request, DEADLINE);
            Retries.check(List.of(shown(slate), slate.tracks().get(1).candidate()), List.of("[huge, ] false", 601));
            Retries.check(slate.displaced().get(0).trackId(), overlong);
            BuildSlateRequest sent = node.slates.get(0);
            Retries.check(
                sent.getTrackIdsList().subList(0, 4),
                List.of("huge", "(faulty candidate 1)", "(faulty candidate 2)", "t599"));
            Retries.check(sent.getRelevancesList().subList(0, 4), List.of(2e6, 800., 700., 599.));
            Retries.check(List.of(sent.getTrackIdsCount(), sent.getTrackIds(499)), List.of(500, "t103"));
        }
        // Without promotion, equal tracks keep their order, a repeated one has its highest relevance, and NaN is last.
        try (Prepared node = new Prepared(Status.INVALID_ARGUMENT)) {
            RankRequest odd = new RankRequest("anna", "radio", "SE").add("n", Double.NaN).add("a", .5).add("m", -.1);
            odd.add("b", .2).add("c", .5).add("b", .5);
            Retries.check(shown(node.client.buildSlate(odd, 6, HOLD_OUT, DEADLINE)), "[a, b, c, m, n] true");
        }
        // During an outage, only the first listener's request is sent, until a probe is answered.
        try (Prepared node = new Prepared()) {
            node.isDown = true;
            Retries.check(shown(call.build(node, request("anna"), Callers.BRIEF)), "[a, b] true");
            Retries.check(shown(call.build(node, request("ben"), DEADLINE)), "[a, b] true");
            Retries.check(node.slates.stream().anyMatch(sent -> sent.getListenerId().equals("ben")), false);
            Callers.until(() -> node.slates.stream().anyMatch(sent -> sent.getListenerId().equals("probe")));
            node.rule = (request, parent) -> BUILT;
            Callers.until(() -> call.build(node, request("anna"), DEADLINE).error().isEmpty());
        }
    }

    private static void aSlateWithoutRoomForPromotionNeedsNoCall() throws Exception {
        try (Prepared node = new Prepared()) {
            Slate slate = node.client.buildSlate(many(), 501, HOLD_OUT, DEADLINE);
            Retries.check(List.of(slate.tracks().size(), slate.tracks().get(500).trackId()), List.of(501, "t99"));
            Retries.check(slate.error().isPresent(), false);
            Retries.check(shown(node.client.buildSlate(request("anna"), 0, HOLD_OUT, DEADLINE)), "[] false");
            RankRequest empty = new RankRequest("anna", "radio", "SE");
            Retries.check(shown(node.client.buildSlateAsync(empty, 2, HOLD_OUT, DEADLINE).join()), "[] false");
            Retries.check(node.slates, List.of());
        }
    }

    private static RankRequest many() {
        RankRequest request = new RankRequest("anna", "radio", "SE");
        for (int i = 0; i < 600; i++) {
            request.add("t" + i, i);
        }
        return request;
    }

    private static Status.Code code(Slate slate) {
        return slate.error().orElseThrow().getStatus().getCode();
    }

    private static RankRequest request(String listener) {
        return new RankRequest(listener, "radio", "SE").add("c", 0.5).add("a", 1.0).add("b", 0.9);
    }

    private static String shown(Slate slate) {
        return slate.tracks().stream().map(Ranking.Track::trackId).toList() + " " + slate.error().isPresent();
    }
}
