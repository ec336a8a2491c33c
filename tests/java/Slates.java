import andante.client.HoldOut;
import andante.client.ListenerHistory;
import andante.client.RankRequest;
import andante.client.Ranking;
import andante.client.Slate;
import andante.v1.ClaimRequest;
import andante.v1.ClaimResponse;
import andante.v1.ClaimResult;
import andante.v1.Offer;
import andante.v1.Placement;
import andante.v1.ScoreRequest;
import andante.v1.ScoreResponse;
import com.google.protobuf.ByteString;
import io.grpc.Status;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Function;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/**
 * Checks slates, a listener's history, faulty candidates and outages. The argument is the file with the test vectors
 * for ranking, which the Rust and Python tests also read.
 */
final class Slates {
    private static final Duration DEADLINE = Retries.DEADLINE;
    private static final ScoreResponse NO_OFFERS = ScoreResponse.getDefaultInstance();

    public static void main(String[] args) throws Exception {
        aRankingIsTheSameInEveryLanguage(Path.of(args[0]));
        theClientBuildsTheSlateThatARankingOfAllCandidatesGives();
        aHistoryCountsHoldOutsAlikeForgetsAndIsBounded();
        theLimitsOfASlateHoldEvenIfTheNodeIgnoresThem();
        tooManyAndFaultyCandidatesAreRanked();
        aRefusalOrALostClaimGivesThePlainSlate();
        duringAnOutageNoCallWaitsAndAProbeEndsIt();
        theSlateOfSlotsIsAlwaysFinished();
        System.out.println("passed");
    }

    private static void aRankingIsTheSameInEveryLanguage(Path vectors) throws Exception {
        List<String> lines = Files.readAllLines(vectors);
        Retries.check(lines.size(), 56);
        for (String line : lines.subList(1, lines.size())) {
            String[] cells = line.split("\t");
            int length = Integer.parseInt(cells[1]);
            List<String> candidates = words(cells[3]);
            Ranking ranking = Ranking.of(
                    candidates.stream().map(Slates::track).toList(),
                    candidates.stream().map(Slates::number).toList(),
                    offers(cells[4]))
                .withoutLiftsWithin(Integer.parseInt(cells[2]));
            List<String> claimed = ranking.movedInto(length).stream().map(Offer::getTrackId).toList();
            List<ClaimResult> results = claimed.stream()
                .filter(track -> !words(cells[6]).contains(track))
                .map(track -> Offers.placed(track, words(cells[7]).contains(track)))
                .toList();
            Slate slate = Slate.of(ranking.withClaims(results), length);
            String cost = String.format(Locale.ROOT, "%.4f", slate.listenerCost());
            Retries.check(
                List.of(cells[0], claimed, ids(slate.tracks()), ids(slate.displaced()), cost),
                List.of(cells[0], words(cells[5]), words(cells[8]), words(cells[9]), cells[10]));
            Retries.check(slate.heldOut().size(), words(cells[7]).size());
            Retries.check(slate.placements().size(), results.size() - words(cells[7]).size());
        }
    }

    private static void theClientBuildsTheSlateThatARankingOfAllCandidatesGives() throws Exception {
        Random random = new Random(1);
        List<Offer> made = new CopyOnWriteArrayList<>();
        Map<String, ClaimResult> answers = new ConcurrentHashMap<>();
        Function<Object, Object> answer = request -> request instanceof ClaimRequest claim
            ? ClaimResponse.newBuilder()
                .addAllResults(claim.getQuotesList().stream().map(quote -> answers.get(quote.toStringUtf8())).toList())
                .build()
            : ScoreResponse.newBuilder().addAllOffers(made).build();
        int cases = 1_000;
        int placements = 0;
        try (Prepared node = new Prepared(Collections.nCopies(4 * cases, answer).toArray())) {
            for (int number = 0; number < cases; number++) {
                int count = random.nextInt(50) == 0 ? 700 : random.nextInt(1, 60);
                // Some tracks are listed twice.
                List<String> tracks = random.ints(count, 0, 3 * count).mapToObj(i -> "t" + i).toList();
                List<Double> relevances = randomRelevances(random, count);
                List<String> skipped = tracks.stream().filter(track -> random.nextInt(10) == 0).toList();
                int depth = List.of(0, 0, 2, 15).get(random.nextInt(4));
                int size = List.of(1, 2, 3, 5, 10, 50).get(random.nextInt(6));
                boolean isHeldOut = random.nextInt(5) == 0;
                RankRequest request = new RankRequest("anna", "radio", "SE").organicDepth(depth);
                request.skippedTrackIds(skipped);
                made.clear();
                for (int i = 0; i < count; i++) {
                    String track = tracks.get(i);
                    request.add(track, relevances.get(i));
                    boolean isRefused = random.nextInt(5) == 0;
                    answers.put(track, isRefused ? ClaimResult.getDefaultInstance() : Offers.placed(track, isHeldOut));
                    if (random.nextInt(3) == 0) {
                        Offer.Builder offer = Offers.offer(track, random.nextInt(5) / 2.0).toBuilder();
                        made.add(offer.setProtects(random.nextInt(3) == 0).setOptIn(random.nextInt(3) == 0).build());
                    }
                }

                List<Offer> allowed =
                    made.stream().filter(o -> o.getProtects() || !skipped.contains(o.getTrackId())).toList();
                Ranking all = Ranking.of(tracks, relevances, allowed).withoutLiftsWithin(depth);
                all = all.withClaims(all.movedInto(size).stream().map(o -> answers.get(o.getTrackId())).toList());
                Slate slate = slate(node, request, size);
                Retries.check(List.of(number, slate), List.of(number, Slate.of(all, size)));
                Ranking promoted = node.client.promote(request, size, HoldOut.NONE, DEADLINE, DEADLINE);
                Retries.check(List.of(number, promoted.tracks()), List.of(number, all.tracks()));
                placements += slate.placements().size();
            }
        }
        Retries.check(placements > cases / 4, true);
    }

    /** Returns relevances with many ties, also after a lift. Some are negative, infinite or NaN. */
    private static List<Double> randomRelevances(Random random, int count) {
        List<Double> usual = List.of(.5, 1., 1.5, 2., 3.);
        List<Double> odd = List.of(.5, 1., 0., -0., -1., Double.POSITIVE_INFINITY, Double.NaN);
        List<Double> values = List.of(usual, usual, odd, List.of(-1., -1.5, -2.)).get(random.nextInt(4));
        return random.ints(count, 0, values.size() + 1)
            .mapToObj(i -> i < values.size() ? values.get(i) : values.get(0) + random.nextDouble())
            .toList();
    }

    private static void aHistoryCountsHoldOutsAlikeForgetsAndIsBounded() {
        Ranking ranking = Ranking.of(List.of("a", "b", "c", "d"), List.of(1., .9, .8, .7), offers("c:1 d:1"));
        List<Slate> slates = Stream.of(true, false)
            .map(held -> Slate.of(ranking.withClaims(List.of(Offers.placed("c", held), Offers.placed("d", held))), 3))
            .toList();
        ListenerHistory history = ListenerHistory.EMPTY.with(slates.get(0), at(20)).with(slates.get(1), at(10));
        history = history.withSkip("a", at(30)).withSkip("b", at(29)).withSkip("a", at(5)).withSkip(null, at(40));
        Retries.check(List.of(history.promotedRecently(), history.skippedTrackIds()), List.of(4, words("a b")));
        Retries.check(history.forgetting(at(20), at(30)), new ListenerHistory(List.of(20L, 20L), Map.of("a", 30L)));
        for (long ms = 100; ms < 700; ms++) {
            history = history.with(slates.get(1), at(ms)).withSkip("t" + ms, at(ms));
        }
        Retries.check(List.of(history.promotedRecently(), history.promotedMs().get(0)), List.of(500, 450L));
        Map<String, Long> skips = history.skippedMs();
        Retries.check(List.of(skips.size(), Collections.min(skips.values())), List.of(500, 200L));
    }

    private static void theLimitsOfASlateHoldEvenIfTheNodeIgnoresThem() throws Exception {
        ScoreResponse offered = ScoreResponse.newBuilder().addAllOffers(offers("b!0 c:1 d:1 e:1")).build();
        ClaimResponse claimed = ClaimResponse.newBuilder().addResults(Offers.placed("e", false)).build();
        ListenerHistory history = new ListenerHistory(List.of(1L, 2L), Map.of("b", 1L, "d", 1L, "elsewhere", 1L));
        try (Prepared node = new Prepared(offered, claimed)) {
            Slate slate = slate(node, request().organicDepth(3).history(history), 2);
            ScoreRequest.Builder sent = request().toScoreRequest().toBuilder().setSlateLength(2).setOrganicDepth(3);
            sent.setPromotedRecently(2).addAllSkippedTrackIds(words("b d"));
            Retries.check(node.scores, List.of(sent.build()));
            Retries.check(node.claims.get(0).getQuotesList(), List.of(ByteString.copyFromUtf8("e")));
            Retries.check(node.claims.get(0).getPromotedRecently(), 2);
            Retries.check(List.of(ids(slate.tracks()), ids(slate.displaced())), List.of(words("e b"), words("a")));
        }
    }

    private static void tooManyAndFaultyCandidatesAreRanked() throws Exception {
        String overlong = "é".repeat(33);
        RankRequest request = new RankRequest("anna", "radio", "SE");
        IntStream.range(0, 600).forEach(i -> request.add("t" + i, i));
        request.add(overlong, 700).add(null, 800).add("huge", 2e6).add("n", Double.NaN);
        try (Prepared node = new Prepared(NO_OFFERS)) {
            Retries.check(ids(slate(node, request, 4).tracks()), List.of("huge", "", overlong, "t599"));
            ScoreRequest sent = node.scores.get(0);
            Retries.check(
                sent.getTrackIdsList().subList(0, 4),
                List.of("(faulty candidate 0)", "(faulty candidate 1)", "(faulty candidate 2)", "t599"));
            Retries.check(sent.getRelevancesList().subList(0, 4), List.of(1e6, 800., 700., 599.));
            Retries.check(List.of(sent.getTrackIdsCount(), sent.getTrackIds(499)), List.of(500, "t103"));
        }
    }

    private static void aRefusalOrALostClaimGivesThePlainSlate() throws Exception {
        ScoreResponse offered = ScoreResponse.newBuilder().addAllOffers(offers("c:1")).build();
        try (Prepared node = new Prepared(Prepared.invalid("market"), offered, Status.UNAVAILABLE, NO_OFFERS)) {
            for (Status.Code code : List.of(Status.Code.INVALID_ARGUMENT, Status.Code.UNAVAILABLE, Status.Code.OK)) {
                Slate slate = slate(node, new RankRequest("anna", "radio", null).add("a", 1).add("c", .8), 1);
                Retries.check(ids(slate.tracks()), words("a"));
                Retries.check(slate.error().map(error -> error.getStatus().getCode()).orElse(Status.Code.OK), code);
            }
        }
    }

    private static void duringAnOutageNoCallWaitsAndAProbeEndsIt() throws Exception {
        try (Prepared node = new Prepared(NO_OFFERS, NO_OFFERS, NO_OFFERS, NO_OFFERS, NO_OFFERS, NO_OFFERS)) {
            node.isDown = true;
            Duration brief = Duration.ofMillis(250);
            Retries.check(node.client.slate(request(), 2, HoldOut.NONE, brief, brief).error().isPresent(), true);
            Slate slate = slate(node, request().requestId("second"), 2);
            Retries.check(List.of(ids(slate.tracks()), slate.error().isPresent()), List.of(words("a b"), true));
            Retries.check(node.scores.stream().anyMatch(sent -> sent.getRequestId().equals("second")), false);

            node.isDown = false;
            Instant until = Instant.now().plus(DEADLINE);
            while (slate.error().isPresent() && Instant.now().isBefore(until)) {
                Thread.yield();
                slate = slate(node, request(), 2);
            }
            Retries.check(slate.error(), Optional.empty());
            Retries.check(node.scores.stream().anyMatch(sent -> sent.getDryRun() && !sent.getOffers()), true);
        }
    }

    private static void theSlateOfSlotsIsAlwaysFinished() throws Exception {
        ScoreRequest slots = request().slateLength(3).toScoreRequest().toBuilder().setOffers(false).setSlots(1).build();
        ScoreResponse old =
            ScoreResponse.newBuilder().addPlacements(Placement.newBuilder().setTrackId("d").setScore(.1)).build();
        ScoreResponse finished = old.toBuilder().addAllSlate(words("a c d")).build();
        try (Prepared node = new Prepared(finished, old, Status.UNAVAILABLE, NO_OFFERS)) {
            for (String expected : List.of("a c d", "a b d", "a b c")) {
                Retries.check(node.client.score(slots, DEADLINE).getSlateList(), words(expected));
            }
        }
    }

    private static RankRequest request() {
        return new RankRequest("anna", "radio", "SE").add("a", 1).add("b", .9).add("c", .8).add("d", .7).add("e", .6);
    }

    private static Slate slate(Prepared node, RankRequest request, int size) {
        return node.client.slate(request, size, HoldOut.NONE, DEADLINE, DEADLINE);
    }

    /** Reads paid offers such as {@code c:0.5} and protecting ones such as {@code b!0}. Opt-ins begin with ~. */
    private static List<Offer> offers(String cell) {
        return words(cell).stream()
            .map(word -> Offers.offer(track(word), number(word)).toBuilder()
                .setProtects(word.contains("!")).setOptIn(word.startsWith("~")).build())
            .toList();
    }

    private static List<String> words(String cell) {
        return cell.equals("-") ? List.of() : List.of(cell.split(" "));
    }

    private static String track(String word) {
        return word.split("[:!]")[0].replace("~", "");
    }

    private static double number(String word) {
        return Double.parseDouble(word.split("[:!]")[1]);
    }

    private static List<String> ids(List<Ranking.Track> tracks) {
        return tracks.stream().map(Ranking.Track::trackId).toList();
    }

    private static Instant at(long ms) {
        return Instant.ofEpochMilli(ms);
    }
}
