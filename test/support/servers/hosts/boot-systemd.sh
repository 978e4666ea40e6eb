#!/bin/sh
# Boots the Debian in $1. It shares the network and the kernel with this host, and writes only to memory.
# $2 is a directory for its mounts, $3 the path of Node. If $4 is --net, it gets its own network, with only a loopback
# device. Everything ends when this process is killed.
set -eu

# Without a separate control group, systemd would use those of the host. It is named after the parent of $2, because a
# killed test leaves its group behind, and process IDs repeat.
group=$(basename "$(dirname "$2")")
mount -t cgroup2 none "$2"
mkdir "$2/$group"
echo $$ >"$2/$group/cgroup.procs"
umount "$2"

exec unshare ${4:+"$4"} --mount --pid --fork --uts --ipc --cgroup --kill-child --propagation private sh -eu -c '
  mount -t tmpfs -o mode=0755 tmpfs "$2"
  mkdir "$2/upper" "$2/work" "$2/root"
  root=$2/root
  mount -t overlay -o "lowerdir=$1,upperdir=$2/upper,workdir=$2/work" overlay "$root"
  mount -t proc proc "$root/proc"
  mount --bind "$root/proc/sys" "$root/proc/sys"
  mount -o remount,bind,ro "$root/proc/sys"
  mount -t sysfs -o ro sysfs "$root/sys"
  mount -t cgroup2 none "$root/sys/fs/cgroup"
  mount -t tmpfs -o mode=0755 tmpfs "$root/run"
  mount -t tmpfs -o mode=0755 tmpfs "$root/dev"
  for device in null zero full random urandom tty; do
    : >"$root/dev/$device"
    mount --bind "/dev/$device" "$root/dev/$device"
  done
  ln -s /proc/self/fd "$root/dev/fd"
  ln -s pts/ptmx "$root/dev/ptmx"
  mkdir "$root/dev/shm"
  : >"$root/usr/bin/node"
  mount --bind "$3" "$root/usr/bin/node"
  hostname booted
  # sshd would listen on the network of this host, and sudo would look up the host name in the DNS.
  rm "$root/etc/systemd/system/multi-user.target.wants/ssh.service"
  echo "Defaults !fqdn" >"$root/etc/sudoers.d/no-dns"
  # apt would offer to download the packages that ours recommends.
  echo "APT::Install-Recommends false;" >"$root/etc/apt/apt.conf.d/no-recommends"
  # systemd needs a real root with shared propagation to give services private mounts and credentials.
  cd "$root"
  pivot_root . mnt
  exec env -i container=unshare PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot . sh -c "umount -l /mnt; mount --make-rshared /; exec /lib/systemd/systemd --system --show-status=0"
' sh "$@"
