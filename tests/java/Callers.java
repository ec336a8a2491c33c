import andante.client.Client;
import andante.client.HoldOut;
import andante.client.RankRequest;
import andante.client.Slate;
import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import io.grpc.Context;
import io.grpc.Status;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

/** Checks that one caller's headers, deadline or request never affect the calls of another. */
final class Callers {
    private static final Duration DEADLINE = Retries.DEADLINE;
    /** The shortest deadline whose expiry begins an outage by itself. */
    private static final Duration BRIEF = Client.SCORE_DEADLINE;

    private Callers() {}

    static void check() throws Exception {
        aCallThatCausesItsOwnFailureBeginsNoOutage();
        anOutageBeginsAndEndsBehindAProxyThatRoutesByAHeader(Status.UNAVAILABLE);
        anOutageBeginsAndEndsBehindAProxyThatRoutesByAHeader(Status.UNIMPLEMENTED);
    }

    private static void aCallThatCausesItsOwnFailureBeginsNoOutage() throws Exception {
        ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
        try (Prepared node = new Prepared()) {
            node.rule = (request, parent) -> parent == null && listenerOf(request).length() < 100
                ? replyUnlessHasty(request)
                : Status.INTERNAL;
            List<Callable<Slate>> oddCalls = List.of(
                () -> slate(node.client.withHeader("traceparent", "odd"), "anna", BRIEF),
                () -> slate(node.client, "hasty", Duration.ofMillis(10)),
                () -> Context.current().withDeadlineAfter(10, TimeUnit.MILLISECONDS, timer)
                    .call(() -> slate(node.client, "hasty", BRIEF)),
                () -> slate(node.client, "x".repeat(200_000), BRIEF));
            for (Callable<Slate> oddCall : oddCalls) {
                Retries.check(oddCall.call().error().isPresent(), true);
                Retries.check(slate(node.client, "anna", DEADLINE).error(), Optional.empty());
            }
        } finally {
            timer.shutdownNow();
        }
    }

    private static void anOutageBeginsAndEndsBehindAProxyThatRoutesByAHeader(Status withoutRoute) throws Exception {
        try (Prepared node = new Prepared()) {
            Client routed = node.client.withHeader("traceparent", "route");
            node.rule = (request, route) -> route == null ? withoutRoute : Status.UNAVAILABLE;
            until(() -> {
                String listener = "listener-" + node.slates.size();
                slate(routed, listener, BRIEF);
                return node.slates.stream().noneMatch(sent -> sent.getListenerId().equals(listener));
            });
            node.rule = (request, route) -> route == null ? withoutRoute : replyUnlessHasty(request);
            until(() -> slate(routed, "anna", DEADLINE).error().isEmpty());
        }
    }

    static void until(Callable<Boolean> condition) throws Exception {
        Instant until = Instant.now().plus(DEADLINE);
        while (!condition.call()) {
            Retries.check(Instant.now().isBefore(until), true);
            Thread.yield();
        }
    }

    private static Object replyUnlessHasty(Object request) {
        if (listenerOf(request).equals("hasty")) {
            return Prepared.SILENCE;
        }
        return BuildSlateResponse.getDefaultInstance();
    }

    private static String listenerOf(Object request) {
        return ((BuildSlateRequest) request).getListenerId();
    }

    private static Slate slate(Client client, String listener, Duration deadline) {
        return client.buildSlate(new RankRequest(listener, "radio", "SE").add("a", 1.0), 1, HoldOut.NONE, deadline);
    }
}
