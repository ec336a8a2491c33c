import andante.client.Events;
import andante.client.History;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Ranking;
import andante.client.Slate;
import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.Placement;
import andante.v1.ReportResponse;
import andante.v1.SlateTrack;
import com.google.protobuf.ByteString;
import io.grpc.Status;
import java.time.Instant;
import java.util.List;

/** Checks that a ranker's own slate keeps its order, whatever the node answers. */
final class OwnSlates {
    private static final List<String> PINNED = List.of("seed");
    private static final Placement PLACEMENT = placement("t599");
    private static final SlateTrack PROMOTED = track("t599").toBuilder().setPlacement(PLACEMENT).build();

    private interface Call {
        Slate build(Prepared node, RankRequest request, int size);
    }

    static void check() throws Exception {
        check((node, request, size) ->
            node.client.buildOwnSlate(request, size, PINNED, HoldOut.NONE, Retries.DEADLINE));
        check((node, request, size) ->
            node.client.buildOwnSlateAsync(request, size, PINNED, HoldOut.NONE, Retries.DEADLINE).join());
    }

    private static void check(Call call) throws Exception {
        RankRequest request = new RankRequest("anna", "radio", "SE").add("seed", 0.1).add("", 0.2).add("b", 0.5);
        request.add("b", 900).add("", 900).add("huge", 2e6);
        for (int i = 0; i < 600; i++) {
            request.add("t" + i, i);
        }
        // The slate is sent first and complete among too many and faulty candidates.
        BuildSlateResponse kept = BuildSlateResponse.newBuilder()
            .addAllTracks(List.of(track("seed"), track("(faulty candidate 1)"), PROMOTED))
            .setKeptOwnSlate(true)
            .build();
        try (Prepared node = new Prepared(kept)) {
            Slate slate = call.build(node, request, 3);
            Retries.check(ids(slate), List.of("seed", "", "t599"));
            Retries.check(slate.tracks().get(2).candidate(), 605);
            Retries.check(History.EMPTY.with(slate, Instant.ofEpochSecond(1_800_000_000)).promotedRecently(), 1);
            BuildSlateRequest sent = node.slates.get(0);
            Retries.check(sent.getOwnSlate(), true);
            Retries.check(List.of(sent.getSlateLength(), sent.getTrackIdsCount()), List.of(3, 500));
            Retries.check(sent.getTrackIdsList().subList(0, 4), List.of("seed", "(faulty candidate 1)", "b", "t599"));
            Retries.check(sent.getPinnedTrackIdsList(), List.of("seed", "(faulty candidate 1)"));
        }
        // A reply that has not kept the order is released.
        Placement heldOut = placement("d").toBuilder().setHoldOut(true).build();
        BuildSlateResponse sorted =
            BuildSlateResponse.newBuilder().addTracks(PROMOTED).addHeldOut(heldOut).setListenerCost(0.1).build();
        try (Prepared node = new Prepared(sorted, ReportResponse.getDefaultInstance())) {
            checkUnchanged(call.build(node, request, 3), Status.Code.FAILED_PRECONDITION);
            Callers.until(() -> !node.reports.isEmpty());
            Retries.check(
                node.reports.get(0).getEventsList(),
                List.of(Events.notUsed(PLACEMENT.getToken()), Events.notUsed(heldOut.getToken())));
        }
        // An error leaves the slate unchanged.
        try (Prepared node = new Prepared(Status.UNIMPLEMENTED, Status.INVALID_ARGUMENT)) {
            checkUnchanged(call.build(node, request, 3), Status.Code.UNIMPLEMENTED);
            checkUnchanged(call.build(node, request, 3), Status.Code.INVALID_ARGUMENT);
            Slate tooLong = call.build(node, request, 501);
            Retries.check(List.of(ids(tooLong).get(0), ids(tooLong).size()), List.of("seed", 501));
            Retries.check(tooLong.error().isPresent(), true);
            Retries.check(call.build(node, request, 0).error().isPresent(), false);
            Retries.check(List.of(node.slates.size(), node.scores.size()), List.of(2, 0));
        }
    }

    private static void checkUnchanged(Slate slate, Status.Code code) {
        Retries.check(ids(slate), List.of("seed", "", "b"));
        Retries.check(List.of(slate.placements(), slate.heldOut()), List.of(List.of(), List.of()));
        Retries.check(slate.listenerCost(), 0.0);
        Retries.check(slate.error().orElseThrow().getStatus().getCode(), code);
    }

    private static List<String> ids(Slate slate) {
        return slate.tracks().stream().map(Ranking.Track::trackId).toList();
    }

    private static SlateTrack track(String trackId) {
        return SlateTrack.newBuilder().setTrackId(trackId).build();
    }

    private static Placement placement(String trackId) {
        ByteString token = ByteString.copyFromUtf8(trackId);
        return Placement.newBuilder().setTrackId(trackId).setCampaign("ep").setToken(token).build();
    }
}
