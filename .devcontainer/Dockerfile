# The environment of the gate, for contributors and for the workflows. The build context is .ci.
FROM docker.io/mambaorg/micromamba:2.3.2 AS micromamba

FROM docker.io/library/rust:1.95-bookworm
COPY --from=micromamba /bin/micromamba /usr/local/bin/
COPY prerequisites /tmp/
RUN rustup component add clippy rustfmt && /tmp/prerequisites
# The checkout belongs to the host's user.
RUN git config --system safe.directory '*'
# containerd and buildah use overlay file systems, which cannot be nested.
VOLUME /var/tmp /var/lib/containers
