# shellcheck shell=bash
#
# kubernetes.sh - a part of init.sh: one node from kubeadm, stored in three t4 servers.
#
# SPDX-License-Identifier: Apache-2.0
[[ $$ = 1 && -d ${NODE_DIR:-} ]] || exit 2

here=$(dirname "$0")
version=$(kubeadm version -o short)
version=${version%%[-+]*}

guide() { # FIRST-WORDS: prints that block of the guide
    sed '1,/^## An external t4/d' "$here/../../sql-like-docs/guide/kubernetes.md" | sed -n "/^$1/,/^\`/{/^\`/q;p}"
}

load_images() {
    run images "$here/kubernetes-images" "$D/images" kube-{apiserver,controller-manager,scheduler,proxy} coredns
    for archive in "$D"/images/*.tar; do load "$archive"; done
    rm -r "$D/images"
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

start_control_plane() {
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
$(cat "$here/kubelet.yaml")
maxOpenFiles: $(ulimit -Hn)
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
oomScoreAdj: 0
conntrack: {maxPerCore: 0} # any other value changes the whole machine
YAML
    start kubelet "$here/kubelet-service" 10.0.0.1
    await kubelet test -x /run/bin/systemctl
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
