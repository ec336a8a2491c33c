package andante.client;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.ForwardingClientCall.SimpleForwardingClientCall;
import io.grpc.ForwardingClientCallListener.SimpleForwardingClientCallListener;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.util.function.Supplier;

/** Sends the access token with every call, and asks for the current one when a node refuses it. */
final class Tokens implements ClientInterceptor {
    private static final Metadata.Key<String> AUTHORIZATION =
        Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

    private final Supplier<String> source;
    /** It is empty if the client has no token. */
    private volatile String token;

    Tokens(Supplier<String> source) {
        this.source = source;
        token = checked(source.get());
    }

    /** An invalid token is rejected here, because gRPC would drop the header and write the token to the log. */
    private static String checked(String text) {
        // A token that was read from a file usually ends with a newline.
        String token = text == null ? "" : text.strip();
        if (!token.matches("[!-~]*")) {
            throw new IllegalArgumentException(
                "the access token is invalid: it must be printable ASCII without spaces");
        }
        return token;
    }

    private synchronized String reread() {
        try {
            String current = checked(source.get());
            token = current.isEmpty() ? token : current;
        } catch (RuntimeException e) {
            // The token's file may just be being written. The caller gets the node's refusal.
        }
        return token;
    }

    @Override
    public <Q, A> ClientCall<Q, A> interceptCall(MethodDescriptor<Q, A> method, CallOptions options, Channel next) {
        return new SimpleForwardingClientCall<>(next.newCall(method, options)) {
            @Override
            public void start(Listener<A> listener, Metadata headers) {
                String sent = token;
                if (!sent.isEmpty()) {
                    headers.put(AUTHORIZATION, "Bearer " + sent);
                }
                super.start(new SimpleForwardingClientCallListener<>(listener) {
                    @Override
                    public void onClose(Status status, Metadata trailers) {
                        boolean isRefused = status.getCode() == Status.Code.UNAUTHENTICATED
                            || status.getCode() == Status.Code.PERMISSION_DENIED;
                        if (isRefused && !reread().equals(sent)) {
                            String text = "the access token has been replaced. Repeat the call";
                            super.onClose(Status.UNAVAILABLE.withDescription(text), trailers);
                        } else {
                            super.onClose(status, trailers);
                        }
                    }
                }, headers);
            }
        };
    }
}
