package andante.client;

import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import andante.v1.OutcomeStatus;
import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BiPredicate;
import java.util.stream.LongStream;

/** Checks the batcher in long outages, on a clock that only its reports move. */
public final class Outages implements OutcomeBatcher.Report {
    private final BiPredicate<Duration, OutcomeEvent> isDown;
    private final List<Long> billed = new ArrayList<>();
    private Duration now = Duration.ZERO;

    private Outages(BiPredicate<Duration, OutcomeEvent> isDown) {
        this.isDown = isDown;
    }

    /** Runs the checks. The batcher reports nothing through the client. */
    public static void run(Client client) throws Exception {
        everyPlayIsBilledOnceAfterAnOutage(client, Duration.ofSeconds(70));
        everyPlayIsBilledOnceAfterAnOutage(client, Duration.ofMinutes(30));
        anEventThatStaysOpenDoesNotHoldUpLaterOnes(client);
    }

    private static void everyPlayIsBilledOnceAfterAnOutage(Client client, Duration outage) throws Exception {
        Outages cluster = new Outages((now, event) -> now.compareTo(outage) < 0);
        OutcomeBatcher batcher = new OutcomeBatcher(client, BatcherConfig.DEFAULT, cluster, Duration.ZERO);
        List<Long> numbers = LongStream.range(0, 20).boxed().toList();
        List<CompletableFuture<OutcomeResult>> receipts = numbers.stream().map(n -> batcher.send(event(n))).toList();
        for (CompletableFuture<OutcomeResult> receipt : receipts) {
            check(receipt.get(1, TimeUnit.MINUTES).getStatus(), OutcomeStatus.OUTCOME_STATUS_BILLED);
        }
        check(batcher.close(Duration.ofMinutes(1)), List.of());
        check(cluster.billed.stream().sorted().toList(), numbers);
    }

    private static void anEventThatStaysOpenDoesNotHoldUpLaterOnes(Client client) throws Exception {
        Outages cluster = new Outages((now, event) -> event.getStreamMs() == 1);
        BatcherConfig oneByOne = new BatcherConfig(1, Duration.ZERO, 1, 100);
        OutcomeBatcher batcher = new OutcomeBatcher(client, oneByOne, cluster, Duration.ZERO);
        batcher.send(event(1));
        check(batcher.send(event(2)).get(1, TimeUnit.MINUTES).getStatus(), OutcomeStatus.OUTCOME_STATUS_BILLED);
        check(batcher.close(Duration.ZERO).contains(event(1)), true);
    }

    /** Like the client's call, it uses up its deadline. */
    @Override
    public synchronized List<OutcomeResult> call(List<OutcomeEvent> events, Duration deadline, boolean patient) {
        List<OutcomeResult> results = new ArrayList<>();
        for (OutcomeEvent event : events) {
            OutcomeStatus status = OutcomeStatus.OUTCOME_STATUS_UNAVAILABLE;
            if (!isDown.test(now, event)) {
                billed.add(event.getStreamMs());
                status = OutcomeStatus.OUTCOME_STATUS_BILLED;
            }
            results.add(OutcomeResult.newBuilder().setStatus(status).build());
        }
        now = now.plus(deadline);
        return results;
    }

    private static OutcomeEvent event(long number) {
        return Events.played(ByteString.copyFromUtf8("token"), Duration.ofMillis(number));
    }

    private static void check(Object actual, Object expected) {
        if (!actual.equals(expected)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }
}
