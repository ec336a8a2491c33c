package andante.client;

import andante.v1.BuildSlateResponse;
import andante.v1.GetServerInfoRequest;
import andante.v1.OutcomeEvent;
import andante.v1.OutcomeResult;
import andante.v1.OutcomeServiceGrpc;
import andante.v1.Placement;
import andante.v1.ReportRequest;
import andante.v1.ReversalResult;
import andante.v1.ReverseRequest;
import andante.v1.ServerServiceGrpc;
import andante.v1.SlateTrack;
import com.google.protobuf.ByteString;
import io.grpc.Channel;
import io.grpc.ChannelCredentials;
import io.grpc.ClientInterceptors;
import io.grpc.ConnectivityState;
import io.grpc.Context;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.LoadBalancerRegistry;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.NameResolverRegistry;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.EnumSet;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.IntStream;

/**
 * A thread-safe client for one cluster.
 *
 * <p>Any node answers any call. The client has one channel, which uses the nodes in turn and skips unreachable ones.
 * The calls for one listener's slates all go to the same node.
 */
public final class Client implements AutoCloseable {
    /** The default deadline of a slate. A node may have to wait for a campaign's first allowance. */
    public static final Duration SLATE_DEADLINE = Duration.ofSeconds(1);
    /** The default deadline of a report or a reversal. It covers all attempts together. */
    public static final Duration REPORT_DEADLINE = Duration.ofSeconds(5);

    /** The name in every certificate that a cluster issues to its nodes. */
    private static final String TLS_NAME = "andante";
    /** The deadline of the first call, which has to load gRPC and connect. */
    private static final long FIRST_CALL_S = 5;
    /** The largest number of events or tokens that a node accepts in one call. */
    static final int EVENTS_MAX = 1_000;
    /** The deadline of a flush. Any later, the patient reports have ended their wait by themselves. */
    private static final long FLUSH_MS = 500;
    /** The deadline of the call that finds out why no node is reachable. That call normally fails at once. */
    private static final long PROBE_MS = 10;
    /**
     * How often the client checks the nodes' health. It also resets gRPC's backoff then, which would otherwise delay a
     * reconnect by up to two minutes.
     */
    private static final long CHECK_EVERY_MS = 500;
    /** Nodes tell callers with this user agent when they are cut off from their cluster. */
    private static final String USER_AGENT = "andante-client";
    private static final long KEEPALIVE_S = 10;
    private static final long KEEPALIVE_TIMEOUT_S = 3;

    /** These codes mean that the reply was lost or that nothing was done, so another attempt may succeed. */
    static final Set<Status.Code> REPEATED = EnumSet.of(
        Status.Code.CANCELLED,
        Status.Code.DEADLINE_EXCEEDED,
        Status.Code.INTERNAL,
        Status.Code.RESOURCE_EXHAUSTED,
        Status.Code.UNAVAILABLE,
        Status.Code.UNKNOWN);

    private static final Map<String, Object> RETRY_POLICY = Map.of(
        "maxAttempts", 5.0,
        "initialBackoff", "0.1s",
        "maxBackoff", "2s",
        "backoffMultiplier", 3.0,
        "retryableStatusCodes", List.of("CANCELLED", "INTERNAL", "RESOURCE_EXHAUSTED", "UNAVAILABLE", "UNKNOWN"));
    /** Calls of the campaign service are retried. That is safe for reads and for changes with a request id. */
    private static final Map<String, Object> CAMPAIGNS = Map.of(
        "name", List.of(Map.of("service", "andante.v1.CampaignService")),
        "waitForReady", true,
        "timeout", "10s",
        "retryPolicy", RETRY_POLICY);
    /** An import may take long, and a watch has no end. */
    private static final Map<String, Object> STREAMS = Map.of(
        "name", List.of(
            Map.of("service", "andante.v1.CampaignService", "method", "ImportCampaigns"),
            Map.of("service", "andante.v1.CampaignService", "method", "WatchPacing")),
        "retryPolicy", RETRY_POLICY);
    private static final Map<String, Object> SERVICE_CONFIG = Map.of(
        "loadBalancingConfig", List.of(Map.of(Balancer.POLICY, Map.of())),
        "methodConfig", List.of(CAMPAIGNS, STREAMS));

    static {
        NameResolverRegistry.getDefaultRegistry().register(new Nodes());
        LoadBalancerRegistry.getDefaultRegistry().register(new Balancer.Provider());
    }

    private final ManagedChannel connections;
    /** The connections, with the headers that the caller has added. */
    private final Channel channel;
    private final Health health;
    private final ScheduledExecutorService reconnects;
    final Outage outage;
    private final AtomicBoolean hasLoggedInvalidCandidates = new AtomicBoolean();
    /** The open batchers, whose events must be reported before the connections close. */
    final Set<OutcomeBatcher> batchers;

    private Client(List<String> addresses, Function<String, ManagedChannelBuilder<?>> builder) {
        Home home = new Home();
        health = new Health(node -> Balancer.only(channel(), node), home);
        connections = builder.apply(Nodes.target(addresses, health))
            .userAgent(USER_AGENT)
            .defaultServiceConfig(SERVICE_CONFIG)
            .enableRetry()
            .intercept(home)
            // Keepalive pings detect a machine that has disappeared without closing its connections.
            .keepAliveTime(KEEPALIVE_S, TimeUnit.SECONDS)
            .keepAliveTimeout(KEEPALIVE_TIMEOUT_S, TimeUnit.SECONDS)
            .build();
        channel = connections;
        outage = new Outage(this);
        batchers = ConcurrentHashMap.newKeySet();
        reconnects = Executors.newSingleThreadScheduledExecutor(task -> {
            Thread thread = new Thread(task, "andante-reconnects");
            thread.setDaemon(true);
            return thread;
        });
        reconnects.scheduleWithFixedDelay(() -> {
            connections.resetConnectBackoff();
            health.check();
        }, CHECK_EVERY_MS, CHECK_EVERY_MS, TimeUnit.MILLISECONDS);
        warmUp();
    }

    private Client(Client shared, Header header) {
        connections = shared.connections;
        channel = ClientInterceptors.intercept(shared.channel, header);
        health = shared.health;
        reconnects = shared.reconnects;
        outage = shared.outage;
        batchers = shared.batchers;
    }

    /** Makes a first call, because in a new process that takes longer than a listener should wait. */
    private void warmUp() {
        try {
            var unused = ServerServiceGrpc.newBlockingStub(channel)
                .withWaitForReady()
                .withDeadlineAfter(FIRST_CALL_S, TimeUnit.SECONDS)
                .getServerInfo(GetServerInfoRequest.getDefaultInstance());
        } catch (StatusRuntimeException e) {
            // A node may come up later. Until then, the caller's own calls fail with the reason.
        }
    }

    /**
     * Creates a client that uses TLS. Waits up to five seconds for a node to answer.
     *
     * @param addresses the addresses of some nodes, each as {@code host:port}
     * @param caPem the certificate of the cluster's authority
     * @param token the access token, or null if the nodes do not require one
     */
    public static Client connect(List<String> addresses, byte[] caPem, String token) {
        return connect(addresses, caPem, token, TLS_NAME);
    }

    /**
     * Like {@link #connect(List, byte[], String)}, for nodes whose certificates come from another authority.
     *
     * @param tlsName the name that every node's certificate must contain
     */
    public static Client connect(List<String> addresses, byte[] caPem, String token, String tlsName) {
        return connectWithTokens(addresses, caPem, () -> token, tlsName);
    }

    /** Calls {@link #connectWithTokens(List, byte[], Supplier, String)} with the name that all nodes share. */
    public static Client connectWithTokens(List<String> addresses, byte[] caPem, Supplier<String> token) {
        return connectWithTokens(addresses, caPem, token, TLS_NAME);
    }

    /**
     * Like {@link #connect(List, byte[], String, String)}, with an access token that can be replaced.
     *
     * @param token returns the current access token, for example from its file. The client calls it again when a node
     *     refuses the token, and repeats the call with the new one. A call on {@link #channel()} then fails with
     *     UNAVAILABLE, and you can repeat it.
     */
    public static Client connectWithTokens(
            List<String> addresses, byte[] caPem, Supplier<String> token, String tlsName) {
        return connectWithCredentials(addresses, () -> caPem, token, tlsName);
    }

    /** Calls {@link #connectWithCredentials(List, Callable, Supplier, String)} with the name that all nodes share. */
    public static Client connectWithCredentials(List<String> addresses, Callable<byte[]> caPem, Supplier<String> token) {
        return connectWithCredentials(addresses, caPem, token, TLS_NAME);
    }

    /**
     * Like {@link #connectWithTokens(List, byte[], Supplier, String)}, with an authority that can be replaced too.
     *
     * @param caPem returns the current certificate of the cluster's authority, for example from its file. The client
     *     calls it for each new connection.
     */
    public static Client connectWithCredentials(
            List<String> addresses, Callable<byte[]> caPem, Supplier<String> token, String tlsName) {
        Tokens tokens = new Tokens(token);
        ChannelCredentials trusted = TlsChannelCredentials.newBuilder().trustManager(new Authority(caPem)).build();
        return new Client(addresses, target -> Grpc.newChannelBuilder(target, trusted)
            .overrideAuthority(tlsName)
            .intercept(tokens));
    }

    /** Creates a client without TLS or an access token, for nodes on this machine. */
    public static Client connectPlain(List<String> addresses) {
        return new Client(addresses, target -> Grpc.newChannelBuilder(target, InsecureChannelCredentials.create()));
    }

    /**
     * Returns the same client with one more header in each call. It is cheap enough to make for every request, for
     * example to pass on a {@code traceparent}. Do not close it, because that closes the original too.
     *
     * @throws IllegalArgumentException if the name is malformed or reserved, or the value is not printable ASCII
     */
    public Client withHeader(String name, String value) {
        return new Client(this, new Header(name, value));
    }

    /** Calls {@link #buildSlate(RankRequest, int, HoldOut, Duration)} with {@link #SLATE_DEADLINE}. */
    public Slate buildSlate(RankRequest request, int size, HoldOut holdOut) {
        return buildSlate(request, size, holdOut, SLATE_DEADLINE);
    }

    /**
     * Returns the slate of this size, which a node builds in one call. If the call fails or is refused, the slate has
     * no promotion, and {@link Slate#error()} says why. While the cluster is down, calls return at once.
     * Pass {@link HoldOut#NONE} to hold out nobody.
     *
     * <p>A relevance above 1,000,000 keeps its track at the top of the slate.
     */
    public Slate buildSlate(RankRequest request, int size, HoldOut holdOut, Duration deadline) {
        return new SlateCall(this, new SortedSlate(request.toMessage(), size), holdOut).run(deadline);
    }

    /** Calls {@link #buildSlateAsync(RankRequest, int, HoldOut, Duration)} with {@link #SLATE_DEADLINE}. */
    public CompletableFuture<Slate> buildSlateAsync(RankRequest request, int size, HoldOut holdOut) {
        return buildSlateAsync(request, size, holdOut, SLATE_DEADLINE);
    }

    /** Like {@link #buildSlate(RankRequest, int, HoldOut, Duration)}, but does not block. */
    public CompletableFuture<Slate> buildSlateAsync(RankRequest request, int size, HoldOut holdOut, Duration deadline) {
        return new SlateCall(this, new SortedSlate(request.toMessage(), size), holdOut).start(deadline);
    }

    /** Calls {@link #buildOwnSlate(RankRequest, int, Collection, HoldOut, Duration)} with {@link #SLATE_DEADLINE}. */
    public Slate buildOwnSlate(RankRequest request, int size, Collection<String> pinned, HoldOut holdOut) {
        return buildOwnSlate(request, size, pinned, holdOut, SLATE_DEADLINE);
    }

    /**
     * Adds promotion to a finished slate, which is the first {@code size} candidates in their order. A promoted track
     * is one of the further candidates, and takes the position of the least relevant track. No other track moves. The
     * {@code pinned} tracks of the slate are never displaced, and neither is one with an invalid id or relevance.
     *
     * <p>If the call fails, you get your slate unchanged, and {@link Slate#error()} says why.
     */
    public Slate buildOwnSlate(
            RankRequest request, int size, Collection<String> pinned, HoldOut holdOut, Duration deadline) {
        return new SlateCall(this, new OwnSlate(request.toMessage(), size, pinned), holdOut).run(deadline);
    }

    /** Like {@link #buildOwnSlate(RankRequest, int, Collection, HoldOut)}, but does not block. */
    public CompletableFuture<Slate> buildOwnSlateAsync(
            RankRequest request, int size, Collection<String> pinned, HoldOut holdOut) {
        return buildOwnSlateAsync(request, size, pinned, holdOut, SLATE_DEADLINE);
    }

    /** Like {@link #buildOwnSlate(RankRequest, int, Collection, HoldOut, Duration)}, but does not block. */
    public CompletableFuture<Slate> buildOwnSlateAsync(
            RankRequest request, int size, Collection<String> pinned, HoldOut holdOut, Duration deadline) {
        return new SlateCall(this, new OwnSlate(request.toMessage(), size, pinned), holdOut).start(deadline);
    }

    /** Calls {@link #buildScoredSlate(RankRequest, Function, Collection, HoldOut, Duration)} with {@link #SLATE_DEADLINE}. */
    public Slate buildScoredSlate(
            RankRequest request, Function<Scores, List<String>> rank, Collection<String> pinned, HoldOut holdOut) {
        return buildScoredSlate(request, rank, pinned, holdOut, SLATE_DEADLINE);
    }

    /**
     * Lets your own model build the slate with promotion scores. Only the tracks that the scores add can bill.
     *
     * <p>{@code rank} first gets empty scores and returns your own slate. If a candidate has a score, it runs again and
     * returns the proposal, which must be as long and may add only candidates. If a call fails or the proposal is
     * invalid, you get your own slate, and {@link Slate#error()} says why.
     *
     * @param request the candidates in any order, with your model's final relevances without the scores
     * @param rank returns the ids of the tracks to play. Both runs must make the same random choices. Its exceptions
     *     propagate.
     * @param pinned the tracks of your own slate that must stay
     * @param deadline the time for both calls together. The time in {@code rank} does not count.
     */
    public Slate buildScoredSlate(
            RankRequest request,
            Function<Scores, List<String>> rank,
            Collection<String> pinned,
            HoldOut holdOut,
            Duration deadline) {
        return new ScoredSlate(request.toMessage(), rank).build(this, pinned, holdOut, deadline);
    }

    /** Logs the first reply that has invalid candidates, because the call itself succeeds. */
    void logInvalidCandidates(int count) {
        if (count > 0 && !hasLoggedInvalidCandidates.getAndSet(true)) {
            String problem = " candidates cannot be promoted, because their relevances are negative or not a number.";
            System.getLogger("andante").log(System.Logger.Level.WARNING, count + problem + " This is logged only once");
        }
    }

    /** Calls {@link #report(List, Duration)} with {@link #REPORT_DEADLINE}. */
    public List<OutcomeResult> report(List<OutcomeEvent> events) {
        return report(events, REPORT_DEADLINE);
    }

    /**
     * Reports events and returns one result for each, in order.
     *
     * <p>The client retries until every event has a final status or the deadline has passed. Report an event again
     * later if its status is UNAVAILABLE (it was not counted) or UNKNOWN (it may have been counted). That is safe,
     * because an event counts only once for each token and kind.
     *
     * <p>A result has {@code retried} set if an earlier attempt of this call may have counted the event. It has
     * {@code late} set if the event came in its campaign's late window.
     *
     * @param deadline the deadline for each batch of 1,000 events
     * @throws StatusRuntimeException if the report is refused
     */
    public List<OutcomeResult> report(List<OutcomeEvent> events, Duration deadline) {
        return report(events, deadline, false);
    }

    /**
     * With {@code patient}, a node may hold the first attempt. It does so only if the attempt has a second left, so the
     * wait never uses up the attempt's timeout.
     */
    List<OutcomeResult> report(List<OutcomeEvent> events, Duration deadline, boolean patient) {
        return callItemized(new Itemized.Report(patient), events, deadline);
    }

    /** Asks all nodes to apply the patient reports that they hold. It does not wait or retry, and ignores errors. */
    void endWaits() {
        List<Channel> nodes = health.channels();
        // The caller may be serving a gRPC call of its own, whose cancellation must not cancel the flush.
        Context.current().fork().run(() -> {
            for (Channel node : nodes.isEmpty() ? List.of(channel) : nodes) {
                var unused = OutcomeServiceGrpc.newFutureStub(node)
                    .withDeadlineAfter(FLUSH_MS, TimeUnit.MILLISECONDS)
                    .report(ReportRequest.newBuilder().setFlush(true).build());
            }
        });
    }

    /** Reports a reply's placements as not used. It does not wait or retry, because they expire in any case. */
    void release(BuildSlateResponse reply) {
        ReportRequest.Builder request = ReportRequest.newBuilder();
        for (SlateTrack track : reply.getTracksList()) {
            if (track.hasPlacement()) {
                request.addEvents(Events.notUsed(track.getPlacement().getToken()));
            }
        }
        for (Placement placement : reply.getHeldOutList()) {
            request.addEvents(Events.notUsed(placement.getToken()));
        }
        if (request.getEventsCount() == 0) {
            return;
        }
        // The caller's own gRPC call may end before this one.
        Context.current().fork().run(() -> {
            var unused = OutcomeServiceGrpc.newFutureStub(channel)
                .withDeadlineAfter(REPORT_DEADLINE.toMillis(), TimeUnit.MILLISECONDS)
                .report(request.build());
        });
    }

    /** Calls {@link #reverse(List, String, Duration)} with {@link #REPORT_DEADLINE}. */
    public List<ReversalResult> reverse(List<ByteString> tokens, String reason) {
        return reverse(tokens, reason, REPORT_DEADLINE);
    }

    /**
     * Reverses billed plays and credits their price to their owners. Returns one result for each token, in order.
     *
     * <p>The client retries as in {@link #report(List, Duration)}. That is safe, because a play is credited at most
     * once. After a lost reply, the status DUPLICATE may stand for this call's own credit.
     *
     * @param reason why the plays are reversed, in 1 to 200 bytes. The feed shows it.
     * @param deadline the deadline for each batch of 1,000 tokens
     * @throws StatusRuntimeException if the call is refused, for example because the access token lacks the role
     *     {@code reversal}
     */
    public List<ReversalResult> reverse(List<ByteString> tokens, String reason, Duration deadline) {
        Itemized.Reverse<ByteString> call =
            new Itemized.Reverse<>(batch -> ReverseRequest.newBuilder().addAllTokens(batch).setReason(reason).build());
        return callItemized(call, tokens, deadline);
    }

    /** Calls {@link #reverseById(List, String, Duration)} with {@link #REPORT_DEADLINE}. */
    public List<ReversalResult> reverseById(List<String> placementIds, String reason) {
        return reverseById(placementIds, reason, REPORT_DEADLINE);
    }

    /**
     * Like {@link #reverse(List, String, Duration)}, for plays that are named by their placement ids. The id of a
     * placement from before feature level 5 gets INVALID_TOKEN, because it cannot be verified.
     */
    public List<ReversalResult> reverseById(List<String> placementIds, String reason, Duration deadline) {
        Itemized.Reverse<String> call = new Itemized.Reverse<>(
            batch -> ReverseRequest.newBuilder().addAllPlacementIds(batch).setReason(reason).build());
        return callItemized(call, placementIds, deadline);
    }

    /**
     * Returns the channel, for the stubs of other services. It retries the calls of {@code CampaignService}, so give
     * every change a request id.
     */
    public Channel channel() {
        return channel;
    }

    /**
     * Stops accepting calls. Calls that are already running may finish. It first closes a batcher that is still open,
     * and waits up to ten seconds for its pending events.
     */
    @Override
    public void close() {
        batchers.forEach(batcher -> batcher.close(OutcomeBatcher.EXIT_WITHIN));
        reconnects.shutdown();
        health.close();
        Nodes.forget(health);
        connections.shutdown();
    }

    boolean isClosed() {
        return connections.isShutdown();
    }

    private <I, R> List<R> callItemized(Itemized<I, R> call, List<I> items, Duration deadline) {
        List<R> results = new ArrayList<>(items.size());
        for (int start = 0; start < items.size(); start += EVENTS_MAX) {
            results.addAll(callBatch(call, items.subList(start, Math.min(start + EVENTS_MAX, items.size())), deadline));
        }
        return results;
    }

    private <I, R> List<R> callBatch(Itemized<I, R> call, List<I> items, Duration deadline) {
        // The first attempt replaces every result.
        List<R> results = new ArrayList<>(Collections.nCopies(items.size(), call.unknown("")));
        List<Integer> pending = new ArrayList<>(IntStream.range(0, items.size()).boxed().toList());
        // The positions of the items that an earlier attempt may have applied.
        Set<Integer> maybe = new HashSet<>();
        Time left = new Time(deadline);
        boolean isRetry = false;
        do {
            try {
                var stub = OutcomeServiceGrpc.newBlockingStub(channel)
                    .withWaitForReady()
                    .withDeadlineAfter(left.shareMs(), TimeUnit.MILLISECONDS);
                List<R> answers = call.send(stub, pending.stream().map(items::get).toList(), isRetry);
                for (int k = 0; k < pending.size(); k++) {
                    int i = pending.get(k);
                    results.set(i, maybe.contains(i) ? call.afterUnknown(answers.get(k)) : answers.get(k));
                }
            } catch (StatusRuntimeException e) {
                if (!REPEATED.contains(e.getStatus().getCode())) {
                    throw e;
                }
                R unknown = call.unknown(explained(e).getMessage());
                pending.forEach(i -> results.set(i, unknown));
            }
            pending.stream().filter(i -> call.isUnknown(results.get(i))).forEach(maybe::add);
            pending.removeIf(i -> !call.isUnknown(results.get(i)) && !call.isUnavailable(results.get(i)));
            isRetry = true;
        } while (!pending.isEmpty() && left.pause());
        return results;
    }

    /** If no node is reachable, adds the cause to the error. gRPC itself reports only that the deadline passed. */
    StatusRuntimeException explained(StatusRuntimeException error) {
        if (error.getStatus().getCode() != Status.Code.DEADLINE_EXCEEDED
                || connections.getState(false) != ConnectivityState.TRANSIENT_FAILURE) {
            return error;
        }
        try {
            // This call does not wait for a ready node, so it fails at once with the connection error.
            var unused = ServerServiceGrpc.newBlockingStub(channel)
                .withDeadlineAfter(PROBE_MS, TimeUnit.MILLISECONDS)
                .getServerInfo(GetServerInfoRequest.getDefaultInstance());
            return error;
        } catch (StatusRuntimeException e) {
            if (e.getStatus().getCode() != Status.Code.UNAVAILABLE) {
                return error;
            }
            StringBuilder text = new StringBuilder("no node can be reached: ").append(e.getStatus().getDescription());
            for (Throwable cause = e.getCause(); cause != null; cause = cause.getCause()) {
                text.append(": ").append(cause.getMessage());
            }
            return error.getStatus().withDescription(text.toString()).withCause(e).asRuntimeException();
        }
    }
}
