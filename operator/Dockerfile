# Builds the operator as a static binary in a scratch image. Run from the repository root:
#
#   docker build -f operator/Dockerfile -t standby-operator .

FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
# With an explicit target, static linking applies to the binary but not to build scripts and proc macros.
RUN target="$(rustc -vV | sed -n 's/^host: //p')" \
 && RUSTFLAGS="-C target-feature=+crt-static" \
    cargo build --locked --release --package standby-operator --bin standby-operator --target "$target" \
 && install -D "target/$target/release/standby-operator" /out/standby-operator

FROM scratch
COPY --from=build /out/standby-operator /standby-operator
# The image has no user database. Kubernetes needs a numeric UID to verify runAsNonRoot.
USER 65532:65532
ENTRYPOINT ["/standby-operator"]
