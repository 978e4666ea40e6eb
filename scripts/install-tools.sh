#!/bin/sh
# Installs the tools for the Debian tests, which mount file systems and create namespaces, so they need root.
set -eu

echo 'These tests mount file systems, create namespaces and boot systemd. They need root on Debian. Missing packages will be installed.' >&2
if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
  echo 'You are not root, or this is not Debian. Run "npm test" instead.' >&2
  exit 69
fi
# Debian's Go is too old.
if ! command -v go >/dev/null; then
  echo 'Install Go 1.26 or later first. It builds nFPM, which makes the deb and the rpm.' >&2
  exit 69
fi

missing=
need() { command -v "$1" >/dev/null || missing="$missing $2"; }
need buildah buildah
need chattr e2fsprogs
need containerd containerd
need debootstrap debootstrap
need fish fish
need ip iproute2
need jq jq
need lintian lintian
need man 'groff-base man-db'
need nft nftables
need openssl openssl
need promtool prometheus
need qemu-aarch64 qemu-user
need rclone rclone
need restic restic
need rpm rpm
need readelf binutils
need script bsdutils
need setfacl acl
need setpriv util-linux
need systemd-notify systemd
need zsh zsh
# BusyBox must be statically linked, because the container images of the tests have no libraries.
{ [ -x /bin/busybox ] && ! ldd /bin/busybox >/dev/null 2>&1; } || missing="$missing busybox-static"
[ -x /usr/lib/cni/ptp ] || missing="$missing containernetworking-plugins"
[ -e /usr/aarch64-linux-gnu/lib/libstdc++.so.6 ] || missing="$missing libc6-arm64-cross libstdc++6-arm64-cross"
[ -x /usr/sbin/sshd ] || missing="$missing openssh-server"
[ -x /usr/sbin/vsftpd ] || missing="$missing vsftpd"
[ -x /usr/sbin/slapd ] || missing="$missing slapd"
ls /usr/lib/postgresql/*/bin/postgres >/dev/null 2>&1 || missing="$missing postgresql"
[ -e /etc/ssl/certs/ca-certificates.crt ] || missing="$missing ca-certificates"
/sbin/ldconfig -p | grep -q libatomic.so.1 || missing="$missing libatomic1"
# Ceph needs this library. The tests only unpack Ceph itself, so that it adds no services to this host.
/sbin/ldconfig -p | grep -q libcurl-gnutls.so.4 || missing="$missing libcurl3-gnutls"
[ -n "$missing" ] || exit 0

echo "installing the packages$missing" >&2
# shellcheck disable=SC2086
{ apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing; } >/dev/null
