# One image with all programs. In the repository's root: docker build -f deploy/docker/Dockerfile -t dm .
# Keep each instruction on one line: `make package-test` reads them.
FROM rust:1-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends g++ libclang-dev
WORKDIR /src
COPY . .
RUN cargo build --locked --release -p dm-master -p dm-worker -p dm-proxy -p dmctl

FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libstdc++6 bind9-dnsutils wget && rm -rf /var/lib/apt/lists/*
RUN useradd --uid 10001 --user-group --home-dir /var/lib/dm dm && install -d -o dm -g dm -m 700 /var/lib/dm /var/lib/dm-token
COPY --from=build /src/target/release/dm-master /src/target/release/dm-worker /src/target/release/dm-proxy /src/target/release/dmctl /usr/bin/
# TiDB Operator's start scripts use these paths, bash syntax under /bin/sh, and nslookup, dig and wget.
RUN ln -s /usr/bin/dm-master /usr/bin/dm-worker /usr/bin/dmctl / && ln -sf bash /bin/sh
# Numeric, or a kubelet cannot verify `runAsNonRoot`.
USER 10001
WORKDIR /var/lib/dm
EXPOSE 6033 8261 8262 8291
CMD ["dmctl", "--help"]
