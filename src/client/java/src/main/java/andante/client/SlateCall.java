package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.ScoreRequest;
import andante.v1.SlateServiceGrpc;
import io.grpc.Context;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.StreamObserver;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** One call for a finished slate, with its attempts. Only the reply that is played can bill, so any may be repeated. */
final class SlateCall {
    private static final int FALLBACK_THREADS = 32;
    private static final int FALLBACKS_WAITING = 1_024;
    /** Runs the asynchronous slates that need offers and claims. Its threads start only when they are needed. */
    private static final Executor FALLBACKS = new ThreadPoolExecutor(
        FALLBACK_THREADS, FALLBACK_THREADS, 0, TimeUnit.SECONDS, new ArrayBlockingQueue<>(FALLBACKS_WAITING), task -> {
            Thread thread = new Thread(task, "andante-slates");
            thread.setDaemon(true);
            return thread;
        });

    private final Client client;
    private final ScoreRequest given;
    private final int size;
    private final HoldOut holdOut;
    private final Duration deadline;
    private final Time left;
    private final Optional<BuildSlateRequest> request;
    private final CompletableFuture<Slate> result = new CompletableFuture<>();

    SlateCall(Client client, RankRequest given, int size, HoldOut holdOut, Duration deadline) {
        this.client = client;
        this.given = given.toScoreRequest();
        this.size = size;
        this.holdOut = holdOut;
        this.deadline = deadline;
        left = new Time(deadline);
        request = SlateMessages.request(this.given, size, holdOut);
    }

    /** Makes the call on this thread. */
    Slate run() {
        if (request.isEmpty()) {
            return withOffers();
        }
        try {
            client.outage.check(client);
        } catch (StatusRuntimeException e) {
            return withoutPromotion(e);
        }
        try {
            return answered(repeat(request.get()));
        } catch (StatusRuntimeException e) {
            return e.getStatus().getCode() == Status.Code.UNIMPLEMENTED ? withOffers() : failed(e);
        }
    }

    private BuildSlateResponse repeat(BuildSlateRequest sent) {
        while (true) {
            try {
                return SlateServiceGrpc.newBlockingStub(client.channel())
                    .withWaitForReady()
                    .withDeadlineAfter(left.shareMs(), TimeUnit.MILLISECONDS)
                    .buildSlate(sent);
            } catch (StatusRuntimeException e) {
                if (!mayRepeat(e) || !left.pause()) {
                    throw e;
                }
            }
        }
    }

    /** Makes the call without blocking this thread. */
    CompletableFuture<Slate> start() {
        try {
            client.outage.check(client);
            request.ifPresentOrElse(this::attempt, this::startWithOffers);
        } catch (StatusRuntimeException e) {
            result.complete(withoutPromotion(e));
        }
        return result;
    }

    private void attempt(BuildSlateRequest sent) {
        SlateServiceGrpc.newStub(client.channel())
            .withWaitForReady()
            .withDeadlineAfter(left.shareMs(), TimeUnit.MILLISECONDS)
            .buildSlate(sent, new StreamObserver<>() {
                @Override
                public void onNext(BuildSlateResponse reply) {
                    result.complete(answered(reply));
                }

                @Override
                public void onError(Throwable cause) {
                    Status status = Status.fromThrowable(cause);
                    afterFailure(sent, status.asRuntimeException(Status.trailersFromThrowable(cause)));
                }

                @Override
                public void onCompleted() {
                    if (!result.isDone()) {
                        onError(Status.INTERNAL.withDescription("the reply has no message").asRuntimeException());
                    }
                }
            });
    }

    private void afterFailure(BuildSlateRequest sent, StatusRuntimeException error) {
        if (result.isDone()) {
            return;
        }
        long pauseMs = mayRepeat(error) ? left.nextPauseMs() : -1;
        if (pauseMs >= 0) {
            Runnable again = Context.current().wrap(() -> attempt(sent));
            CompletableFuture.delayedExecutor(pauseMs, TimeUnit.MILLISECONDS, Runnable::run).execute(again);
        } else if (error.getStatus().getCode() == Status.Code.UNIMPLEMENTED) {
            startWithOffers();
        } else {
            result.complete(failed(error));
        }
    }

    private void startWithOffers() {
        try {
            result.completeAsync(this::withOffers, Context.current().fixedContextExecutor(FALLBACKS));
        } catch (RejectedExecutionException e) {
            Status status = Status.RESOURCE_EXHAUSTED.withDescription("too many slates wait for offers and claims");
            result.complete(withoutPromotion(status.asRuntimeException()));
        }
    }

    private Slate withOffers() {
        Duration half = Duration.ofNanos(left.until.timeRemaining(TimeUnit.NANOSECONDS) / 2);
        return client.slate(new RankRequest(given), size, holdOut, half, half);
    }

    /** A call that its own caller has cancelled is not repeated. */
    private static boolean mayRepeat(StatusRuntimeException error) {
        return Client.REPEATED.contains(error.getStatus().getCode())
            && !Context.current().isCancelled()
            && !Thread.currentThread().isInterrupted();
    }

    private Slate answered(BuildSlateResponse reply) {
        client.outage.recordAnswer();
        return SlateMessages.slate(given, reply);
    }

    private Slate failed(StatusRuntimeException last) {
        StatusRuntimeException error = client.explained(last);
        client.outage.recordFailure(client, error, request.orElseThrow(), deadline, Client.CLAIM_DEADLINE);
        return withoutPromotion(error);
    }

    private Slate withoutPromotion(StatusRuntimeException error) {
        return Slate.of(new RankRequest(given).withoutOffers().shortlist(size, List.of()), size).withError(error);
    }
}
