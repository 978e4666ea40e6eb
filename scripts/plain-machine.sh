#!/usr/bin/env bash
# Runs a command in a new clone on a minimal Debian that only has Node, npm, Python with pip, and git.
#
#   plain-machine.sh user COMMAND…        as an unprivileged user
#   plain-machine.sh container COMMAND…   as root, with the default capabilities of container engines
#
# In both modes, the command can neither create namespaces nor mount file systems. This script itself needs
# root and debootstrap. It creates the Debian system on its first run, and then reuses it.
# That is Debian 13, or with DEBIAN_RELEASE=bullseye, Debian 11.
set -euo pipefail
# In a private mount namespace, mounts disappear at the end, and other runs cannot unmount them.
[ "${OWN_MOUNTS:-}" = 1 ] || OWN_MOUNTS=1 exec unshare --mount "$0" "$@"
kind=$1; shift
release=${DEBIAN_RELEASE:-trixie}
root=${PLAIN_MACHINE:-/var/tmp/plain-machine}${DEBIAN_RELEASE:+-$release}
here=$(cd "$(dirname "$0")/.." && pwd)
trust=(SSL_CERT_FILE PIP_CERT NODE_EXTRA_CA_CERTS REQUESTS_CA_BUNDLE)

make_system() {
  # The caller's temporary directory does not exist in the new system.
  local -x TMPDIR=/tmp
  # The package netbase creates /etc/hosts.
  local new=$root.new packages=(python3-pip git netbase) mirror
  mirror=$(grep -rhoPm1 '^URIs: \K\S+' /etc/apt/sources.list.d/debian.sources || echo http://deb.debian.org/debian)
  rm -rf "$new"
  debootstrap --variant=minbase --no-check-gpg --include=ca-certificates,procps "$release" "$new" "$mirror"
  cp /etc/resolv.conf "$new/etc/"
  # The new system needs this host's settings to reach the mirror.
  cp -r /etc/apt/apt.conf.d/. "$new/etc/apt/apt.conf.d/"
  rm -f "$new"/etc/apt/apt.conf.d/{*docker*,20packagekit,50appstream}
  if [ -d /etc/apt/auth.conf.d ]; then cp -r /etc/apt/auth.conf.d "$new/etc/apt/"; fi
  echo "deb [trusted=yes] $mirror $release main" > "$new/etc/apt/sources.list"
  if [ "$release" = bullseye ]; then
    # Debian 11 only has Node 12, and its glibc is too old for the libraries that come with the tests' browser.
    packages+=(libnss3)
    npm install --global --ignore-scripts --prefix "$new/usr/local" "node-linux-$(node -p process.arch)@20.20.2" npm@10.8.2
  else
    packages+=(nodejs npm)
  fi
  chroot "$new" apt-get update -qq
  DEBIAN_FRONTEND=noninteractive chroot "$new" apt-get install -y -qq --no-install-recommends "${packages[@]}"
  chroot "$new" useradd --create-home --shell /bin/bash dev
  mv "$new" "$root"
}

[ -d "$root" ] || make_system >&2

case $kind in
  user)
    home=/home/dev owner=dev
    enter=(chroot "$root" setpriv --reuid=dev --regid=dev --clear-groups --bounding-set=-all --inh-caps=-all --no-new-privs)
    ;;
  container)
    home=/root owner=root
    caps=-all,+chown,+dac_override,+fowner,+fsetid,+kill,+setgid,+setuid,+setpcap,+net_bind_service,+net_raw,+sys_chroot,+mknod,+audit_write,+setfcap
    enter=(setpriv "--bounding-set=$caps" --inh-caps=-all chroot "$root")
    ;;
  *) echo "plain-machine.sh: the first argument must be user or container, not $kind" >&2; exit 2 ;;
esac

# Concurrent runs would use the same mounts.
exec {lock}>"$root.lock"
flock "$lock"

work=$(chroot "$root" mktemp -d "$home/clone.XXXXXX")
trap 'rm -rf "${root:?}$work"' EXIT

# The name has a space, so that a test fails if it does not quote a path.
git clone --quiet "$here" "$root$work/my project"
# The clone needs this host's settings to reach the npm and Python registries.
for name in "${trust[@]}"; do
  file=${!name:-}
  if [ -f "$file" ]; then install -D -m 644 "$file" "$root$file"; fi
done
if [ -f /etc/pip.conf ]; then cp /etc/pip.conf "$root/etc/"; fi
if [ -f ~/.npmrc ]; then install -m 600 ~/.npmrc "$root$home/.npmrc"; chroot "$root" chown "$owner:" "$home/.npmrc"; fi
# Inside an npm script, some of npm's variables name paths of this host, so those are left out.
export -p | grep -E ' (SSL_CERT|PIP_|NODE_EXTRA|REQUESTS_CA|npm_config|NPM_CONFIG|COREPACK)' |
  grep -vE ' npm_config_(cache|\w*config|\w*prefix)=' > "$root$work/env" || true
chroot "$root" chown -R "$owner:" "$work"

mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys"
mount --bind /dev "$root/dev"
mount --bind /dev/pts "$root/dev/pts"
mount -t tmpfs tmpfs "$root/dev/shm"

# shellcheck disable=SC2016
"${enter[@]}" env -i PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin "HOME=$home" TERM=dumb LANG=C.UTF-8 \
  bash -c '. "$1/env"; cd "$1/my project"; shift; exec "$@"' bash "$work" "$@" {lock}>&-
