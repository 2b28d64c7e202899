# syntax=docker/dockerfile:1
# Image with abide-server, abidectl and abide.
#
#   docker build --file deploy/docker/Dockerfile --tag abide:0.9.0-dev .
#
# To use compiled programs, add `--build-context build=DIR`. DIR contains the folders out/usr/local/bin with the programs and
# out/abide-data. `scripts/release image` does that with the faster programs of `scripts/optimize`.
#
# The build stage must not have a newer C library than the last stage.

FROM rust:1.100.1-slim-trixie AS build
SHELL ["/bin/bash", "-euo", "pipefail", "-c"]
# Packages to compile RocksDB and librdkafka. The last stage contains the same version of OpenSSL.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install -y --no-install-recommends clang g++ libclang-dev libssl-dev make pkg-config \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# Use the toolchain of the image instead of installing the components for developers.
ENV RUSTUP_TOOLCHAIN=1.100.1 CC=clang CXX=clang++
# The context has no git history. `--version` prints this commit.
ARG ABIDE_COMMIT
# The caches keep compiled dependencies for the next build.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/src/target,sharing=locked \
    cargo build --release --locked --bin abide-server --bin abidectl --bin abide \
    && install -D --mode 0755 --target-directory /out/usr/local/bin \
        target/release/abide-server target/release/abidectl target/release/abide \
    && install -d --mode 0750 /out/abide-data

# Contains the C and C++ libraries, OpenSSL, certificates and time zones, but no shell.
FROM gcr.io/distroless/cc-debian13:nonroot AS node
LABEL org.opencontainers.image.title="Abide" \
      org.opencontainers.image.description="One node of an Abide cluster" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /out/usr/local/ /usr/local/
COPY --from=build --chown=1000:1000 /out/abide-data/ /abide-data/
# Empty folders. A volume that is mounted there gets their owner.
COPY --from=build --chown=1000:1000 /out/abide-data/ /restate-data/
COPY --from=build --chown=1000:1000 /out/abide-data/ /certificates/
# The log of a container is not a terminal. Test harnesses of the SDKs configure the server with `RESTATE_` variables.
# ABIDE_CONTAINER changes the defaults of `base-dir`, `bind-ip` and `trusted-networks`. Their own variables would override the user's file.
ENV ABIDE_CONTAINER=true \
    ABIDE_LOG_DISABLE_ANSI_CODES=true \
    ABIDE_RESTATE_VARIABLES=true
# Kubernetes needs a numeric user to check `runAsNonRoot`.
USER 1000:1000
WORKDIR /abide-data
VOLUME ["/abide-data"]
# Ingress and admin API. Without the node port, because with Podman, test harnesses wait until all of these ports are
# published.
EXPOSE 8080 9070
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=4s --start-period=60s --retries=3 \
    CMD ["/usr/local/bin/abidectl", "health"]
ENTRYPOINT ["/usr/local/bin/abide-server"]
