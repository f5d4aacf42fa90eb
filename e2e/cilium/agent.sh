#!/bin/bash
# Runs Cilium's agent in the namespaces of a test host, in place of kube-proxy. It must not affect the machine: it sees
# only the host's interfaces, cgroup and BPF file system, and cannot write the kernel's global settings.
set -eu
built=$1 host=$2 cgroup=$3 loopback=$4 pods=$5
export KUBECONFIG="$host/../kubeconfig" PATH="$built/bin:$host/../bin:$PATH"

# Cilium's operator and the controller manager would do this. All hosts try at once, so an attempt can fail.
until kubectl apply --server-side --recursive -f "$built/source/pkg/k8s/apis/cilium.io/client/crds/"; do sleep 1; done
until kubectl patch node "$(hostname)" -p "{\"spec\": {\"podCIDR\": \"$pods\"}}"; do sleep 1; done
until kubectl apply --server-side -f "$(dirname "$0")/metrics.yaml"; do sleep 1; done
ln -sf "$loopback" "$built/bin/"
# The agent would rename this file into place, which containerd 1.6 does not notice.
(
  until [ -S /run/cilium/cilium.sock ]; do sleep 0.2; done
  echo '{"cniVersion": "1.0.0", "name": "cilium", "plugins": [{"type": "cilium-cni"}]}' > "$host/cni/05-cilium.conflist"
) &

mkdir -p /run/cilium/{cgroupv2,lib}
ln -s "$built/source/bpf" /run/cilium/lib/bpf
mount --bind "$cgroup" /run/cilium/cgroupv2
exec unshare --mount --propagation slave --cgroup sh -ec '
  mount --bind -o ro /proc/sys/kernel /proc/sys/kernel
  mount -t bpf bpf /sys/fs/bpf
  exec daemon "$@"' agent \
  --k8s-kubeconfig-path="$KUBECONFIG" --lib-dir=/run/cilium/lib --cgroup-root=/run/cilium/cgroupv2 \
  --kube-proxy-replacement=true --devices=eth0 --ipam=kubernetes --identity-allocation-mode=crd \
  --routing-mode=native --enable-ipv4-masquerade=false --enable-ipv6=false \
  --enable-l7-proxy=false --enable-health-checking=false --enable-endpoint-health-checking=false
