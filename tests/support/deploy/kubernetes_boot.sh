#!/bin/bash
# The first process of the namespaces that kubernetes.py makes. It starts the programs of a cluster
# of one machine, in the folder of that cluster. The network has no route out.
set -eu
work=$PWD address=$1

hostname one
mkdir lib log pki cni kernel volumes
mount -t tmpfs tmpfs /run
mount --bind lib /var/lib
mount --bind log /var/log
mount --make-rshared /
# The kubelet would change these settings for the whole machine, so it gets copies.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    name=${setting%=*}
    echo "${setting#*=}" >"kernel/${name##*/}"
    [ ! -e "/proc/sys/$name" ] || mount --bind "kernel/${name##*/}" "/proc/sys/$name"
done

ip link add host0 type veth peer name host1
ip address add "$address/24" dev host0
for link in lo host0 host1; do ip link set $link up; done
ip route add default dev host0
echo 1 >/proc/sys/net/ipv4/ip_forward
echo "nameserver $address" >resolv.conf
mount --bind resolv.conf /etc/resolv.conf

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=one -addext "subjectAltName=IP:$address,IP:127.0.0.1" \
    -keyout pki/key -out pki/cert 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >pki/tokens
kubectl config set-cluster one --server "https://$address:6443" --certificate-authority pki/cert --embed-certs
kubectl config set-credentials admin --token "$token"
kubectl config set-context one --cluster one --user admin
kubectl config use-context one

cat >containerd.toml <<END
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$2"
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "$work/cni"
END
cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true,
 "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}
END
cat >kubelet.yaml <<END
kind: KubeletConfiguration
apiVersion: kubelet.config.k8s.io/v1beta1
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/volume-plugins
# It shares the machine with other programs, so it manages neither its cgroups nor its disk.
failSwapOn: false
failCgroupV1: false
cgroupsPerQOS: false
enforceNodeAllocatable: []
oomScoreAdj: 0
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: "1%", imagefs.available: "1%"}
END

start() { "$@" &>"log/$1.log" & }
start containerd --config containerd.toml
start dnsmasq --keep-in-foreground --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ \
    --addn-hosts="$work/hosts" --listen-address="$address" --bind-interfaces --user=root
start etcd --data-dir /var/lib/etcd --unsafe-no-fsync
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" \
    --service-cluster-ip-range 10.96.0.0/16 --token-auth-file pki/tokens --authorization-mode RBAC \
    --tls-cert-file pki/cert --tls-private-key-file pki/key --kubelet-preferred-address-types InternalIP \
    --service-account-key-file pki/key --service-account-signing-key-file pki/key --service-account-issuer one
until kubectl get --raw /readyz &>/dev/null; do sleep 1; done
start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --node-monitor-grace-period 5m \
    --service-account-private-key-file pki/key --root-ca-file pki/cert --flex-volume-plugin-dir /var/lib/volume-plugins
start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
start kubelet --kubeconfig "$KUBECONFIG" --config kubelet.yaml --node-ip "$address"
start kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr 10.244.0.0/24 --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
touch booted
wait
