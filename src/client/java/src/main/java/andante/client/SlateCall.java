package andante.client;

import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.SlateServiceGrpc;
import andante.v1.SlateServiceGrpc.SlateServiceFutureStub;
import com.google.common.util.concurrent.ListenableFuture;
import io.grpc.Context;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;

/** The calls for one slate. */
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
    <A> A send(Function<SlateServiceFutureStub, ListenableFuture<A>> method, Duration deadline) {
        client.outage.check(client);
        // None of the caller's code runs when the reply comes, so it needs no further thread.
        SlateServiceFutureStub stub = SlateServiceGrpc.newFutureStub(client.channel()).withExecutor(Runnable::run);
        Attempts<A> attempts = new Attempts<>(stub, method, affinity, deadline);
        attempts.begin();
        try {
            A reply = attempts.result.get();
            client.outage.recordAnswer();
            return reply;
        } catch (ExecutionException e) {
            throw failed((StatusRuntimeException) e.getCause(), deadline);
        } catch (InterruptedException e) {
            attempts.result.cancel(true);
            Thread.currentThread().interrupt();
            throw Status.CANCELLED.withDescription("the thread was interrupted").withCause(e).asRuntimeException();
        }
    }

    /** Calls BuildSlate without blocking this thread. */
    CompletableFuture<Slate> start(Duration deadline) {
        if (request.isEmpty()) {
            return CompletableFuture.completedFuture(kind.unsent());
        }
        try {
            client.outage.check(client);
        } catch (StatusRuntimeException e) {
            return CompletableFuture.completedFuture(withoutPromotion(e));
        }
        Attempts<BuildSlateResponse> attempts = new Attempts<>(
            SlateServiceGrpc.newFutureStub(client.channel()), stub -> stub.buildSlate(request.get()), affinity, deadline);
        CompletableFuture<Slate> slate = attempts.result.handleAsync((reply, error) -> {
            if (error != null) {
                return withoutPromotion(failed((StatusRuntimeException) error, deadline));
            }
            client.outage.recordAnswer();
            return answered(reply);
        }, Context.current().fixedContextExecutor(Runnable::run));
        attempts.begin();
        return slate;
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
