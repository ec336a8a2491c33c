package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.SlateTrack;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Function;

/** Completes the request for a slate, and reads its reply. */
final class SlateMessages {
    private SlateMessages() {}

    /** Returns the request for a slate of this length from candidates that a node accepts. */
    static BuildSlateRequest message(BuildSlateRequest.Builder request, int length, HoldOut holdOut) {
        Set<String> skipped = new HashSet<>(request.getSkippedTrackIdsList());
        request.clearSkippedTrackIds();
        if (!skipped.isEmpty()) {
            request.addAllSkippedTrackIds(request.getTrackIdsList().stream().filter(skipped::contains).toList());
        }
        request.setHoldOutShare(holdOut.share()).setHoldOut(holdOut.contains(request.getListenerId()));
        return request.setSlateLength(length).build();
    }

    /** Reads a reply. {@code given} returns a track as the ranker knows it, without placeholder and promotion. */
    static Slate slate(BuildSlateResponse reply, Function<SlateTrack, Ranking.Track> given) {
        List<Ranking.Track> tracks = reply.getTracksList().stream().map(track -> given.apply(track).with(track)).toList();
        List<Ranking.Track> displaced = reply.getDisplacedList().stream().map(given).toList();
        return new Slate(tracks, displaced, reply.getHeldOutList(), reply.getListenerCost(), Optional.empty());
    }
}
