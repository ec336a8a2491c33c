import andante.client.ClaimOptions;
import andante.client.Client;
import andante.client.Events;
import andante.client.RankRequest;
import andante.client.Ranking;
import andante.v1.CampaignServiceGrpc;
import andante.v1.Candidate;
import andante.v1.GetCampaignRequest;
import andante.v1.OutcomeEvent;
import andante.v1.OutcomeKind;
import andante.v1.OutcomeResult;
import andante.v1.Placement;
import andante.v1.ReversalResult;
import andante.v1.ScoreRequest;
import andante.v1.ScoreResponse;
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
import java.util.stream.Collectors;

/**
 * Asks for scores and reports outcomes until standard input ends; then prints the counts as JSON.
 *
 * <p>Any call that fails ends it at once.
 */
final class Load {
    private static final int LISTENERS = 4;
    private static final long PAUSE_MS = 50;
    /** Only a bug takes longer, even if the machine is busy. */
    private static final Duration DEADLINE = Duration.ofSeconds(30);

    private final CountDownLatch ended = new CountDownLatch(1);
    private final Map<String, Integer> counts = new ConcurrentSkipListMap<>();

    public static void main(String[] args) throws Exception {
        List<String> addresses = List.of(System.getenv("ANDANTE_ADDR").split(","));
        byte[] caPem = Files.readAllBytes(Path.of(System.getenv("ANDANTE_CA")));
        // The first two tokens are refused: one for the call that warms the client up, and one for the score.
        var tokens = List.of("first", "second", System.getenv("ANDANTE_TOKEN")).iterator();
        try (Client client = Client.connectWithTokens(addresses, caPem, tokens::next)) {
            ScoreRequest.Builder preview = ScoreRequest.newBuilder().setListenerId("anna").setSurface("radio");
            preview.setMarket("SE").addCandidates(Candidate.newBuilder().setTrackId("none").setRelevance(1));
            client.score(preview.build(), Duration.ofMinutes(1));
        }
        try (Client client = Client.connect(addresses, caPem, System.getenv("ANDANTE_TOKEN"))) {
            // The stubs of other services work on the same channel.
            CampaignServiceGrpc.newBlockingStub(client.channel())
                .getCampaign(GetCampaignRequest.newBuilder().setName("spring-ep").build());
            billAndReverseAPlay(client);
            new Load().run(client);
        }
    }

    /** Asks until the campaign makes an offer, because pacing may hold it back. */
    private static void billAndReverseAPlay(Client client) {
        RankRequest request = new RankRequest("anna", "radio", "SE").add("nl-01", 0.9).add("other-7", -0.003);
        for (long end = System.nanoTime() + DEADLINE.toNanos(); System.nanoTime() - end < 0; ) {
            Ranking ranking = client.rank(request, DEADLINE);
            ranking = ranking.withClaims(client.claimOffers(ranking.offersIn(1), ClaimOptions.DEFAULT, DEADLINE));
            Placement placement = ranking.top(1).get(0).placement().orElse(null);
            if (placement != null) {
                OutcomeEvent event = Events.played(placement.getToken(), Duration.ofSeconds(187));
                Retries.check(client.report(List.of(event), DEADLINE).get(0).getBilledMicros(), 1_000L);
                ReversalResult reversal = client.reverse(List.of(placement.getToken()), "a test", DEADLINE).get(0);
                Retries.check(reversal.getCreditedMicros(), 1_000L);
                return;
            }
        }
        throw new AssertionError("no offer was placed");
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
        ScoreRequest.Builder request = ScoreRequest.newBuilder()
            .setSurface("radio")
            .setMarket("SE")
            .setSlots(1)
            .addCandidates(Candidate.newBuilder().setTrackId("nl-01").setRelevance(0.9));
        try {
            for (int number = 0; !ended.await(PAUSE_MS, TimeUnit.MILLISECONDS); number++) {
                // A returning listener would soon reach the frequency cap.
                ScoreResponse reply = client.score(request.setListenerId(listener + "-" + number).build(), DEADLINE);
                counts.merge("scores", 1, Integer::sum);
                List<OutcomeEvent> events = new ArrayList<>();
                for (Placement placement : reply.getPlacementsList()) {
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
