package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.SlateServiceGrpc;
import io.grpc.Context;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.AbstractStub;
import io.grpc.stub.StreamObserver;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/** The calls for one slate, with their attempts. Only the reply that is played can bill, so any may be repeated. */
final class SlateCall {
    /** What differs between a sorted slate and a ranker's own one. */
    interface Kind {
        /** Returns the request, or nothing if no node can build this slate. */
        Optional<BuildSlateRequest> request(HoldOut holdOut);

        /** Returns the result for a slate that has no request. */
        Slate unsent();

        /** Returns the slate in the ranker's own order. */
        Slate withoutPromotion();

        /** Returns the slate that a node has built. */
        Slate promoted(BuildSlateResponse reply);
    }

    final Optional<BuildSlateRequest> request;
    private final Client client;
    private final Kind kind;
    private final Affinity affinity;
    private final CompletableFuture<Slate> result = new CompletableFuture<>();

    SlateCall(Client client, Kind kind, HoldOut holdOut) {
        this.client = client;
        this.kind = kind;
        request = kind.request(holdOut);
        affinity = new Affinity(request.map(BuildSlateRequest::getListenerId).orElse(""));
    }

    /** Calls BuildSlate on this thread. */
    Slate run(Duration deadline) {
        if (request.isEmpty()) {
            return kind.unsent();
        }
        try {
            return answered(send(stub -> stub.buildSlate(request.get()), deadline));
        } catch (StatusRuntimeException e) {
            return withoutPromotion(e);
        }
    }

    /** Calls any method for this slate on this thread. Throws if the cluster is down, or the last attempt fails. */
    <A> A send(Function<SlateServiceGrpc.SlateServiceBlockingStub, A> method, Duration deadline) {
        client.outage.check(client);
        Time left = new Time(deadline);
        while (true) {
            try {
                A reply = method.apply(forAttempt(SlateServiceGrpc.newBlockingStub(client.channel()), left));
                client.outage.recordAnswer();
                return reply;
            } catch (StatusRuntimeException e) {
                affinity.recordFailure();
                if (!mayRepeat(e) || !left.pause()) {
                    throw failed(e, deadline);
                }
            }
        }
    }

    /** Calls BuildSlate without blocking this thread. */
    CompletableFuture<Slate> start(Duration deadline) {
        if (request.isEmpty()) {
            return CompletableFuture.completedFuture(kind.unsent());
        }
        try {
            client.outage.check(client);
            attempt(deadline, new Time(deadline));
        } catch (StatusRuntimeException e) {
            result.complete(withoutPromotion(e));
        }
        return result;
    }

    private <S extends AbstractStub<S>> S forAttempt(S stub, Time left) {
        return stub.withWaitForReady()
            .withOption(Affinity.KEY, affinity)
            .withDeadlineAfter(left.shareMs(), TimeUnit.MILLISECONDS);
    }

    private void attempt(Duration deadline, Time left) {
        forAttempt(SlateServiceGrpc.newStub(client.channel()), left)
            .buildSlate(request.orElseThrow(), new StreamObserver<>() {
                @Override
                public void onNext(BuildSlateResponse reply) {
                    client.outage.recordAnswer();
                    result.complete(answered(reply));
                }

                @Override
                public void onError(Throwable cause) {
                    Status status = Status.fromThrowable(cause);
                    afterFailure(status.asRuntimeException(Status.trailersFromThrowable(cause)), deadline, left);
                }

                @Override
                public void onCompleted() {
                    if (!result.isDone()) {
                        onError(Status.INTERNAL.withDescription("the reply has no message").asRuntimeException());
                    }
                }
            });
    }

    private void afterFailure(StatusRuntimeException error, Duration deadline, Time left) {
        if (result.isDone()) {
            return;
        }
        affinity.recordFailure();
        long pauseMs = mayRepeat(error) ? left.nextPauseMs() : -1;
        if (pauseMs >= 0) {
            Runnable again = Context.current().wrap(() -> attempt(deadline, left));
            CompletableFuture.delayedExecutor(pauseMs, TimeUnit.MILLISECONDS, Runnable::run).execute(again);
        } else {
            result.complete(withoutPromotion(failed(error, deadline)));
        }
    }

    /** A call that its own caller has cancelled is not repeated. */
    private static boolean mayRepeat(StatusRuntimeException error) {
        return Client.REPEATED.contains(error.getStatus().getCode())
            && !Context.current().isCancelled()
            && !Thread.currentThread().isInterrupted();
    }

    private Slate answered(BuildSlateResponse reply) {
        client.logInvalidCandidates(reply.getInvalidCandidates());
        if (request.orElseThrow().getOwnSlate() && !reply.getKeptOwnSlate()) {
            client.release(reply);
            String problem = "the node has not kept the order of the slate. Upgrade every node to 0.8.0 or later";
            return withoutPromotion(Status.FAILED_PRECONDITION.withDescription(problem).asRuntimeException());
        }
        return kind.promoted(reply);
    }

    private StatusRuntimeException failed(StatusRuntimeException last, Duration deadline) {
        StatusRuntimeException error = client.explained(last);
        client.outage.recordFailure(client, error, request.orElseThrow(), deadline);
        return error;
    }

    private Slate withoutPromotion(StatusRuntimeException error) {
        return kind.withoutPromotion().withError(error);
    }
}
