import andante.client.BatcherConfig;
import andante.client.Client;
import andante.client.Events;
import andante.client.Outages;
import andante.client.OutcomeBatcher;
import andante.v1.BuildSlateResponse;
import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import andante.v1.OutcomeStatus;
import andante.v1.ReportRequest;
import andante.v1.ReportResponse;
import com.google.protobuf.ByteString;
import io.grpc.Status;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.logging.Logger;
import java.util.stream.LongStream;

/** Checks the outcome batcher and patient reports against mock nodes. */
final class Batches {
    private static final Duration DEADLINE = Retries.DEADLINE;
    /** With this age, only a full batch or a flush is sent during a test. */
    private static final Duration NEVER = Duration.ofHours(1);
    private static final Function<ReportRequest, Object> ECHO = Batches::echo;
    private static final Logger LOG = Logger.getLogger("andante");
    private static final List<String> LOGGED = new CopyOnWriteArrayList<>();

    public static void main(String[] args) throws Exception {
        LOG.setFilter(line -> !LOGGED.add(line.getMessage()));
        fullBatchesAreSentAtOnceAndTheRestOnClose();
        onlyTheFirstAttemptOfABatchIsPatient();
        flushAndCloseEndTheWaitOnceAndIgnoreARefusal();
        aFlushReachesTheHolderAmongSeveralNodes();
        aFullBatchEndsTheWaitOfTheCallsInItsWay();
        aBlockedSenderEndsTheWait();
        aFullBatcherAcceptsEventsAgainWhenABatchIsDone();
        everyEventOfManySendersIsReportedOnce();
        aProgramThatEndsWithoutClosingSendsItsEvents();
        aClientThatIsClosedFirstReportsThePendingEvents();
        Retries.check(LOGGED, List.of());
        eventsThatWereNotCountedAreLogged();
        onlyTheFirstInvalidEventIsLogged();
        onlyTheFirstReplyWithInvalidCandidatesIsLogged();
        valuesOutOfRangeAreNamed();
        try (Prepared node = new Prepared()) {
            // Only flushes reach this node.
            node.isDown = true;
            Outages.run(node.client);
        }
        System.out.println("passed");
    }

    private static void onlyTheFirstReplyWithInvalidCandidatesIsLogged() throws Exception {
        BuildSlateResponse reply = BuildSlateResponse.newBuilder().setInvalidCandidates(2).build();
        try (Prepared node = new Prepared(reply, reply)) {
            Retries.slate(node.client, "anna", Retries.DEADLINE);
            Retries.slate(node.client, "anna", Retries.DEADLINE);
            Retries.check(LOGGED.stream().filter(line -> line.startsWith("2 candidates")).count(), 1L);
        }
    }

    private static void fullBatchesAreSentAtOnceAndTheRestOnClose() throws Exception {
        try (Prepared node = new Prepared(ECHO, ECHO, ECHO)) {
            OutcomeBatcher batcher = batcher(node.client, 3, NEVER, 100);
            List<CompletableFuture<OutcomeResult>> receipts = new ArrayList<>();
            for (long number = 0; number < 7; number++) {
                receipts.add(batcher.send(event(number)));
            }
            receipts.get(6).cancel(true);
            Retries.check(result(receipts.get(5)).getBilledMicros(), 5L);
            batcher.close();
            Retries.check(sent(node), List.of("3", "3", "1"));
            Retries.check(failure(() -> batcher.send(event(7))), "the batcher is closed");
        }
    }

    private static void aProgramThatEndsWithoutClosingSendsItsEvents() throws Exception {
        try (Prepared node = new Prepared(ECHO)) {
            String path = System.getProperty("java.class.path");
            ProcessBuilder program = new ProcessBuilder("java", "-classpath", path, Forgetful.class.getName(), node.address);
            Retries.check(program.inheritIO().start().waitFor(), 0);
            Retries.check(sent(node), List.of("1"));
        }
    }

    static final class Forgetful {
        public static void main(String[] addresses) throws Exception {
            batcher(Client.connectPlain(List.of(addresses)), 3, NEVER, 100).send(event(0));
        }
    }

    private static void onlyTheFirstAttemptOfABatchIsPatient() throws Exception {
        try (Prepared node = new Prepared(ECHO, Status.UNAVAILABLE, ECHO);
                OutcomeBatcher batcher = new OutcomeBatcher(node.client)) {
            node.client.report(List.of(event(0)), DEADLINE);
            Retries.check(result(batcher.send(event(1))).getRetried(), true);
            Retries.check(sent(node), List.of("1", "1 patient", "1"));
        }
    }

    private static void flushAndCloseEndTheWaitOnceAndIgnoreARefusal() throws Exception {
        for (boolean flushes : List.of(true, false)) {
            Holding holding = new Holding();
            try (Prepared node = holding.node()) {
                OutcomeBatcher batcher = batcher(node.client, 500, Duration.ZERO, 100);
                CompletableFuture<OutcomeResult> receipt = holding.hold(batcher);
                if (flushes) {
                    batcher.flush();
                    Retries.check(receipt.isDone(), true);
                }
                batcher.close();
                Retries.check(receipt.isDone(), true);
                Retries.check(sent(node), List.of("1 patient", "0 flush"));
            }
        }
    }

    private static void aFlushReachesTheHolderAmongSeveralNodes() throws Exception {
        Holding first = new Holding();
        Holding second = new Holding(first.held, new CompletableFuture<>());
        try (Prepared one = first.node();
                Prepared other = second.node();
                Client client = Client.connectPlain(List.of(one.address, other.address))) {
            OutcomeBatcher batcher = new OutcomeBatcher(client);
            CompletableFuture<OutcomeResult> receipt = first.hold(batcher);
            batcher.close();
            Retries.check(result(receipt).getRetried(), false);
        }
    }

    private static void aFullBatchEndsTheWaitOfTheCallsInItsWay() throws Exception {
        Holding holding = new Holding();
        try (Prepared node = holding.node(); OutcomeBatcher batcher = batcher(node.client, 2, Duration.ZERO, 100)) {
            holding.hold(batcher);
            batcher.send(event(1));
            result(batcher.send(event(2)));
            Retries.check(sent(node), List.of("1 patient", "0 flush", "2"));
        }
    }

    private static void aBlockedSenderEndsTheWait() throws Exception {
        Holding holding = new Holding();
        try (Prepared node = holding.node(); OutcomeBatcher batcher = batcher(node.client, 500, Duration.ZERO, 2)) {
            holding.hold(batcher);
            batcher.send(event(1));
            batcher.trySend(event(2), DEADLINE).orElseThrow();
            Retries.check(holding.flushed.isDone(), true);
        }
    }

    private static void aFullBatcherAcceptsEventsAgainWhenABatchIsDone() throws Exception {
        CompletableFuture<Void> mayAnswer = new CompletableFuture<>();
        Function<ReportRequest, Object> late = request -> mayAnswer.thenApply(unused -> echo(request)).join();
        try (Prepared node = new Prepared(late, ECHO); OutcomeBatcher batcher = batcher(node.client, 500, NEVER, 2)) {
            batcher.send(event(0));
            batcher.send(event(1));
            String full = failure(() -> batcher.send(event(2)));
            Retries.check(full, "2 events are pending, which is the limit pendingEvents");
            Retries.check(batcher.trySend(event(2), Duration.ZERO).isPresent(), false);
            Retries.check(batcher.pendingEvents(), 2);
            mayAnswer.complete(null);
            batcher.trySend(event(3), DEADLINE).orElseThrow();
            batcher.flush();
            Retries.check(List.of(sent(node), batcher.pendingEvents()), List.of(List.of("2", "1"), 0));
        }
    }

    private static void everyEventOfManySendersIsReportedOnce() throws Exception {
        try (Prepared node = new Prepared(Collections.nCopies(400, ECHO).toArray())) {
            BatcherConfig small = new BatcherConfig(7, Duration.ZERO, 4, 20);
            OutcomeBatcher batcher = new OutcomeBatcher(node.client, small);
            List<Long> numbers = LongStream.range(0, 200).boxed().toList();
            List<CompletableFuture<OutcomeResult>> receipts = numbers.parallelStream().map(number -> {
                try {
                    return batcher.trySend(event(number), DEADLINE).orElseThrow();
                } catch (InterruptedException e) {
                    throw new AssertionError(e);
                }
            }).toList();
            batcher.close();
            Retries.check(receipts.stream().map(receipt -> receipt.getNow(null).getBilledMicros()).toList(), numbers);
            Retries.check(node.reports.stream().mapToInt(ReportRequest::getEventsCount).sum(), 200);
        }
    }

    private static void eventsThatWereNotCountedAreLogged() throws Exception {
        try (Prepared node = new Prepared(Status.INVALID_ARGUMENT, Status.UNAUTHENTICATED, ECHO)) {
            try (OutcomeBatcher batcher = batcher(node.client, 1, NEVER, 100)) {
                Retries.check(failure(() -> result(batcher.send(event(1)))).endsWith("INVALID_ARGUMENT"), true);
                Retries.check(result(batcher.send(event(2))).getBilledMicros(), 2L);
                Retries.check(LOGGED.get(0), "1 outcomes could not be reported: INVALID_ARGUMENT");
                Retries.check(LOGGED.get(1), "1 outcomes are pending and will be retried: UNAUTHENTICATED");
            }
            node.isDown = true;
            OutcomeBatcher batcher = batcher(node.client, 1, NEVER, 100);
            CompletableFuture<OutcomeResult> receipt = batcher.send(event(3));
            batcher.send(event(4));
            Retries.check(batcher.close(Duration.ofMillis(50)), List.of(event(3), event(4)));
            Retries.check(result(receipt).getStatus(), OutcomeStatus.OUTCOME_STATUS_UNKNOWN);
            Retries.check(LOGGED.get(2), "2 outcomes were not confirmed before the batcher was closed");
        }
    }

    private static void aClientThatIsClosedFirstReportsThePendingEvents() throws Exception {
        try (Prepared node = new Prepared(ECHO); OutcomeBatcher batcher = batcher(node.client, 3, NEVER, 100)) {
            CompletableFuture<OutcomeResult> receipt = batcher.send(event(7));
            node.client.close();
            Retries.check(result(receipt).getBilledMicros(), 7L);
        }
    }

    private static void onlyTheFirstInvalidEventIsLogged() throws Exception {
        OutcomeResult.Builder invalid =
            OutcomeResult.newBuilder().setStatus(OutcomeStatus.OUTCOME_STATUS_INVALID_TOKEN);
        ReportResponse reply = ReportResponse.newBuilder().addResults(invalid).build();
        LOGGED.clear();
        try (Prepared node = new Prepared(reply, reply); OutcomeBatcher batcher = batcher(node.client, 1, NEVER, 100)) {
            result(batcher.send(event(1)));
            result(batcher.send(event(2)));
        }
        Retries.check(LOGGED.stream().map(line -> line.contains("INVALID_TOKEN")).toList(), List.of(true));
    }

    private static void valuesOutOfRangeAreNamed() throws Exception {
        Retries.check(
            failure(() -> new BatcherConfig(1_001, NEVER, 1, 1)),
            "batchEvents must be from 1 to 1000, but is 1001");
        try (Prepared node = new Prepared(); OutcomeBatcher batcher = new OutcomeBatcher(node.client)) {
            OutcomeEvent overlong = Events.saved(ByteString.copyFrom(new byte[65]));
            Retries.check(failure(() -> batcher.send(overlong)), "token must have at most 64 bytes, but has 65");
        }
    }

    /** Holds each patient report until it gets a flush. It refuses the flush, as an older node does. */
    private record Holding(BlockingQueue<ReportRequest> held, CompletableFuture<Void> flushed)
            implements Function<ReportRequest, Object> {
        Holding() {
            this(new LinkedBlockingQueue<>(), new CompletableFuture<>());
        }

        Prepared node() throws Exception {
            return new Prepared(Collections.nCopies(10, this).toArray());
        }

        /** Sends an event, and returns when a node holds it. */
        CompletableFuture<OutcomeResult> hold(OutcomeBatcher batcher) throws Exception {
            CompletableFuture<OutcomeResult> receipt = batcher.send(event(0));
            Retries.check(held.poll(DEADLINE.toSeconds(), TimeUnit.SECONDS) != null, true);
            return receipt;
        }

        @Override
        public Object apply(ReportRequest request) {
            if (request.getFlush()) {
                flushed.complete(null);
                return Prepared.invalid("events");
            }
            if (request.getPatient()) {
                held.add(request);
                flushed.join();
            }
            return echo(request);
        }
    }

    /** Returns a batcher with one call at a time. */
    private static OutcomeBatcher batcher(Client client, int batchEvents, Duration maxAge, int pendingEvents) {
        return new OutcomeBatcher(client, new BatcherConfig(batchEvents, maxAge, 1, pendingEvents));
    }

    private static OutcomeEvent event(long number) {
        return Events.played(ByteString.copyFromUtf8("token"), Duration.ofMillis(number));
    }

    /** Bills each event with its length, so that a test can tell whose result it got. */
    private static ReportResponse echo(ReportRequest request) {
        ReportResponse.Builder reply = ReportResponse.newBuilder();
        for (OutcomeEvent event : request.getEventsList()) {
            reply.addResultsBuilder()
                .setStatus(OutcomeStatus.OUTCOME_STATUS_BILLED)
                .setBilledMicros(event.getStreamMs());
        }
        return reply.build();
    }

    /** Describes each report so far by its number of events and its flags. */
    private static List<String> sent(Prepared node) {
        return node.reports.stream()
            .map(r -> r.getEventsCount() + (r.getPatient() ? " patient" : "") + (r.getFlush() ? " flush" : ""))
            .toList();
    }

    private static OutcomeResult result(CompletableFuture<OutcomeResult> receipt) throws Exception {
        return receipt.get(DEADLINE.toSeconds(), TimeUnit.SECONDS);
    }

    private static String failure(Callable<?> action) {
        try {
            return "no failure, but " + action.call();
        } catch (Exception e) {
            return e.getMessage();
        }
    }
}
