import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Ranking;
import andante.client.Scores;
import andante.client.Slate;
import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.FinishSlateRequest;
import andante.v1.FinishSlateResponse;
import andante.v1.GetScoresRequest;
import andante.v1.GetScoresResponse;
import andante.v1.Placement;
import andante.v1.SlateTrack;
import io.grpc.Context;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import java.util.stream.Stream;

/** Checks what buildScoredSlate gives the ranking function, what it sends, and what it returns after a failure. */
final class ScoredSlates {
    private static final Duration DEADLINE = Retries.DEADLINE;
    private static final List<String> OWN = List.of("a", "b");
    private static final Placement PLACEMENT = Placement.newBuilder().setTrackId("c").build();
    /** With the own slate a and b, the request has the candidates a, b, d and c. */
    private static final GetScoresResponse SCORED =
        GetScoresResponse.newBuilder().addAllScores(List.of(0., 0., 0., 0.5)).setSeed(7).build();
    private static final Function<Object, Object> ACCEPT = ScoredSlates::accept;

    /** A ranking function that returns one slate after the other, and keeps the scores that it gets. */
    private static final class InTurn implements Function<Scores, List<String>> {
        final List<Scores> given = new ArrayList<>();
        private final List<List<String>> slates;

        InTurn(List<String> own, List<String> proposal) {
            slates = List.of(own, proposal);
        }

        @Override
        public List<String> apply(Scores scores) {
            given.add(scores);
            return slates.get(given.size() - 1);
        }
    }

    static void check() throws Exception {
        bothCallsHaveTheRequestOfAnOwnSlateAndAreRepeated();
        onlyPinnedAndMarkedTracksOfTheOwnSlateAreProtected();
        withoutAScoreTheFunctionRunsOnceAndTheSlateIsStillFinished();
        faultyTracksOfTheOwnSlateMayMoveAndComeBack();
        anInvalidProposalOrARefusalGivesTheOwnSlate();
        anExceptionOfTheFunctionPropagates();
        theDeadlineCoversBothCallsButNotTheFunction();
        aFailedCallBeginsAnOutage();
    }

    private static void bothCallsHaveTheRequestOfAnOwnSlateAndAreRepeated() throws Exception {
        BuildSlateResponse kept = BuildSlateResponse.newBuilder().setKeptOwnSlate(true).build();
        try (Prepared node = new Prepared(kept, Status.UNAVAILABLE, SCORED, Status.UNAVAILABLE, ACCEPT)) {
            RankRequest ownFirst = new RankRequest("anna", "radio", "SE").add("a", 1).add("b", .9).add("d", .6);
            node.client.buildOwnSlate(ownFirst.add("c", .8), 2, List.of("a"), HoldOut.NONE, DEADLINE);
            Slate slate = build(node, new InTurn(OWN, List.of("c", "a")));
            Ranking.Track promoted = new Ranking.Track(1, "c", .8, Optional.of(PLACEMENT), "north", true);
            Retries.check(slate.tracks(), List.of(promoted, new Ranking.Track(3, "a", 1, Optional.empty(), "", false)));
            BuildSlateRequest own = node.slates.get(0);
            Retries.check(node.scores, Collections.nCopies(2, GetScoresRequest.newBuilder().setSlate(own).build()));
            FinishSlateRequest.Builder finish = FinishSlateRequest.newBuilder().setSlate(own).setSeed(7);
            Retries.check(node.finishes, Collections.nCopies(2, finish.addProposal(3).addProposal(0).build()));
        }
    }

    private static void onlyPinnedAndMarkedTracksOfTheOwnSlateAreProtected() throws Exception {
        try (Prepared node = new Prepared(SCORED.toBuilder().addAllProtectedCandidates(List.of(1, 3)).build(), ACCEPT)) {
            InTurn rank = new InTurn(List.of("a", "b", "d"), List.of("a", "b", "c"));
            build(node, rank);
            Scores scores = rank.given.get(1);
            Retries.check(rank.given.get(0), Scores.EMPTY);
            Retries.check(Stream.of("a", "c", "x").map(scores::of).toList(), List.of(0., 0.5, 0.));
            Retries.check(Stream.of("a", "b", "c", "d", "x").filter(scores::protects).toList(), OWN);
        }
    }

    private static void withoutAScoreTheFunctionRunsOnceAndTheSlateIsStillFinished() throws Exception {
        try (Prepared node = new Prepared(SCORED.toBuilder().setScores(3, 0).build(), ACCEPT)) {
            InTurn rank = new InTurn(OWN, List.of());
            Retries.check(List.of(ids(build(node, rank)), rank.given.size()), List.of(OWN, 1));
            Retries.check(node.finishes.get(0).getProposalList(), List.of(0, 1));
            Retries.check(build(node, scores -> List.of()).error(), Optional.empty());
            Retries.check(node.scores.size(), 1);
        }
    }

    private static void faultyTracksOfTheOwnSlateMayMoveAndComeBack() throws Exception {
        try (Prepared node = new Prepared(SCORED.toBuilder().addScores(0).addScores(0).addScores(1).build(), ACCEPT)) {
            List<String> proposal = List.of("a", "c", "a", "jingle", "");
            Slate slate = build(node, new InTurn(List.of("jingle", "", "a", "a", "b"), proposal));
            Retries.check(List.of(ids(slate), slate.tracks().get(3).candidate()), List.of(proposal, -1));
            Retries.check(node.finishes.get(0).getProposalList(), List.of(2, 6, 3, 0, 1));
        }
    }

    private static void anInvalidProposalOrARefusalGivesTheOwnSlate() throws Exception {
        Map<List<String>, String> problems = Map.of(
            List.of("c"), "has 1 tracks, but the own slate has 2",
            List.of("c", "c"), "repeats the track \"c\"",
            List.of("a", "x"), "has the track \"x\", which is not among the candidates that were sent");
        for (List<String> proposal : problems.keySet()) {
            try (Prepared node = new Prepared(SCORED)) {
                Status status = failure(build(node, new InTurn(OWN, proposal)));
                Retries.check(status.getDescription(), "the proposal " + problems.get(proposal));
                Retries.check(node.finishes, List.of());
            }
        }
        try (Prepared node = new Prepared(Status.UNIMPLEMENTED, SCORED, Status.FAILED_PRECONDITION)) {
            for (Status.Code code : List.of(Status.Code.UNIMPLEMENTED, Status.Code.FAILED_PRECONDITION)) {
                Retries.check(failure(build(node, new InTurn(OWN, List.of("c", "a")))).getCode(), code);
            }
        }
    }

    private static void anExceptionOfTheFunctionPropagates() throws Exception {
        StatusRuntimeException own = Status.UNAVAILABLE.asRuntimeException();
        try (Prepared node = new Prepared(SCORED)) {
            build(node, scores -> {
                if (scores != Scores.EMPTY) {
                    throw own;
                }
                return OWN;
            });
            throw new AssertionError("the exception was caught");
        } catch (StatusRuntimeException e) {
            Retries.check(e, own);
        }
    }

    private static void theDeadlineCoversBothCallsButNotTheFunction() throws Exception {
        AtomicLong timeoutMs = new AtomicLong();
        AtomicLong secondRunNs = new AtomicLong();
        Function<Object, Object> slow = request -> after(200, SCORED);
        Function<Object, Object> timed = request -> {
            timeoutMs.set(Context.current().getDeadline().timeRemaining(TimeUnit.MILLISECONDS));
            return accept(request);
        };
        try (Prepared node = new Prepared(slow, timed)) {
            long beganNs = System.nanoTime();
            build(node, scores -> {
                long runBeganNs = System.nanoTime();
                after(scores == Scores.EMPTY ? 0 : 1_000, OWN);
                secondRunNs.set(System.nanoTime() - runBeganNs);
                return OWN;
            });
            long inCallsMs = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - beganNs - secondRunNs.get());
            Retries.check(timeoutMs.get() <= DEADLINE.toMillis() - 200, true);
            Retries.check(timeoutMs.get() >= DEADLINE.toMillis() - inCallsMs - 1, true);
        }
    }

    private static void aFailedCallBeginsAnOutage() throws Exception {
        try (Prepared node = new Prepared()) {
            node.isDown = true;
            failure(node.client.buildScoredSlate(request(), scores -> OWN, List.of(), HoldOut.NONE, Callers.BRIEF));
            failure(build(node, scores -> OWN));
            // Only the second slate has a pin.
            Retries.check(node.scores.stream().anyMatch(sent -> sent.getSlate().getPinnedTrackIdsCount() > 0), false);
        }
    }

    /** Stands in for work that takes this long. */
    private static Object after(long workMs, Object result) {
        try {
            Thread.sleep(workMs);
        } catch (InterruptedException e) {
            throw new AssertionError(e);
        }
        return result;
    }

    private static Object accept(Object message) {
        FinishSlateRequest request = (FinishSlateRequest) message;
        FinishSlateResponse.Builder reply = FinishSlateResponse.newBuilder();
        for (int position : request.getProposalList()) {
            SlateTrack.Builder track = reply.getSlateBuilder().addTracksBuilder();
            track.setCandidate(position).setTrackId(request.getSlate().getTrackIds(position));
            if (track.getTrackId().equals("c")) {
                track.setPlacement(PLACEMENT).setOwner("north").setOptIn(true);
            }
        }
        return reply.build();
    }

    private static RankRequest request() {
        return new RankRequest("anna", "radio", "SE").add("d", .6).add("c", .8).add("b", .9).add("a", 1);
    }

    private static Slate build(Prepared node, Function<Scores, List<String>> rank) {
        return node.client.buildScoredSlate(request(), rank, List.of("a"), HoldOut.NONE, DEADLINE);
    }

    /** Checks that the ranker has got its own slate, and returns why. */
    private static Status failure(Slate slate) {
        Retries.check(List.of(ids(slate), slate.placements()), List.of(OWN, List.of()));
        return slate.error().orElseThrow().getStatus();
    }

    private static List<String> ids(Slate slate) {
        return slate.tracks().stream().map(Ranking.Track::trackId).toList();
    }
}
