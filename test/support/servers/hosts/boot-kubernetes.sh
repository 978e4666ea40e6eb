#!/bin/bash
# Boots a Kubernetes with one node, in its own namespaces. It writes only to memory, and ends when this process is killed.
# $1 is a directory with its certificates, $2 one with its programs, $3 the IP address of the node, $4 that of this host.
set -euo pipefail
certificates=$1 programs=$2 node=$3 host=$4 group=$(basename "$1")

if [ $# = 4 ]; then
  # One control group for all controllers, or one for each in version 1.
  parents=/sys/fs/cgroup
  [ -e /sys/fs/cgroup/cgroup.controllers ] || parents=$(dirname /sys/fs/cgroup/*/cgroup.procs | grep -v /unified)
  for parent in $parents; do
    mkdir "$parent/$group"
    # In version 1, a new group has no processors and no memory.
    for file in cpuset.cpus cpuset.mems; do
      [ -e /sys/fs/cgroup/cgroup.controllers ] || [ ! -e "$parent/$file" ] || cat "$parent/$file" >"$parent/$group/$file"
    done
  done
  # The kernel does not remove the empty control groups. This also runs if everything else was killed.
  (setsid bash -c '
    tail --pid="$1" --follow /dev/null
    while groups=$(find /sys/fs/cgroup -maxdepth 2 -name "$2" | grep .); do
      find $groups -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    done
    rm -rf "$3"
  ' cleanup $$ "$group" "$certificates" </dev/null >/dev/null 2>&1 &)
  exec unshare --mount --net --uts --ipc --pid --fork --kill-child --mount-proc --propagation private "$0" "$@" "$group"
fi

group=$5 state=/run/kubernetes
export PATH=$programs:/usr/sbin:/usr/bin:/sbin:/bin KUBECONFIG=$certificates/kubeconfig
mount --make-rshared /
mount -t tmpfs -o mode=0755 tmpfs /run
mkdir -p /run/lock $state/{log,etcd,kubelet,cni} $state/volumes/{10..79}
mount --bind $state/log /var/log
# Whatever its root directory is, the kubelet has a socket and a certificate here, which two clusters must not share.
mkdir -p /var/lib/kubelet
mount -t tmpfs tmpfs /var/lib/kubelet
cd $state
# The kubelet would change these settings for the whole machine. These files make it believe that it has.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1; do
  file=$(basename "${setting%=*}")
  echo "${setting#*=}" >"$file"
  mount --bind "$file" "/proc/sys/${setting%=*}"
done
hostname node
until ip link show eth0 >/dev/null 2>&1; do sleep 0.1; done
ip link set lo up
ip address add "$node/24" dev eth0
ip link set eth0 up
ip route add default via "$host"
echo 1 >/proc/sys/net/ipv4/ip_forward
echo "nameserver $node" >resolv.conf

etcd --data-dir etcd --unsafe-no-fsync >log/etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$node" --service-cluster-ip-range 10.96.0.0/16 \
  --tls-cert-file "$certificates/api.crt" --tls-private-key-file "$certificates/api.key" --allow-privileged \
  --authorization-mode Node,RBAC --token-auth-file "$certificates/tokens.csv" --kubelet-preferred-address-types InternalIP \
  --service-account-issuer https://kubernetes.default.svc --service-account-key-file "$certificates/accounts.key" \
  --service-account-signing-key-file "$certificates/accounts.key" >log/api.log 2>&1 &
until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 0.2; done
kube-controller-manager --kubeconfig "$KUBECONFIG" --use-service-account-credentials --leader-elect=false \
  --service-account-private-key-file "$certificates/accounts.key" --root-ca-file "$certificates/ca.crt" >log/controllers.log 2>&1 &
kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false >log/scheduler.log 2>&1 &

cat >containerd.toml <<END
version = 2
root = "$state/containerd"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "docker.io/library/pause:1"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "$state/cni"
END
cat >cni/pods.conflist <<END
{ "cniVersion": "1.0.0", "name": "pods", "plugins": [{ "type": "ptp", "ipam": {
  "type": "host-local", "dataDir": "/run/cni", "ranges": [[{ "subnet": "10.244.0.0/24" }]], "routes": [{ "dst": "0.0.0.0/0" }] } }] }
END
containerd --config containerd.toml >log/containerd.log 2>&1 &
until ctr version >/dev/null 2>&1; do sleep 0.1; done

cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupDriver: cgroupfs
cgroupRoot: /$group
failCgroupV1: false
failSwapOn: false
localStorageCapacityIsolation: false
clusterDNS: [$node]
# Pods see a changed Secret sooner. The default is a minute.
syncFrequency: 5s
clusterDomain: cluster.local
resolvConf: $state/resolv.conf
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
evictionHard: { memory.available: 100Mi }
volumePluginDir: $state/plugins
END
kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --root-dir $state/kubelet --node-ip "$node" \
  --hostname-override node >log/kubelet.log 2>&1 &
cat >proxy.yaml <<END
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
clientConnection: { kubeconfig: $KUBECONFIG }
clusterCIDR: 10.244.0.0/24
conntrack: { maxPerCore: 0, min: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s }
hostnameOverride: node
END
kube-proxy --config proxy.yaml >log/proxy.log 2>&1 &
cat >Corefile <<END
cluster.local:53 {
  bind $node
  kubernetes {
    kubeconfig $KUBECONFIG test
  }
  cache 1
}
.:53 {
  bind $node
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
coredns -conf Corefile >log/dns.log 2>&1 &
wait
