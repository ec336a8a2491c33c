import andante.client.ClaimOptions;
import andante.client.Events;
import andante.client.HoldOut;
import andante.client.PlacementIds;
import andante.client.RankRequest;
import andante.client.Ranking;
import andante.v1.ClaimRequest;
import andante.v1.ClaimResponse;
import andante.v1.ClaimResult;
import andante.v1.ClaimStatus;
import andante.v1.Offer;
import andante.v1.OutcomeEvent;
import andante.v1.Placement;
import andante.v1.ReversalResult;
import andante.v1.ReversalStatus;
import andante.v1.ReverseRequest;
import andante.v1.ReverseResponse;
import andante.v1.ScoreRequest;
import andante.v1.ScoreResponse;
import com.google.protobuf.ByteString;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * Checks rankings, events, claims and reversals against a server with prepared answers. The argument is the file with
 * the points of some listeners, which the Rust and Python tests also read.
 */
final class Offers {
    private static final Duration DEADLINE = Retries.DEADLINE;
    private static final RankRequest REQUEST =
        new RankRequest("anna", "radio", "SE").arm(7).slateLength(2).organicDepth(2)
            .add("a", 1).add("b", .9).add("c", .8).add("d", .7).add("e", .6);
    /** The lifted values are a 1.1, b 0.9, c 1.2, d 1.4 and e 0.96. */
    private static final List<Offer> OFFERS = List.of(offer("a", .1), offer("c", .5), offer("d", 1), offer("e", .6));
    private static final ClaimResult REFUSED =
        ClaimResult.newBuilder().setStatus(ClaimStatus.CLAIM_STATUS_NO_BUDGET).build();

    public static void main(String[] args) throws Exception {
        onlyPaidLiftsRemain();
        onlyTheEndOfAPlayIsALastReport();
        aRankerScoresAndClaims();
        aClaimIsRepeatedOnlyIfNoNodeStartedIt();
        aListenerIsHeldOutByEveryShareAboveTheirPoint(Path.of(args[0]));
        bothGroupsMakeTheSameClaimAndOnlyOneGetsTheLift();
        onlyTokensWithoutAFinalStatusAreReversedAgain();
        theIdOfATokenIsDerivedAndReversesItsPlay();
        System.out.println("passed");
    }

    private static void onlyPaidLiftsRemain() {
        Ranking ranking = Ranking.of(List.of("a", "b", "c", "d", "e"), List.of(1., .9, .8, .7, .6), OFFERS);
        Retries.check(order(ranking), "dcaeb");
        Retries.check(order(ranking.withClaims(List.of(placed("d", false), placed("c", false)))), "DCabe");
        Retries.check(order(ranking.withClaims(List.of(REFUSED, placed("c", false)))), "Cabde");
        Retries.check(order(ranking.withClaims(List.of(placed("d", true)))), "abcDe");
        Retries.check(order(ranking.withClaims(List.of())), "abcde");

        Offer protecting = offer("b", 1).toBuilder().setProtects(true).build();
        Ranking kept = Ranking.of(List.of("a", "b"), List.of(1., .9), List.of(protecting, offer("unknown", 1)));
        Retries.check(List.of(order(kept), kept.protects("a"), kept.protects("b")), List.of("ab", false, true));

        RankRequest odd = new RankRequest("anna", "radio", "SE").add("n", Double.NaN).add("a", .5).add("m", -.1);
        Retries.check(order(odd.add("b", .2).add("c", .5).add("b", .5).withoutOffers()), "abcmn");
    }

    private static void onlyTheEndOfAPlayIsALastReport() {
        ByteString token = ByteString.copyFromUtf8("token");
        Duration length = Duration.ofSeconds(12);
        Stream<OutcomeEvent> events = Stream.of(
            Events.impression(token),
            Events.playing(token, length),
            Events.played(token, length),
            Events.skipped(token, length),
            Events.saved(token),
            Events.notUsed(token));
        Retries.check(
            events.map(Offers::text).toList(),
            List.of("IMPRESSION 0", "STREAM 12000", "STREAM 12000 last", "SKIP 12000 last", "SAVE 0", "NOT_USED 0"));
        Retries.check(Events.byNewListener(Events.played(token, length)).getNewListener(), true);
    }

    private static void aRankerScoresAndClaims() throws Exception {
        ScoreResponse offered = ScoreResponse.newBuilder().addAllOffers(OFFERS).build();
        ClaimResponse claimed = ClaimResponse.newBuilder().addResults(REFUSED).addResults(placed("c", false)).build();
        try (Prepared node = new Prepared(Status.UNAVAILABLE, offered, claimed, claimed)) {
            Ranking ranking = node.client.rank(REQUEST, DEADLINE);
            Retries.check(node.scores, List.of(REQUEST.toScoreRequest(), REQUEST.toScoreRequest()));
            ScoreRequest sent = node.scores.get(1);
            Retries.check(List.of(sent.getOffers(), sent.getArm(), sent.getTrackIdsCount()), List.of(true, 7, 5));
            Retries.check(List.of(sent.getSlateLength(), sent.getOrganicDepth()), List.of(2, 2));

            List<Offer> moved = offersOfTheBestTwo(ranking);
            List<ClaimResult> results = node.client.claimOffers(moved, ClaimOptions.DEFAULT, DEADLINE);
            Retries.check(order(ranking.withClaims(results)), "Cabde");
            node.client.claimOffers(moved, new ClaimOptions(true, Duration.ofSeconds(20)), DEADLINE);
            ClaimRequest plain = ClaimRequest.newBuilder()
                .addQuotes(ByteString.copyFromUtf8("d"))
                .addQuotes(ByteString.copyFromUtf8("c"))
                .build();
            Retries.check(node.claims, List.of(plain, plain.toBuilder().setHoldOut(true).setHoldMs(20_000).build()));

            // The node has no answers left, so these succeed only without a call.
            Retries.check(node.client.rank(new RankRequest("anna", "radio", "SE")).tracks(), List.of());
            Retries.check(node.client.claimOffers(List.of()), List.of());
        }
    }

    private static void aClaimIsRepeatedOnlyIfNoNodeStartedIt() throws Exception {
        Object draining = Prepared.refusal(Status.UNAVAILABLE, "DRAINING");
        Object overloaded = Prepared.refusal(Status.RESOURCE_EXHAUSTED, "OVERLOADED");
        Object unknown = Prepared.refusal(Status.UNKNOWN, "UNKNOWN_FATE");
        ClaimResponse claimed = ClaimResponse.getDefaultInstance();
        try (Prepared node = new Prepared(draining, overloaded, claimed, Status.UNAVAILABLE, unknown, claimed)) {
            Runnable claim = () -> node.client.claim(ClaimRequest.getDefaultInstance(), DEADLINE);
            claim.run();
            Retries.check(node.claims.size(), 3);
            Retries.check(failure(claim), Status.Code.UNAVAILABLE);
            Retries.check(failure(claim), Status.Code.UNKNOWN);
            Retries.check(node.claims.size(), 5);
        }
    }

    private static void aListenerIsHeldOutByEveryShareAboveTheirPoint(Path points) throws Exception {
        List<String> lines = Files.readAllLines(points);
        Retries.check(lines.size(), 10);
        for (String line : lines.subList(1, lines.size())) {
            String[] cells = line.split("\t");
            double point = Double.parseDouble(cells[2]);
            Stream<HoldOut> groups = Stream.of(point, Math.nextUp(point)).map(share -> new HoldOut(share, cells[1]));
            Retries.check(groups.map(group -> group.contains(cells[0])).toList(), List.of(false, true));
        }
        Retries.check(HoldOut.NONE.claimOptions("anna"), ClaimOptions.DEFAULT);
        for (double share : List.of(-0.1, 1.0, Double.NaN)) {
            try {
                throw new AssertionError("accepted " + new HoldOut(share));
            } catch (IllegalArgumentException e) {
                Retries.check(e.getMessage().endsWith("but is " + share), true);
            }
        }
    }

    private static void bothGroupsMakeTheSameClaimAndOnlyOneGetsTheLift() throws Exception {
        ScoreResponse offered = ScoreResponse.newBuilder().addAllOffers(OFFERS).build();
        for (boolean isHeldOut : List.of(false, true)) {
            ClaimResult result = placed("c", isHeldOut);
            ClaimResponse claimed = ClaimResponse.newBuilder().addResults(REFUSED).addResults(result).build();
            try (Prepared node = new Prepared(offered, claimed)) {
                // Anna's point is 0.59.
                ClaimOptions options = new HoldOut(isHeldOut ? .6 : .5).claimOptions("anna").withSlateSize(2);
                Ranking ranking = node.client.rank(REQUEST, DEADLINE);
                ranking = ranking.withClaims(node.client.claimOffers(offersOfTheBestTwo(ranking), options, DEADLINE));
                ClaimRequest.Builder claim = ClaimRequest.newBuilder().addAllQuotes(tokens("dc")).setSlateSize(2);
                claim.setHoldOutShare(isHeldOut ? .6 : .5);
                Retries.check(node.claims, List.of(claim.setMeasuresLift(true).setHoldOut(isHeldOut).build()));
                Retries.check(order(ranking), isHeldOut ? "abCde" : "Cabde");
                Retries.check(ranking.heldOut(), isHeldOut ? List.of(result.getPlacement()) : List.of());
            }
        }
    }

    private static void onlyTokensWithoutAFinalStatusAreReversedAgain() throws Exception {
        ReverseResponse first = reversals("REVERSED", "UNAVAILABLE", "UNKNOWN", "NOT_BILLED");
        try (Prepared node = new Prepared(Status.UNAVAILABLE, first, reversals("REVERSED", "DUPLICATE"))) {
            List<ReversalResult> results = node.client.reverse(tokens("abcd"), "stream farm", DEADLINE);
            Retries.check(results, reversals("REVERSED", "REVERSED", "DUPLICATE", "NOT_BILLED").getResultsList());
            ReverseRequest.Builder again = ReverseRequest.newBuilder().addAllTokens(tokens("bc"));
            Retries.check(node.reversals.get(2), again.setReason("stream farm").build());
        }
    }

    private static void theIdOfATokenIsDerivedAndReversesItsPlay() throws Exception {
        List<String> ids = List.of(
            "p060708090a0b0c0d0e0f1011121314151819",
            "p060708090a0b0c0d0e0f1011121314151617202122232425262728292a2b2c2d2e",
            "p060708090a0b0c0d0e0f1011121314151617202122232425262728292a2b2c2d2e2f30313233343501");
        for (int version = 1; version <= 3; version++) {
            byte[] token = new byte[version == 1 ? 58 : 64];
            for (int i = 0; i < token.length; i++) {
                token[i] = (byte) (i == 0 ? version : i);
            }
            Retries.check(PlacementIds.of(ByteString.copyFrom(token)), ids.get(version - 1));
        }
        try (Prepared node = new Prepared(reversals("REVERSED", "UNKNOWN", "REVERSED"), reversals("DUPLICATE"))) {
            List<ReversalResult> results = node.client.reverseById(ids, "stream farm", DEADLINE);
            Retries.check(results, reversals("REVERSED", "DUPLICATE", "REVERSED").getResultsList());
            ReverseRequest.Builder again = ReverseRequest.newBuilder().addPlacementIds(ids.get(1));
            Retries.check(node.reversals.get(1), again.setReason("stream farm").build());
        }
    }

    /** One token or quote for each letter. */
    private static List<ByteString> tokens(String letters) {
        return Stream.of(letters.split("")).map(ByteString::copyFromUtf8).toList();
    }

    private static ReverseResponse reversals(String... statuses) {
        ReverseResponse.Builder response = ReverseResponse.newBuilder();
        for (String status : statuses) {
            response.addResultsBuilder().setStatus(ReversalStatus.valueOf("REVERSAL_STATUS_" + status));
        }
        return response.build();
    }

    private static Status.Code failure(Runnable call) {
        try {
            call.run();
        } catch (StatusRuntimeException e) {
            return e.getStatus().getCode();
        }
        throw new AssertionError("the call succeeded");
    }

    /** An offer whose quote is its track's id. */
    private static Offer offer(String track, double score) {
        return Offer.newBuilder().setTrackId(track).setScore(score).setQuote(ByteString.copyFromUtf8(track)).build();
    }

    private static ClaimResult placed(String track, boolean holdOut) {
        Placement.Builder placement = Placement.newBuilder().setTrackId(track).setHoldOut(holdOut);
        return ClaimResult.newBuilder().setStatus(ClaimStatus.CLAIM_STATUS_PLACED).setPlacement(placement).build();
    }

    /** The tracks' ids in order, in capitals if they have a placement. */
    private static String order(Ranking ranking) {
        return ranking.tracks().stream()
            .map(track -> track.placement().isPresent() ? track.trackId().toUpperCase() : track.trackId())
            .collect(Collectors.joining());
    }

    private static List<Offer> offersOfTheBestTwo(Ranking ranking) {
        return ranking.tracks().subList(0, 2).stream().flatMap(track -> track.offer().stream()).toList();
    }

    private static String text(OutcomeEvent event) {
        String kind = event.getKind().name().replace("OUTCOME_KIND_", "");
        return kind + " " + event.getStreamMs() + (event.getLast() ? " last" : "");
    }
}
