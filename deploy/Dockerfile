# The image contains the statically linked program and the public CA certificates, and does not run as root.
# Build it from the repository's root:
#   docker build -f deploy/Dockerfile -t andante --build-arg ANDANTE_COMMIT=$(git rev-parse HEAD) .
FROM rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
# We link glibc rather than musl, because the tests run with glibc and its allocator is faster with many threads. The
# option --target below keeps this flag away from build scripts and macros, which cannot be linked statically.
ENV RUSTFLAGS="-C target-feature=+crt-static"
# The build does not see the folder .git, so `andante --version` shows a commit only if you pass it.
ARG ANDANTE_COMMIT
RUN cargo build --locked --profile dist -p andante --target "$(rustc --print host-tuple)" \
    && install -D -t /image target/*/dist/andante \
    && install -D -m 644 -t /image/etc/ssl/certs /etc/ssl/certs/ca-certificates.crt \
    && mkdir /image/data \
    && mkdir -m 1777 /image/tmp

FROM scratch
COPY --from=build --chown=65532:65532 /image /
USER 65532:65532
ENV ANDANTE_DATA_DIR=/data
VOLUME ["/data"]
# `andante demo` writes its report to the working directory.
WORKDIR /data
# The ports are for clients, for metrics and health checks, and for other nodes. By default the node listens on the
# container's loopback address, which published ports do not reach. See src/docs/operate/install.md.
EXPOSE 7400 7401 7402
ENTRYPOINT ["/andante"]
CMD ["node"]
