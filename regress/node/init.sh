# shellcheck shell=bash
#
# init.sh - the node's PID 1. Separates the node from the machine, starts its services, and runs the command of `up`.
#
# SPDX-License-Identifier: Apache-2.0
set -Eu
die() { echo "node: $*" >&2; exit 2; }
[[ $$ = 1 && -d ${NODE_DIR:-} ]] || die "only regress/node/up may run this"
trap 'die "${BASH_SOURCE##*/}:$LINENO failed: $BASH_COMMAND"' ERR

here=$(dirname "$0") D=$NODE_DIR mode=$1 archives=()
while shift && [ "$1" != -- ]; do archives+=("$1"); done
shift
case $mode in
network) host=network addresses=(10.0.0.100) ;;
machine) host=${D##*/} addresses=("10.0.0.${D##*-}") ;;
*) host=node addresses=(10.0.0.{1,2,3}) ;;
esac

declare -A started
start() { # LOG COMMAND...
    "${@:2}" >>"$D/$1.log" 2>&1 </dev/null &
    started[$1]=$!
}
run() { # LOG COMMAND...
    "${@:2}" >>"$D/$1.log" 2>&1 || { tail -n 20 "$D/$1.log" >&2; die "failed: ${*:2}"; }
}
await() { # LOG COMMAND...
    local end=$((SECONDS + 300))
    until "${@:2}" >/dev/null 2>&1; do
        [[ $SECONDS -lt $end && -d /proc/${started[$1]} ]] || { tail -n 20 "$D/$1.log" >&2; die "$1 is not ready: ${*:2}"; }
        sleep 0.5
    done
}
load() { # ARCHIVE
    if [ "$mode" = docker ]; then run images docker load -i "$1"; else run images ctr images import "$1"; fi
}
image() { # NAME ENTRYPOINT PROGRAM...
    "$here/image.py" "$@" >"$D/image.tar"
    load "$D/image.tar"
    rm "$D/image.tar"
}

# Private copies of all that these programs write to.
mkdir -p "$D"/{home,sysctl,var/lib,var/log,s3/bucket}
mount -t tmpfs -o mode=755 run /run
for folder in /var/lib /var/log; do mount --bind "$D$folder" $folder; done
for folder in /etc /usr/libexec; do
    mkdir -p "$D/upper$folder" "$D/work$folder"
    mount -t overlay -o "lowerdir=$folder,upperdir=$D/upper$folder,workdir=$D/work$folder" overlay $folder
done
[ -s "$D/upper/etc/machine-id" ] || rm -rf /etc/kubernetes /etc/cni/net.d # only at a disk's first start
PATH=/run/bin:$PATH
hostname "$host"
rm -f /etc/hosts /etc/resolv.conf /etc/machine-id
printf '127.0.0.1 localhost\n%s %s\n' "${addresses[0]}" "$host" >/etc/hosts
echo 'nameserver 10.0.0.1' >/etc/resolv.conf
tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id

# /sys is read-only, and its cgroups begin at ours.
hierarchies=$(awk '$2 ~ "^/sys/fs/cgroup" && $3 ~ /^cgroup/ { print $2, $3, $4 }' /proc/mounts)
umount --lazy /sys
mount -t sysfs -o ro sysfs /sys
[ -z "${hierarchies##/sys/fs/cgroup cgroup2*}" ] || mount -t tmpfs -o mode=755 cgroups /sys/fs/cgroup
while read -r folder type options; do mkdir -p "$folder"; mount -t "$type" -o "$options" "$type" "$folder"; done <<<"$hierarchies"
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    # Version 2 gives controllers to the containers only once the top has no processes.
    mkdir /sys/fs/cgroup/init
    echo 0 >/sys/fs/cgroup/init/cgroup.procs
    sed 's/\</+/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
fi

# The kubelet would change these for the whole machine. It gets files instead, and the real ones are read-only.
for folder in vm kernel fs; do mount --bind -o ro /proc/sys/$folder /proc/sys/$folder; done
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$D/sysctl/$(basename "${setting%=*}")
    echo "${setting#*=}" >"$file"; mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

# The default route ends at a bridge. Only the machines of a network are plugged into it.
ip link set lo up
ip link add eth0 type bridge
for address in "${addresses[@]}"; do ip address add "$address/24" dev eth0; done
ip link set eth0 up
if [ "$mode" = machine ]; then ip route add default via 10.0.0.100; else ip route add default dev eth0; fi
echo 1 >/proc/sys/net/ipv4/ip_forward

export CONTAINERD_ADDRESS=/run/containerd/containerd.sock CONTAINERD_NAMESPACE=k8s.io
cat >"$D/containerd.toml" <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true # a lower score needs CAP_SYS_RESOURCE
  disable_apparmor = true
  cni = {bin_dir = "$NODE_TOOLS/debian/lib/cni", conf_dir = "/etc/cni/net.d"}
TOML
mkdir -p /etc/cni/net.d
start containerd containerd --config="$D/containerd.toml"
await containerd test -S $CONTAINERD_ADDRESS
if [ "$mode" = docker ]; then
    export DOCKER_HOST=unix:///run/docker.sock
    mkdir -p /etc/docker "$HOME/.docker/cli-plugins"
    echo '{}' >/etc/docker/daemon.json
    ln -s "$(command -v docker-compose)" "$HOME/.docker/cli-plugins"
    start dockerd dockerd --containerd=$CONTAINERD_ADDRESS --exec-opt=native.cgroupdriver=cgroupfs
    await dockerd docker version
elif [ "$mode" != machine ]; then
    start s3 env ROOT_ACCESS_KEY=local ROOT_SECRET_KEY=local-secret versitygw --port="${addresses[0]}:7070" --region=eu-central-1 \
        --health=/health --quiet posix "$D/s3"
    await s3 busybox wget -qO- "http://${addresses[0]}:7070/health"
fi
for archive in "${archives[@]}"; do load "$archive"; done
# Stands in for the image that the Compose files name.
[[ $mode != @(docker|kubernetes) ]] || image "$(sed -n 's/^ *image: //p' "$here/../../contrib/compose/services.yaml")" versitygw busybox
# shellcheck source=/dev/null
[ "$mode" != kubernetes ] || . "$here/kubernetes.sh"
trap - ERR
echo "node: $mode is ready after $SECONDS s" >&2
"$@"
exit # without this line, the command could replace the shell, and nobody would reap orphans
