# shellcheck shell=bash
#
# kubernetes.sh - a part of init.sh: one node from kubeadm, stored in three t4 servers.
#
# SPDX-License-Identifier: Apache-2.0
[[ $$ = 1 && -d ${NODE_DIR:-} ]] || exit 2

version=$(kubeadm version -o short)
version=${version%%[-+]*}

guide() { # FIRST-WORDS: prints that block of the guide
    sed -n "/^$1/,/^\`/{/^\`/q;p}" "$(dirname "$0")/../../sql-like-docs/guide/kubernetes.md"
}

load_images() {
    gcc -static -Os -x c -o "$D/pause" - <<'C'
#include <signal.h>
#include <unistd.h>
static void quit(int signal) { _exit(0); }
int main(void) { signal(SIGTERM, quit); signal(SIGINT, quit); signal(SIGCHLD, SIG_IGN); for (;;) pause(); }
C
    image localhost/pause:1 "$D/pause"
    for name in $(kubeadm config images list --kubernetes-version="$version" 2>/dev/null); do
        program=$(basename "${name%:*}")
        case $program in
        etcd) ;;
        pause) image "$name" "$D/pause" ;;
        kube-proxy) image "$name" kube-proxy nft ;;
        *) image "$name" "$program" ;;
        esac
    done
}

start_datastore() {
    rm -rf /etc/t4
    run t4-cert sh -c "$(guide 't4 cert')"
    for ip in 10.0.0.{1,2,3}; do
        start "t4-$ip" env IP="$ip" T4_METRICS_ADDR="$ip:3381" T4_S3_ENDPOINT=http://10.0.0.1:7070 T4_S3_REGION=eu-central-1 \
            T4_S3_ACCESS_KEY_ID=local T4_S3_SECRET_ACCESS_KEY=local-secret sh -c "exec $(guide 't4 run' | sed "s|/var/lib/t4|&-$ip|")"
    done
    for ip in 10.0.0.{1,2,3}; do await "t4-$ip" busybox wget -qO- "http://$ip:3381/readyz"; done
}

# In place of systemd's unit.
keep_kubelet() {
    until [ -s /var/lib/kubelet/config.yaml ] && [ -s /etc/kubernetes/kubelet.conf ]; do sleep 0.5; done
    while sleep 1; do
        kubelet --config=/var/lib/kubelet/config.yaml --kubeconfig=/etc/kubernetes/kubelet.conf --node-ip=10.0.0.1 || true
    done
}

start_control_plane() {
    rm -rf /etc/kubernetes /etc/cni/net.d/*
    cp /etc/resolv.conf /etc/resolv.pods.conf
    echo '{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
        "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}' >/etc/cni/net.d/pods.conflist
    cat >"$D/kubeadm.yaml" <<YAML
$(guide 'apiVersion: kubeadm')
kubernetesVersion: $version
networking: {podSubnet: 10.244.0.0/16}
controllerManager: {extraArgs: [{name: leader-elect, value: "false"}]}
scheduler: {extraArgs: [{name: leader-elect, value: "false"}]}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.0.0.1}
nodeRegistration: {criSocket: "unix://$CONTAINERD_ADDRESS", imagePullPolicy: Never, taints: []}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
protectKernelDefaults: true
resolvConf: /etc/resolv.pods.conf
syncFrequency: 20s # how soon a pod sees a changed Secret
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi, nodefs.available: 200Mi, imagefs.available: 200Mi}
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
oomScoreAdj: 0
conntrack: {maxPerCore: 0} # any other value changes the whole machine
YAML
    start kubelet keep_kubelet
    run kubeadm kubeadm init --config="$D/kubeadm.yaml" --ignore-preflight-errors=SystemVerification,NumCPU
    export KUBECONFIG=/etc/kubernetes/admin.conf
}

# Each volume looks like a new ext4 disk, and is used once.
volumes() {
    echo '---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer,
  metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}'
    for i in {1..100}; do
        install -d -m 700 "/var/lib/volumes/$i/lost+found"
        echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$i}, spec: {storageClassName: local, capacity: {storage: 100Gi}, accessModes: [ReadWriteOnce],
  local: {path: /var/lib/volumes/$i}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}"
    done
}

start_addons() {
    local kubectl=(run kubeadm kubectl -n kube-system)
    # Our image has no /usr/local/bin. Our CoreDNS is older than kubeadm's Corefile, and has nobody to forward to.
    "${kubectl[@]}" patch daemonset kube-proxy --type=json \
        -p '[{"op": "replace", "path": "/spec/template/spec/containers/0/command/0", "value": "/bin/kube-proxy"}]'
    "${kubectl[@]}" patch configmap coredns -p '{"data": {"Corefile":
        ".:53 {\n errors\n health\n ready\n reload 5s\n kubernetes cluster.local in-addr.arpa ip6.arpa {\n pods insecure\n ttl 30\n }\n template ANY ANY internal svc {\n rcode NXDOMAIN\n }\n cache 30\n}\n"}}'
    "${kubectl[@]}" patch deployment coredns -p '{"spec": {"replicas": 1}}'
    volumes >"$D/volumes.yaml"
    "${kubectl[@]}" create -f "$D/volumes.yaml" -f "$NODE_TOOLS/crds"
    "${kubectl[@]}" wait --for=condition=Established crd --all --timeout=5m
    start cert-manager cert-manager
    "${kubectl[@]}" rollout status daemonset/kube-proxy deployment/coredns --timeout=5m
    # The command resolves the names of Services as a pod does.
    printf 'nameserver 10.96.0.10\nsearch svc.cluster.local cluster.local\noptions ndots:5\n' >/etc/resolv.conf
    await kubelet getent hosts kubernetes.default.svc
}

load_images
start_datastore
start_control_plane
start_addons
