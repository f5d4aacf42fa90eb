# The operator as a static binary in a scratch image. Build it from the repository root:
#
#   docker build -f operator/Dockerfile -t standby-operator .

# This stage is the same in both Dockerfiles, so the second build takes it from the cache.
FROM rust:1.100-trixie AS build
# `demo` compiles sooner, for trying Standby. Its images are not for production or benchmarks.
ARG PROFILE=release
WORKDIR /src
COPY . .
# With an explicit target, static linking applies to the binaries but not to build scripts and proc macros.
RUN case "$PROFILE" in release | demo) ;; *) echo "PROFILE must be release or demo, was $PROFILE" >&2; exit 1 ;; esac \
 && target="$(rustc --print host-tuple)" \
 && cargo build --locked --profile "$PROFILE" --target "$target" \
      --config "target.$target.rustflags = ['-C', 'target-feature=+crt-static']" \
      --package standby-operator --package standby-node --package standby-kubectl \
 && cd "target/$target/$PROFILE" \
 && install -D -t /out standby-operator standby-node kubectl-standby \
 && rm -r /src/target

# `--target binaries --output DIR` writes the operator, the node and the kubectl plugin to a directory.
FROM scratch AS binaries
COPY --from=build /out /

FROM scratch
COPY --from=build /out/standby-operator /standby-operator
# The image has no user database. Kubernetes needs a numeric UID to verify runAsNonRoot.
USER 65532:65532
ENTRYPOINT ["/standby-operator"]
