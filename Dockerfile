# One static program, no shell, no root:  docker build -t quorate:0.7.0 .
# The same with busybox, for sh and nc:   docker build -t quorate:0.7.0-shell --build-arg BASE=busybox:musl .
# Fully optimized, but slower to build:   docker build -t quorate:0.7.0 --build-arg PROFILE=dist .
ARG BASE=scratch

FROM rust:1.100-alpine AS build
RUN apk add --no-cache musl-dev
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY src src
COPY tests tests
ARG PROFILE=release
# The first as in .cargo/config.toml. The second saves building the debug information that the next step strips.
ENV AWS_LC_SYS_NO_JITTER_ENTROPY=1 CARGO_PROFILE_DIST_DEBUG=false
RUN cargo build --profile "$PROFILE" --locked --bin quorate
# As in manifests/artifacts/image.py. Any user may write the directories.
WORKDIR /image
RUN strip --strip-debug -o quorate "/src/target/$PROFILE/quorate" && mkdir -p usr/local/bin \
 && for name in quorate zkCli.sh zkServer.sh; do ln -s /quorate usr/local/bin/$name; done \
 && mkdir -p -m 1777 tmp && mkdir -p -m 777 data datalog bitnami/zookeeper var/lib/zookeeper/data var/lib/zookeeper/log

FROM $BASE
COPY --from=build /image /
ENV PATH=/usr/local/bin:/usr/bin:/bin
USER 65532:65532
VOLUME /data /datalog /var/lib/zookeeper/data /var/lib/zookeeper/log
EXPOSE 2181
HEALTHCHECK --interval=5s --start-period=1m CMD ["/quorate", "server", "--container", "--status"]
ENTRYPOINT ["/quorate"]
CMD ["server", "--container"]
