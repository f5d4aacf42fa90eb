#!/bin/busybox sh
# The first process of the virtual machine. It runs the test, and then powers the machine off.
/bin/busybox --install -s /bin
export PATH=/bin
mkdir -p /proc /sys /dev /data /tmp
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mount -t cgroup2 cgroup2 /sys/fs/cgroup
echo +memory >/sys/fs/cgroup/cgroup.subtree_control
# The maximum of current kernels. This one's is lower.
echo 4096 131072 33554432 >/proc/sys/net/ipv4/tcp_rmem
ip link set lo up
ulimit -n 65536
until [ -e /dev/nvme0n1 ]; do sleep 1; done
mount /dev/nvme0n1 /data && OVERLOAD_IN_GUEST=1 /test --ignored --nocapture cgroup_v2
poweroff -f
