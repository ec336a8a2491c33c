package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/** A ranker's finished slate, which is the first candidates of its request. Nothing here sorts it or calls a node. */
final class OwnSlate implements SlateCall.Kind {
    private final BuildSlateRequest given;
    private final int length;
    private final List<String> pinned;

    OwnSlate(BuildSlateRequest given, int size, Collection<String> pinned) {
        this.given = given;
        length = Math.max(0, Math.min(size, given.getTrackIdsCount()));
        this.pinned = pinned.stream().filter(Candidates::isTrackId).toList();
    }

    /**
     * Returns the request, or nothing if the slate is empty or too long. The whole slate comes first, with a pinned
     * placeholder for each invalid id. The most relevant of the further candidates that can be promoted fill the rest.
     */
    @Override
    public Optional<BuildSlateRequest> request(HoldOut holdOut) {
        if (length == 0 || length > Candidates.MAX) {
            return Optional.empty();
        }
        BuildSlateRequest.Builder sent = given.toBuilder().clearTrackIds().clearRelevances();
        List<String> pins = new ArrayList<>(pinned);
        for (int i = 0; i < length; i++) {
            String trackId = given.getTrackIds(i);
            if (!Candidates.isTrackId(trackId)) {
                trackId = Candidates.placeholder(i);
                pins.add(trackId);
            }
            sent.addTrackIds(trackId).addRelevances(given.getRelevances(i));
        }
        for (int i : further()) {
            sent.addTrackIds(given.getTrackIds(i)).addRelevances(given.getRelevances(i));
        }
        sent.setOwnSlate(true).addAllPinnedTrackIds(pins);
        return Optional.of(SlateMessages.message(sent, length, holdOut));
    }

    /** Returns the positions of the further candidates to send. */
    private List<Integer> further() {
        Set<String> inSlate = new HashSet<>(given.getTrackIdsList().subList(0, length));
        List<Integer> positions = new ArrayList<>();
        for (int i = length; i < given.getTrackIdsCount(); i++) {
            String trackId = given.getTrackIds(i);
            double relevance = given.getRelevances(i);
            boolean isValid = relevance >= 0 && relevance <= Candidates.RELEVANCE_MAX && Candidates.isTrackId(trackId);
            if (isValid && !inSlate.contains(trackId)) {
                positions.add(i);
            }
        }
        int room = Candidates.MAX - length;
        if (positions.size() <= room) {
            return positions;
        }
        positions.sort(Comparator.comparingDouble(i -> -given.getRelevances(i)));
        return positions.subList(0, room);
    }

    @Override
    public Slate unsent() {
        if (length == 0) {
            return withoutPromotion();
        }
        String problem = "an own slate may have at most " + Candidates.MAX + " tracks, but has " + length;
        StatusRuntimeException error = Status.INVALID_ARGUMENT.withDescription(problem).asRuntimeException();
        return withoutPromotion().withError(error);
    }

    @Override
    public Slate withoutPromotion() {
        List<Ranking.Track> tracks = new ArrayList<>();
        for (int i = 0; i < length; i++) {
            tracks.add(new Ranking.Track(i, given.getTrackIds(i), given.getRelevances(i)));
        }
        return Slate.withoutPromotion(tracks);
    }

    /** The reply has placeholders for faulty tracks, so only the promoted ones are taken from it. */
    @Override
    public Slate promoted(BuildSlateResponse reply) {
        Slate built = SlateMessages.slate(reply, track -> {
            int candidate = given.getTrackIdsList().indexOf(track.getTrackId());
            return new Ranking.Track(candidate, track.getTrackId(), track.getRelevance());
        });
        List<Ranking.Track> tracks = new ArrayList<>(withoutPromotion().tracks());
        for (int i = 0; i < Math.min(length, built.tracks().size()); i++) {
            if (built.tracks().get(i).placement().isPresent()) {
                tracks.set(i, built.tracks().get(i));
            }
        }
        return new Slate(List.copyOf(tracks), built.displaced(), built.heldOut(), built.listenerCost(), built.error());
    }
}
