package andante.client;

import andante.v1.ScoreRequest;
import java.util.List;

/** A listener and the tracks that the caller is considering. It is not thread-safe. */
public final class RankRequest {
    private final ScoreRequest.Builder request = ScoreRequest.newBuilder().setOffers(true);

    /**
     * Creates a request without candidates.
     *
     * @param listenerId a stable, pseudonymous id of the listener
     * @param surface where the tracks will appear, such as {@code radio}
     * @param market the listener's country, such as {@code SE}
     */
    public RankRequest(String listenerId, String surface, String market) {
        request.setListenerId(listenerId).setSurface(surface).setMarket(market);
    }

    /** Adds a candidate with its relevance for this listener. A request can have up to 500 candidates. */
    public RankRequest add(String trackId, double relevance) {
        request.addTrackIds(trackId).addRelevances(relevance);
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

    /** Returns the ranking by relevance alone. Serve it if {@link Client#rank(RankRequest)} fails. */
    public Ranking withoutOffers() {
        return Ranking.of(request.getTrackIdsList(), request.getRelevancesList(), List.of());
    }

    String listenerId() {
        return request.getListenerId();
    }

    /** Returns the request for offers with packed lists. Pass it to {@code score} to get the whole reply. */
    public ScoreRequest toScoreRequest() {
        return request.build();
    }
}
