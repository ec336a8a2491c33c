import andante.client.Client;
import andante.client.Events;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Scores;
import andante.client.Slate;
import andante.v1.CampaignServiceGrpc;
import andante.v1.GetCampaignRequest;
import andante.v1.OutcomeEvent;
import andante.v1.OutcomeKind;
import andante.v1.OutcomeResult;
import andante.v1.Placement;
import andante.v1.ReversalResult;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.stream.Collectors;

/**
 * Asks for slates and reports outcomes until standard input ends; then prints the counts as JSON.
 *
 * <p>Any call that fails ends it at once.
 */
final class Load {
    private static final int LISTENERS = 4;
    private static final int SLATE_LENGTH = 5;
    private static final long PAUSE_MS = 50;
    /** Only a bug takes longer, even if the machine is busy. */
    private static final Duration DEADLINE = Duration.ofSeconds(30);

    private final CountDownLatch ended = new CountDownLatch(1);
    private final Map<String, Integer> counts = new ConcurrentSkipListMap<>();

    public static void main(String[] args) throws Exception {
        List<String> addresses = List.of(System.getenv("ANDANTE_ADDR").split(","));
        byte[] caPem = Files.readAllBytes(Path.of(System.getenv("ANDANTE_CA")));
        // The first two tokens are refused: one for the call that warms the client up, and one for the slate.
        var tokens = List.of("first", "second", System.getenv("ANDANTE_TOKEN")).iterator();
        try (Client client = Client.connectWithTokens(addresses, caPem, tokens::next)) {
            buildSlate(client, new RankRequest("anna", "radio", "SE").add("none", 1));
        }
        try (Client client = Client.connect(addresses, caPem, System.getenv("ANDANTE_TOKEN"))) {
            // The stubs of other services work on the same channel.
            CampaignServiceGrpc.newBlockingStub(client.channel())
                .getCampaign(GetCampaignRequest.newBuilder().setName("spring-ep").build());
            billAndReverseAPlay(client);
            new Load().run(client);
        }
    }

    /** Asks until the campaign promotes its track, because pacing may hold it back. */
    private static void billAndReverseAPlay(Client client) {
        RankRequest request = nearMiss("anna").add("other-7", -0.003);
        Function<Scores, List<String>> rank = scores ->
            List.of(scores.of("nl-01") > 0 ? "nl-01" : "organic-0", "organic-1", "organic-2", "organic-3", "organic-4");
        for (long end = System.nanoTime() + DEADLINE.toNanos(); System.nanoTime() - end < 0; ) {
            Slate slate = client.buildScoredSlate(request, rank, List.of(), HoldOut.NONE, DEADLINE);
            Placement placement = slate.tracks().get(0).placement().orElse(null);
            if (placement != null) {
                OutcomeEvent event = Events.played(placement.getToken(), Duration.ofSeconds(187));
                Retries.check(client.report(List.of(event), DEADLINE).get(0).getBilledMicros(), 1_000L);
                ReversalResult reversal = client.reverse(List.of(placement.getToken()), "a test", DEADLINE).get(0);
                Retries.check(reversal.getCreditedMicros(), 1_000L);
                return;
            }
        }
        throw new AssertionError("nothing was placed");
    }

    /** Returns a request whose promoted track just misses the slate. */
    private static RankRequest nearMiss(String listener) {
        RankRequest request = new RankRequest(listener, "radio", "SE");
        for (int i = 0; i < SLATE_LENGTH; i++) {
            request.add("organic-" + i, 1);
        }
        return request.add("nl-01", 0.999);
    }

    private static Slate buildSlate(Client client, RankRequest request) {
        Slate slate = client.buildSlate(request, SLATE_LENGTH, HoldOut.NONE, DEADLINE);
        if (slate.error().isPresent()) {
            throw slate.error().get();
        }
        return slate;
    }

    private void run(Client client) throws Exception {
        Thread end = new Thread(() -> {
            try {
                System.in.readAllBytes();
            } catch (IOException e) {
                // The end as well.
            }
            ended.countDown();
        });
        end.setDaemon(true);
        end.start();
        ExecutorService pool = Executors.newFixedThreadPool(LISTENERS);
        try {
            List<Future<?>> listeners = new ArrayList<>();
            for (int i = 0; i < LISTENERS; i++) {
                String listener = "listener-" + i;
                listeners.add(pool.submit(() -> listen(client, listener)));
            }
            for (Future<?> listener : listeners) {
                listener.get();
            }
        } finally {
            pool.shutdown();
        }
        System.out.println(counts.entrySet().stream()
            .map(count -> "\"" + count.getKey() + "\": " + count.getValue())
            .collect(Collectors.joining(", ", "{", "}")));
    }

    private Void listen(Client client, String listener) throws InterruptedException {
        try {
            for (int number = 0; !ended.await(PAUSE_MS, TimeUnit.MILLISECONDS); number++) {
                // A returning listener would soon reach the frequency cap.
                Slate slate = buildSlate(client, nearMiss(listener + "-" + number));
                counts.merge("scores", 1, Integer::sum);
                List<OutcomeEvent> events = new ArrayList<>();
                for (Placement placement : slate.placements()) {
                    events.add(OutcomeEvent.newBuilder()
                        .setToken(placement.getToken())
                        .setKind(OutcomeKind.OUTCOME_KIND_STREAM)
                        .setStreamMs(187_000)
                        .build());
                }
                for (OutcomeResult result : client.report(events, DEADLINE)) {
                    counts.merge(result.getStatus().name(), 1, Integer::sum);
                }
            }
            return null;
        } finally {
            ended.countDown();
        }
    }
}
