package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import java.util.Optional;

/** A slate of the most relevant candidates, which a node sorts. Nothing here calls a node. */
final class SortedSlate implements SlateCall.Kind {
    private final BuildSlateRequest given;
    private final int length;
    private final Candidates.Sendable sent;

    SortedSlate(BuildSlateRequest given, int size) {
        this.given = given;
        length = Math.max(0, Math.min(size, given.getTrackIdsCount()));
        sent = Candidates.sendable(given);
    }

    /** A node gets only the best 500 candidates, and a longer slate has all of them without promotion. */
    @Override
    public Optional<BuildSlateRequest> request(HoldOut holdOut) {
        if (length == 0 || length > Candidates.MAX) {
            return Optional.empty();
        }
        return Optional.of(SlateMessages.message(sent.request(), length, holdOut));
    }

    @Override
    public Slate unsent() {
        return withoutPromotion();
    }

    @Override
    public Slate withoutPromotion() {
        return Slate.withoutPromotion(Ranking.best(given, length));
    }

    @Override
    public Slate promoted(BuildSlateResponse reply) {
        // If the node did not get all candidates, its positions are not those of the ranker.
        boolean isTrimmed = given.getTrackIdsCount() > Candidates.MAX;
        return SlateMessages.slate(reply, track -> {
            String trackId = sent.replaced().getOrDefault(track.getTrackId(), track.getTrackId());
            int candidate = isTrimmed ? given.getTrackIdsList().indexOf(trackId) : track.getCandidate();
            return new Ranking.Track(candidate, trackId, track.getRelevance());
        });
    }
}
