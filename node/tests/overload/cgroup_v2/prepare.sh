#!/bin/bash
# Writes `initramfs` and `disk` to the current directory, which has `init`. Downloads the kernel once.
# Usage: prepare.sh KERNEL_DIRECTORY NODE TEST_PROGRAM
set -euo pipefail

if [[ ! -e $1/vmlinuz ]]; then
  # The kernel is that of Debian 12 on any distribution, so apt gets a list of sources of its own.
  mkdir -p lists/partial
  keyring=/usr/share/keyrings/debian-archive-keyring.gpg
  echo "deb [signed-by=$keyring] http://deb.debian.org/debian bookworm main" >sources.list
  debian=(
    -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=-
    -o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD" -o Dir::State::Status=/dev/null
  )
  apt-get "${debian[@]}" update -qq
  package=$(apt-cache "${debian[@]}" depends linux-image-cloud-amd64 | sed -n 's/.*Depends: //p')
  # The package is only unpacked, because installing it would change how this host boots.
  apt-get "${debian[@]}" download -qq "$package"
  mkdir -p "$1"
  dpkg-deb --fsys-tarfile linux-image-*.deb | tar -xO --wildcards './boot/vmlinuz-*' >"$1/vmlinuz.part"
  mv "$1/vmlinuz.part" "$1/vmlinuz"
fi

mkdir root
install init root/init
install -D "$(command -v busybox)" root/bin/busybox
strip -o root/standby-node "$2"
strip -o root/test "$3"
for library in $(ldd "$2" "$3" root/bin/busybox 2>/dev/null | grep -o '\s/[^ ]*' || true); do
  install -D "$library" "root$library"
done
(cd root && find . | busybox cpio -o -H newc) >initramfs
truncate -s 4G disk
PATH=$PATH:/usr/sbin mkfs.ext4 -q disk
