# Builds three images: `--target operator`, `--target broker` and `--target kafka`. The last one replaces Kafka's images in
# Compose files and Testcontainers.
ARG RUST_VERSION=1.95
ARG RUST_IMAGE=docker.io/library/rust:${RUST_VERSION}-slim-trixie

# Cross-compiles on the builder's own architecture, because compiling under emulation is slow.
FROM --platform=$BUILDPLATFORM ${RUST_IMAGE} AS build
ARG TARGETARCH
RUN case $(dpkg --print-architecture)-$TARGETARCH in \
      amd64-arm64) cross="gcc-aarch64-linux-gnu libc6-dev-arm64-cross"; rustup target add aarch64-unknown-linux-gnu ;; \
      arm64-amd64) cross="gcc-x86-64-linux-gnu libc6-dev-amd64-cross"; rustup target add x86_64-unknown-linux-gnu ;; \
    esac && \
    apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev make $cross
WORKDIR /source
COPY . .
ARG PROFILE=release
# Downloaded and compiled crates outlive a build. Cargo compares modification times, and a file from another checkout can be
# older than the cache, so files whose content differs from the last build are touched first.
RUN --mount=type=cache,id=milena-registry,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=milena-target,target=/target,sharing=locked \
    export ARCH=$TARGETARCH CARGO_TARGET_DIR=/target/$TARGETARCH-$PROFILE && \
    sha256sum --check --quiet "$CARGO_TARGET_DIR.sources" 2>/dev/null | cut -d: -f1 | xargs -r touch -c && \
    find . -type f -exec sha256sum {} + >/tmp/sources && cat /tmp/sources >>"$CARGO_TARGET_DIR.sources" && \
    .ci/static /out && mv /tmp/sources "$CARGO_TARGET_DIR.sources"
RUN ARCH=$TARGETARCH .ci/kafka-root /out/kafka
RUN ARCH=$TARGETARCH .ci/licenses /out/licenses

FROM scratch AS runtime
LABEL org.opencontainers.image.licenses=Apache-2.0
COPY --from=build /out/licenses /licenses
# Panics print a backtrace. Ordinary errors capture none, because that is slow and clients can trigger them.
ENV RUST_BACKTRACE=1 RUST_LIB_BACKTRACE=0

# No USER: each vendor's image uses another user for its volume, so the broker runs as the owner of the data it finds.
FROM runtime AS kafka
LABEL org.opencontainers.image.title=milena-kafka org.opencontainers.image.description="Milena as a replacement for Kafka's images"
COPY --from=build /out/kafka/ /
COPY --from=build /out/milena-broker /out/milena-kafka /usr/bin/
ENV PATH=/usr/local/bin:/usr/bin:/usr/sbin:/opt/kafka/bin
# The same volume as in Apache's and Confluent's images. Compose keeps it when it re-creates the container.
VOLUME /var/lib/kafka/data
EXPOSE 9092
CMD ["/etc/confluent/docker/run"]

FROM runtime AS operator
LABEL org.opencontainers.image.title=milena-operator org.opencontainers.image.description="Milena's Kubernetes operator"
COPY --from=build /out/milena-operator /milena-operator
# Numeric, so that the kubelet can check runAsNonRoot.
USER 65532:65532
EXPOSE 8080
ENTRYPOINT ["/milena-operator"]

FROM runtime AS broker
LABEL org.opencontainers.image.title=milena-broker org.opencontainers.image.description="Milena's Kafka broker and command line"
COPY --from=build /out/milena-broker /milena-broker
COPY --from=build /out/bin /bin
# For `kubectl exec demo-0 -- milena topics`.
ENV PATH=/bin
USER 65532:65532
EXPOSE 9092 9404
ENTRYPOINT ["/milena-broker"]
