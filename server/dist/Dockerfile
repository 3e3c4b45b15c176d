# Build it at the top of the repository: docker build --file server/dist/Dockerfile --tag meridian .

FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends libclang-dev
WORKDIR /source
COPY . .
# The commit that `meridian --version` names.
ARG SOURCE_COMMIT
RUN cargo build --release --locked --package meridian --bin meridian \
    && strip target/release/meridian \
    && server/dist/notices >THIRD-PARTY-NOTICES

FROM debian:bookworm-slim
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 10001 meridian \
    && useradd --uid 10001 --gid 10001 --no-create-home --shell /usr/sbin/nologin meridian \
    && install --directory --owner 10001 --group 10001 --mode 700 /var/lib/meridian
COPY --from=build /source/target/release/meridian /usr/local/bin/meridian
COPY --from=build /source/LICENSE /source/THIRD-PARTY-NOTICES /usr/share/doc/meridian/
USER 10001:10001
VOLUME /var/lib/meridian
ENV MERIDIAN_DATA_DIR=/var/lib/meridian/data
# The place of the development authority, which a node without MERIDIAN_TLS_DIR uses.
ENV XDG_DATA_HOME=/var/lib/meridian/home
# A published port does not reach the container's loopback address.
ENV MERIDIAN_HTTP=0.0.0.0:7480
ENV MERIDIAN_REQUIRE_TOKEN=true
# HTTP, HTTPS, Redis and peers. HTTPS needs MERIDIAN_HTTPS, and Redis MERIDIAN_REDIS=0.0.0.0:6379.
EXPOSE 7480 7443 6379 7481/udp
# Without a shell in between, the node gets the signal. It may take 9 s before it closes its database,
# and Docker kills it after 10 s: run it with --stop-timeout 30.
STOPSIGNAL SIGTERM
ENTRYPOINT ["meridian"]
CMD ["start"]
