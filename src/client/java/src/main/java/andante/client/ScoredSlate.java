package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.FinishSlateRequest;
import andante.v1.GetScoresRequest;
import andante.v1.GetScoresResponse;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.Set;
import java.util.function.Function;

/** A slate that the ranker's own function builds twice, first without the promotion scores and then with them. */
final class ScoredSlate {
    private final BuildSlateRequest given;
    private final Function<Scores, List<String>> rank;
    private final Map<String, Ranking.Track> candidates;
    private final List<String> own;

    /** Runs the function for the own slate. */
    ScoredSlate(BuildSlateRequest given, Function<Scores, List<String>> rank) {
        this.given = given;
        this.rank = rank;
        candidates = Ranking.candidates(given);
        own = ranked(Scores.EMPTY);
    }

    /** Gets the scores, runs the function with them, and lets a node finish the slate. */
    Slate build(Client client, Collection<String> pinned, HoldOut holdOut, Duration deadline) {
        OwnSlate kind = new OwnSlate(withOwnSlateFirst(), own.size(), pinned);
        SlateCall call = new SlateCall(client, kind, holdOut);
        if (call.request.isEmpty()) {
            return withoutPromotion(kind.unsent().error());
        }
        BuildSlateRequest sent = call.request.get();
        long beganNs = System.nanoTime();
        GetScoresResponse scored;
        try {
            GetScoresRequest request = GetScoresRequest.newBuilder().setSlate(sent).build();
            scored = call.send(stub -> stub.getScores(request), deadline);
        } catch (StatusRuntimeException e) {
            return withoutPromotion(Optional.of(e));
        }
        Duration left = deadline.minusNanos(System.nanoTime() - beganNs);

        boolean hasScores = scored.getScoresList().stream().anyMatch(score -> score > 0);
        List<String> proposal = hasScores ? ranked(scores(sent, scored)) : own;
        try {
            // Even without a score, only this call tells the campaigns about their traffic.
            FinishSlateRequest request = FinishSlateRequest.newBuilder()
                .setSlate(sent)
                .addAllProposal(positions(sent, proposal))
                .setSeed(scored.getSeed())
                .build();
            BuildSlateResponse reply = call.send(stub -> stub.finishSlate(request), left).getSlate();
            client.logInvalidCandidates(reply.getInvalidCandidates());
            return SlateMessages.slate(reply, replied -> track(trackIdAt(sent, replied.getCandidate())));
        } catch (StatusRuntimeException e) {
            return withoutPromotion(Optional.of(e));
        }
    }

    private List<String> ranked(Scores scores) {
        return rank.apply(scores).stream().map(RankRequest::text).toList();
    }

    private BuildSlateRequest withOwnSlateFirst() {
        BuildSlateRequest.Builder request = given.toBuilder().clearTrackIds().clearRelevances();
        for (String trackId : own) {
            request.addTrackIds(trackId).addRelevances(track(trackId).relevance());
        }
        for (Ranking.Track track : candidates.values()) {
            request.addTrackIds(track.trackId()).addRelevances(track.relevance());
        }
        return request.build();
    }

    private Scores scores(BuildSlateRequest sent, GetScoresResponse reply) {
        Map<String, Double> scores = new HashMap<>();
        for (int i = 0; i < Math.min(reply.getScoresCount(), sent.getTrackIdsCount()); i++) {
            if (reply.getScores(i) > 0) {
                scores.put(sent.getTrackIds(i), reply.getScores(i));
            }
        }
        Set<Integer> marked = new HashSet<>(reply.getProtectedCandidatesList());
        Set<String> protectedIds = new HashSet<>();
        for (int i = 0; i < own.size(); i++) {
            if (marked.contains(i) || sent.getPinnedTrackIdsList().contains(sent.getTrackIds(i))) {
                protectedIds.add(own.get(i));
            }
        }
        return new Scores(scores, protectedIds);
    }

    /** Returns the position of each proposed track in the request, or throws if the proposal cannot be sent. */
    private List<Integer> positions(BuildSlateRequest sent, List<String> proposal) {
        if (proposal.size() != own.size()) {
            throw invalid("has " + proposal.size() + " tracks, but the own slate has " + own.size());
        }
        // A track has several positions only if the own slate repeats it.
        Map<String, Queue<Integer>> unused = new HashMap<>();
        for (int i = 0; i < sent.getTrackIdsCount(); i++) {
            unused.computeIfAbsent(trackIdAt(sent, i), id -> new ArrayDeque<>(1)).add(i);
        }
        List<Integer> positions = new ArrayList<>();
        for (String trackId : proposal) {
            if (!unused.containsKey(trackId)) {
                throw invalid("has the track \"" + trackId + "\", which is not among the candidates that were sent");
            }
            if (unused.get(trackId).isEmpty()) {
                throw invalid("repeats the track \"" + trackId + "\"");
            }
            positions.add(unused.get(trackId).remove());
        }
        return positions;
    }

    private static StatusRuntimeException invalid(String problem) {
        return Status.INVALID_ARGUMENT.withDescription("the proposal " + problem).asRuntimeException();
    }

    /** Returns the ranker's id of a candidate, for which the request may have a placeholder. */
    private String trackIdAt(BuildSlateRequest sent, int position) {
        return position < own.size() ? own.get(position) : sent.getTrackIds(position);
    }

    private Ranking.Track track(String trackId) {
        return candidates.getOrDefault(trackId, new Ranking.Track(-1, trackId, Double.NaN));
    }

    private Slate withoutPromotion(Optional<StatusRuntimeException> error) {
        return new Slate(own.stream().map(this::track).toList(), List.of(), List.of(), 0, error);
    }
}
