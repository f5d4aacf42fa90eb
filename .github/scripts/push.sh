#!/bin/bash
# Pushes the images and the charts that `cargo xtask dist` wrote. Each image gets one tag for all
# architectures. Needs skopeo, Helm, and Docker with buildx.
# Usage: push.sh DIRECTORY REGISTRY
set -euo pipefail

directory=$1
registry=$2
version=$(sed -n 's/^appVersion: //p' "$(dirname "$0")/../../charts/standby/Chart.yaml")

# Like Docker, expect no TLS from a registry on this machine.
case $registry in
  localhost:*) verify_tls=false plain_http=true ;;
  *) verify_tls=true plain_http=false ;;
esac

(cd "$directory" && sha256sum --check --quiet SHA256SUMS)

for name in standby-operator standby-node; do
  image=$registry/$name:$version
  variants=()
  for archive in "$directory/$name-$version"-*.tar; do
    architecture=$(basename "${archive##*-}" .tar)
    skopeo copy --dest-tls-verify="$verify_tls" "oci-archive:$archive" "docker://$image-$architecture"
    variants+=("$image-$architecture")
  done
  docker buildx imagetools create --tag "$image" "${variants[@]}"
done

# Last, so that no published chart names a missing image.
for name in standby standby-cluster; do
  helm push --plain-http="$plain_http" "$directory/$name-$version.tgz" "oci://$registry/charts"
done
