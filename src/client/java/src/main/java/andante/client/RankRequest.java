package andante.client;

import andante.v1.BuildSlateRequest;
import java.util.Collection;
import java.util.List;
import java.util.Objects;

/** A listener and the tracks that the caller is considering. It is not thread-safe. */
public final class RankRequest {
    private final BuildSlateRequest.Builder request;
    /** The request has the skipped tracks of both these lists, whichever was set first. */
    private List<String> givenSkips = List.of();
    private List<String> historySkips = List.of();

    /**
     * Creates a request without candidates.
     *
     * @param listenerId a stable, pseudonymous id of the listener
     * @param surface where the tracks will appear, such as {@code radio}
     * @param market the listener's country, such as {@code SE}
     */
    public RankRequest(String listenerId, String surface, String market) {
        request = BuildSlateRequest.newBuilder();
        request.setListenerId(text(listenerId)).setSurface(text(surface)).setMarket(text(market));
    }

    /**
     * Adds a candidate with its relevance for this listener. Of more than 500 candidates, only the most relevant 500
     * can be promoted. A candidate with an invalid id or relevance is ranked but never promoted. Null counts as an
     * empty id.
     */
    public RankRequest add(String trackId, double relevance) {
        request.addTrackIds(text(trackId)).addRelevances(relevance);
        return this;
    }

    /** Keeps this number of the most relevant candidates from promotion, because they would soon play anyway. */
    public RankRequest organicDepth(int depth) {
        request.setOrganicDepth(count("organicDepth", depth));
        return this;
    }

    /** Sets the listener's recent promoted tracks and hold-outs. They count toward the cluster's listener cap. */
    public RankRequest promotedRecently(int promoted) {
        request.setPromotedRecently(count("promotedRecently", promoted));
        return this;
    }

    /** Sets the tracks that the listener has skipped. They are not promoted. */
    public RankRequest skippedTrackIds(Collection<String> trackIds) {
        givenSkips = trackIds.stream().filter(Candidates::isTrackId).toList();
        return mergeSkips();
    }

    /**
     * Sends the listener's promotions with the request, so that any node can apply the frequency caps. The history also
     * sets {@link #promotedRecently(int)}, and adds to {@link #skippedTrackIds(Collection)}.
     */
    public RankRequest history(History history) {
        request.setHistory(history.toMessage());
        historySkips = history.skippedTrackIds();
        return promotedRecently(history.promotedRecently()).mergeSkips();
    }

    private RankRequest mergeSkips() {
        request.clearSkippedTrackIds().addAllSkippedTrackIds(givenSkips).addAllSkippedTrackIds(historySkips);
        return this;
    }

    /** Names the model that computed the relevances. */
    public RankRequest model(String model) {
        request.setModel(model);
        return this;
    }

    /** Sets the listener's group in your experiment, from 0 to 65,535. The default, 0, means no experiment. */
    public RankRequest arm(int arm) {
        request.setArm(arm);
        return this;
    }

    /** Sets an id for tracing. */
    public RankRequest requestId(String requestId) {
        request.setRequestId(requestId);
        return this;
    }

    /** Returns the request with all candidates as they were added, and without a slate length. */
    BuildSlateRequest toMessage() {
        return request.build();
    }

    /** A node names a missing text in its refusal, while Protobuf would throw an exception into the ranker. */
    static String text(String value) {
        return Objects.requireNonNullElse(value, "");
    }

    private static int count(String name, int value) {
        if (value < 0) {
            throw new IllegalArgumentException(name + " must be at least 0, but is " + value);
        }
        return value;
    }
}
