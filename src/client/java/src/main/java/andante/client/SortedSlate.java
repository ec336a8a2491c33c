package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.ScoreRequest;
import io.grpc.Status;
import java.util.Optional;

/** A slate of the most relevant candidates, which a node sorts. Nothing here calls a node. */
final class SortedSlate implements SlateCall.Kind {
    private final ScoreRequest given;
    private final int length;
    private final Candidates.Sendable sent;

    SortedSlate(ScoreRequest given, int size) {
        this.given = given;
        length = Math.max(0, Math.min(size, given.getTrackIdsCount()));
        sent = Candidates.sendable(given);
    }

    /** A node gets only the best 500 candidates, and a longer slate has all of them without promotion. */
    @Override
    public Optional<BuildSlateRequest> request(HoldOut holdOut) {
        if (length == 0 || length > Candidates.MAX || given.getCutoff() != 0) {
            return Optional.empty();
        }
        return Optional.of(SlateMessages.message(sent.request(), length, holdOut).build());
    }

    @Override
    public Slate unsent() {
        if (given.getCutoff() == 0) {
            return withoutPromotion();
        }
        // Ignoring the cutoff would bill tracks that the ranker plays anyway.
        String problem = "buildSlate takes no cutoff. Pass the slate that your rules build to buildOwnSlate";
        return withoutPromotion().withError(Status.INVALID_ARGUMENT.withDescription(problem).asRuntimeException());
    }

    @Override
    public Slate withoutPromotion() {
        return Slate.withoutPromotion(Candidates.ranked(given).best(length));
    }

    @Override
    public Slate promoted(BuildSlateResponse reply) {
        return SlateMessages.slate(given, reply, sent.replaced(), given.getTrackIdsCount() > Candidates.MAX);
    }
}
