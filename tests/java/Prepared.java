import andante.client.Client;
import andante.v1.BuildSlateRequest;
import andante.v1.BuildSlateResponse;
import andante.v1.FinishSlateRequest;
import andante.v1.FinishSlateResponse;
import andante.v1.GetScoresRequest;
import andante.v1.GetScoresResponse;
import andante.v1.OutcomeServiceGrpc;
import andante.v1.ReportRequest;
import andante.v1.ReportResponse;
import andante.v1.ReverseRequest;
import andante.v1.ReverseResponse;
import andante.v1.SlateServiceGrpc;
import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import com.google.protobuf.Int32Value;
import com.google.protobuf.UnknownFieldSet;
import io.grpc.Context;
import io.grpc.Contexts;
import io.grpc.ForwardingServerCall.SimpleForwardingServerCall;
import io.grpc.Grpc;
import io.grpc.InsecureServerCredentials;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Server;
import io.grpc.ServerCall;
import io.grpc.ServerCallHandler;
import io.grpc.ServerInterceptor;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ServerCalls;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.net.SocketAddress;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BiFunction;
import java.util.function.Function;

/**
 * A node that gives one answer after the other, and a client of it. An answer is a message, an error, or a function of
 * the request that returns one of these.
 */
final class Prepared implements AutoCloseable {
    /** The answer of a call that stays open until its caller gives up. */
    static final Object SILENCE = new Object();
    private static final Metadata.Key<String> TRACE_PARENT =
        Metadata.Key.of("traceparent", Metadata.ASCII_STRING_MARSHALLER);
    private static final Context.Key<String> CURRENT_PARENT = Context.key("traceparent");

    final List<BuildSlateRequest> slates = new CopyOnWriteArrayList<>();
    final List<GetScoresRequest> scores = new CopyOnWriteArrayList<>();
    final List<FinishSlateRequest> finishes = new CopyOnWriteArrayList<>();
    final List<ReportRequest> reports = new CopyOnWriteArrayList<>();
    final List<ReverseRequest> reversals = new CopyOnWriteArrayList<>();
    /** The connections on which calls have arrived, by the client's end. */
    final Set<SocketAddress> connections = ConcurrentHashMap.newKeySet();
    final List<String> traceParents = new CopyOnWriteArrayList<>();
    final Client client;
    final String address;
    /** While this is set, every call fails and uses up no answer. */
    volatile boolean isDown;
    /** If this is set, it answers every call in place of the list. It gets the request and its traceparent, or null. */
    volatile BiFunction<Object, String, Object> rule;
    private final List<Object> answers;
    private final Server server;

    Prepared(Object... answers) throws IOException {
        this("a".repeat(32), List.of(answers));
    }

    Prepared(String cluster, List<Object> answers) throws IOException {
        this.answers = new CopyOnWriteArrayList<>(answers);
        server = Grpc.newServerBuilderForPort(0, InsecureServerCredentials.create())
            .addService(new SlateServiceGrpc.SlateServiceImplBase() {
                @Override
                public void buildSlate(BuildSlateRequest request, StreamObserver<BuildSlateResponse> caller) {
                    slates.add(request);
                    answer(request, BuildSlateResponse.class, caller);
                }

                @Override
                public void getScores(GetScoresRequest request, StreamObserver<GetScoresResponse> caller) {
                    scores.add(request);
                    answer(request, GetScoresResponse.class, caller);
                }

                @Override
                public void finishSlate(FinishSlateRequest request, StreamObserver<FinishSlateResponse> caller) {
                    finishes.add(request);
                    answer(request, FinishSlateResponse.class, caller);
                }
            })
            .addService(new OutcomeServiceGrpc.OutcomeServiceImplBase() {
                @Override
                public void report(ReportRequest request, StreamObserver<ReportResponse> caller) {
                    reports.add(request);
                    answer(request, ReportResponse.class, caller);
                }

                @Override
                public void reverse(ReverseRequest request, StreamObserver<ReverseResponse> caller) {
                    reversals.add(request);
                    answer(request, ReverseResponse.class, caller);
                }
            })
            .addService(health())
            .intercept(new Named(cluster))
            .build()
            .start();
        address = "127.0.0.1:" + server.getPort();
        client = Client.connectPlain(List.of(address));
    }

    /** A health service that always answers SERVING, which is encoded like this number. */
    private static ServerServiceDefinition health() {
        MethodDescriptor.Marshaller<Int32Value> number = ProtoUtils.marshaller(Int32Value.getDefaultInstance());
        MethodDescriptor<Int32Value, Int32Value> check = MethodDescriptor.newBuilder(number, number)
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName("grpc.health.v1.Health/Check")
            .build();
        return ServerServiceDefinition.builder("grpc.health.v1.Health")
            .addMethod(check, ServerCalls.asyncUnaryCall((request, caller) -> {
                caller.onNext(Int32Value.of(1));
                caller.onCompleted();
            }))
            .build();
    }

    /** An error with a reason, as a node sends it. */
    static StatusRuntimeException refusal(Status status, String reason) {
        ByteString domain = field(2, ByteString.copyFromUtf8("andante"));
        return withDetail(status, "ErrorInfo", field(1, ByteString.copyFromUtf8(reason)).concat(domain));
    }

    /** An error that names an invalid field, as a node sends it. */
    static StatusRuntimeException invalid(String name) {
        return withDetail(Status.INVALID_ARGUMENT, "BadRequest", field(1, field(1, ByteString.copyFromUtf8(name))));
    }

    private static StatusRuntimeException withDetail(Status status, String type, ByteString detail) {
        Any any = Any.newBuilder().setTypeUrl("type.googleapis.com/google.rpc." + type).setValue(detail).build();
        Metadata trailers = new Metadata();
        trailers.put(
            Metadata.Key.of("grpc-status-details-bin", Metadata.BINARY_BYTE_MARSHALLER),
            field(3, any.toByteString()).toByteArray());
        return status.asRuntimeException(trailers);
    }

    private static ByteString field(int number, ByteString value) {
        UnknownFieldSet.Field field = UnknownFieldSet.Field.newBuilder().addLengthDelimited(value).build();
        return UnknownFieldSet.newBuilder().addField(number, field).build().toByteString();
    }

    @SuppressWarnings("unchecked")
    private <T> void answer(Object request, Class<T> kind, StreamObserver<T> caller) {
        Object answer;
        if (rule != null) {
            answer = rule.apply(request, CURRENT_PARENT.get());
        } else {
            answer = isDown ? Status.UNAVAILABLE : answers.remove(0);
        }
        if (answer instanceof Function) {
            answer = ((Function<Object, Object>) answer).apply(request);
        }
        if (answer instanceof Status) {
            caller.onError(((Status) answer).asRuntimeException());
        } else if (answer instanceof StatusRuntimeException error) {
            caller.onError(error);
        } else if (answer != SILENCE) {
            caller.onNext(kind.cast(answer));
            caller.onCompleted();
        }
    }

    @Override
    public void close() {
        client.close();
        server.shutdownNow();
    }

    /** Names the node's cluster in each answer, and refuses calls for another one. */
    private final class Named implements ServerInterceptor {
        private static final Metadata.Key<String> CLUSTER =
            Metadata.Key.of("andante-cluster", Metadata.ASCII_STRING_MARSHALLER);

        private final String cluster;

        Named(String cluster) {
            this.cluster = cluster;
        }

        @Override
        public <Q, A> ServerCall.Listener<Q> interceptCall(
                ServerCall<Q, A> call, Metadata headers, ServerCallHandler<Q, A> next) {
            connections.add(call.getAttributes().get(Grpc.TRANSPORT_ATTR_REMOTE_ADDR));
            Iterable<String> parents = headers.getAll(TRACE_PARENT);
            if (parents != null) {
                parents.forEach(traceParents::add);
            }
            String meant = headers.get(CLUSTER);
            if (meant != null && !meant.equals(cluster)) {
                Metadata head = new Metadata();
                head.put(CLUSTER, cluster);
                call.close(Status.UNAVAILABLE.withDescription("this node belongs to another cluster"), head);
                return new ServerCall.Listener<>() {};
            }
            Context context = Context.current().withValue(CURRENT_PARENT, headers.get(TRACE_PARENT));
            return Contexts.interceptCall(context, new SimpleForwardingServerCall<>(call) {
                @Override
                public void sendHeaders(Metadata head) {
                    head.put(CLUSTER, cluster);
                    super.sendHeaders(head);
                }
            }, headers, next);
        }
    }
}
