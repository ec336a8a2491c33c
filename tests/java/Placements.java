import andante.client.Events;
import andante.client.HoldOut;
import andante.client.PlacementIds;
import andante.v1.OutcomeEvent;
import andante.v1.ReversalResult;
import andante.v1.ReversalStatus;
import andante.v1.ReverseRequest;
import andante.v1.ReverseResponse;
import com.google.protobuf.ByteString;
import io.grpc.Status;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;

/**
 * Checks events, hold-outs and reversals against a server with prepared answers. The argument is the file with
 * the points of some listeners, which the Rust and Python tests also read.
 */
final class Placements {
    private static final Duration DEADLINE = Retries.DEADLINE;

    public static void main(String[] args) throws Exception {
        onlyTheEndOfAPlayIsALastReport();
        aListenerIsHeldOutByEveryShareAboveTheirPoint(Path.of(args[0]));
        onlyTokensWithoutAFinalStatusAreReversedAgain();
        theIdOfATokenIsDerivedAndReversesItsPlay();
        System.out.println("passed");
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
            events.map(Placements::text).toList(),
            List.of("IMPRESSION 0", "STREAM 12000", "STREAM 12000 last", "SKIP 12000 last", "SAVE 0", "NOT_USED 0"));
        Retries.check(Events.byNewListener(Events.played(token, length)).getNewListener(), true);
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
        for (double share : List.of(-0.1, 1.0, Double.NaN)) {
            try {
                throw new AssertionError("accepted " + new HoldOut(share));
            } catch (IllegalArgumentException e) {
                Retries.check(e.getMessage().endsWith("but is " + share), true);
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

    /** One token for each letter. */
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

    private static String text(OutcomeEvent event) {
        String kind = event.getKind().name().replace("OUTCOME_KIND_", "");
        return kind + " " + event.getStreamMs() + (event.getLast() ? " last" : "");
    }
}
