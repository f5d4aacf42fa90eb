# The storage node as a static binary in a scratch image. Build it from the repository root:
#
#   docker build -f node/Dockerfile -t standby-node .

FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
# An explicit target keeps static linking away from build scripts and proc macros.
RUN target="$(rustc -vV | sed -n 's/^host: //p')" \
 && RUSTFLAGS="-C target-feature=+crt-static" \
    cargo build --locked --release --package standby-node --bin standby-node --target "$target" \
 && install -D "target/$target/release/standby-node" /out/standby-node

FROM scratch
COPY --from=build /out/standby-node /standby-node
# The account does not exist; Kubernetes needs a numeric ID to verify runAsNonRoot.
USER 65532:65532
ENTRYPOINT ["/standby-node"]
