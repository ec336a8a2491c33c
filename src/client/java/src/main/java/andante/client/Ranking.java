package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.Placement;
import andante.v1.SlateTrack;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** The tracks of a slate, and their order without promotion. Nothing here calls a node. */
public final class Ranking {
    /**
     * One track of a slate.
     *
     * @param candidate the track's first position among the candidates, starting at 0. It is -1 for a track that your
     *     ranking function has chosen although it is no candidate.
     * @param trackId the track's id
     * @param relevance the track's relevance without promotion
     * @param placement the placement of a promoted track. Report the track's outcomes with its token.
     * @param owner the owner of the campaign that promotes the track, or an empty text
     * @param optIn whether an opt-in promotes the track
     */
    public record Track(
            int candidate, String trackId, double relevance, Optional<Placement> placement, String owner, boolean optIn) {
        Track(int candidate, String trackId, double relevance) {
            this(candidate, trackId, relevance, Optional.empty(), "", false);
        }

        /** Returns this track with the promotion that a reply gives it. */
        Track with(SlateTrack replied) {
            if (!replied.hasPlacement()) {
                return this;
            }
            Optional<Placement> placed = Optional.of(replied.getPlacement());
            return new Track(candidate, trackId, relevance, placed, replied.getOwner(), replied.getOptIn());
        }
    }

    /** Java sorts NaN after every number, and -0.0 before 0.0. Subtracting either zero from 0.0 gives 0.0. */
    private static final Comparator<Track> BEST_FIRST = Comparator.comparingDouble(track -> 0.0 - track.relevance());

    private Ranking() {}

    /** Returns the candidates by id, in the order of the request. A repeated track has its highest relevance. */
    static Map<String, Track> candidates(BuildSlateRequest request) {
        Map<String, Track> tracks = new LinkedHashMap<>(2 * request.getTrackIdsCount());
        for (int i = 0; i < request.getTrackIdsCount(); i++) {
            Track track = new Track(i, request.getTrackIds(i), request.getRelevances(i));
            Track first = tracks.putIfAbsent(track.trackId(), track);
            if (first != null && BEST_FIRST.compare(track, first) < 0) {
                tracks.put(track.trackId(), new Track(first.candidate(), track.trackId(), track.relevance()));
            }
        }
        return tracks;
    }

    /** Returns up to this number of the most relevant candidates. Equal ones keep their order, and NaN comes last. */
    static List<Track> best(BuildSlateRequest request, int count) {
        return candidates(request).values().stream().sorted(BEST_FIRST).limit(count).toList();
    }
}
