package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.Offer;
import andante.v1.Placement;
import andante.v1.ScoreRequest;
import andante.v1.SlateTrack;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Function;

/** Writes the request of BuildSlate and reads its reply. */
final class SlateMessages {
    private SlateMessages() {}

    /** Returns the request for a slate of this length from candidates that a node accepts. */
    static BuildSlateRequest.Builder message(ScoreRequest sent, int length, HoldOut holdOut) {
        Set<String> skipped = new HashSet<>(sent.getSkippedTrackIdsList());
        BuildSlateRequest.Builder request = BuildSlateRequest.newBuilder()
            .setRequestId(sent.getRequestId())
            .setListenerId(sent.getListenerId())
            .setSurface(sent.getSurface())
            .setMarket(sent.getMarket())
            .setModel(sent.getModel())
            .setArm(sent.getArm())
            .setSlateLength(length)
            .setOrganicDepth(sent.getOrganicDepth())
            .setPromotedRecently(sent.getPromotedRecently())
            .setHoldOutShare(holdOut.share())
            .setHoldOut(holdOut.contains(sent.getListenerId()))
            .addAllTrackIds(sent.getTrackIdsList())
            .addAllRelevances(sent.getRelevancesList());
        if (!skipped.isEmpty()) {
            sent.getTrackIdsList().stream().filter(skipped::contains).forEach(request::addSkippedTrackIds);
        }
        if (sent.hasHistory()) {
            request.setHistory(sent.getHistory());
        }
        return request;
    }

    /**
     * Reads a reply.
     *
     * @param replaced the invalid id that each placeholder stands for
     * @param isTrimmed whether the node did not get all candidates, so that its positions are not those of the request
     */
    static Slate slate(ScoreRequest given, BuildSlateResponse reply, Map<String, String> replaced, boolean isTrimmed) {
        Function<SlateTrack, Ranking.Track> ranked = track -> {
            String trackId = replaced.getOrDefault(track.getTrackId(), track.getTrackId());
            int candidate = isTrimmed ? given.getTrackIdsList().indexOf(trackId) : track.getCandidate();
            return ranked(candidate, trackId, track);
        };
        List<Ranking.Track> tracks = reply.getTracksList().stream().map(ranked).toList();
        List<Ranking.Track> displaced = reply.getDisplacedList().stream().map(ranked).toList();
        return new Slate(tracks, displaced, reply.getHeldOutList(), reply.getListenerCost(), Optional.empty());
    }

    private static Ranking.Track ranked(int candidate, String trackId, SlateTrack track) {
        Optional<Placement> placement = track.hasPlacement() ? Optional.of(track.getPlacement()) : Optional.empty();
        Optional<Offer> offer = placement.map(placed -> Offer.newBuilder()
            .setCandidate(track.getCandidate())
            .setTrackId(track.getTrackId())
            .setScore(placed.getScore())
            .setCampaign(placed.getCampaign())
            .setOwner(track.getOwner())
            .setPriceMicros(placed.getPriceMicros())
            .setOptIn(track.getOptIn())
            .build());
        return new Ranking.Track(candidate, trackId, track.getRelevance(), offer, placement);
    }
}
