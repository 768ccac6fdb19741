#!/bin/bash
# A real Kubernetes on one machine: etcd, the control plane, CoreDNS, and nodes with a kubelet, kube-proxy and containerd.
#
# The lab and each node have their own network, mount and process namespaces, with no route out. The lab's cgroups are
# below the caller's. Images are kept in memory, and `down` leaves nothing behind but the programs in $LAB/tools.
#
# The lab's own address is 10.77.0.1. Node N is 10.77.0.1N, and its pods are in 10.244.N.0/24.
set -euo pipefail

usage() {
    cat <<'TEXT'
usage: [LAB=DIR] lab.sh COMMAND

  check            says why this machine can't run the lab, if it can't
  install          installs what is missing, from Debian and conda-forge
  up               starts a fresh cluster with $NODES nodes (3, at most 9); its logs are in $LAB/run
  is-up            exits with 0 if the lab runs
  down             ends the cluster, and deletes its volumes
  exec COMMAND...  runs a command in the lab, with kubectl, helm and the cluster's DNS
  net COMMAND...   the same, but with this machine's processes and DNS, so that the command can call lab.sh
  on N COMMAND...  runs a command on node N
  off N            cuts the power of node N
  boot N           starts node N again
  dns-ttl SECONDS  sets how long the cluster's names are cached (5 at the start)
  gates [LIST]     restarts the controller manager with these feature gates, as in MaxUnavailableStatefulSet=true
TEXT
}

self=$(realpath "$0")
config=$(dirname "$self")/config
export LAB=${LAB:-$(realpath -m "$config/../../../.tools/kubernetes-lab")}
export NODES=${NODES:-3}
run=$LAB/run
export PATH=$LAB/tools/bin:$PATH:/usr/sbin:/sbin
export KUBECONFIG=$run/kubeconfig KUBECACHEDIR=$run/cache

debian_packages=(containerd runc containernetworking-plugins podman buildah catatonit debootstrap iptables iproute2
    openssl procps)
conda_packages=(kubernetes-{server,node,client}"=1.34" kubernetes-helm etcd coredns)
volume_count=80

fail() {
    echo "lab: $*" >&2
    exit 1
}

await() { # COMMAND...
    local deadline=$((SECONDS + 180))
    until "$@" &>/dev/null; do
        [ "$SECONDS" -lt "$deadline" ] || fail "gave up waiting for: $* (the logs are in $run)"
        sleep 0.5
    done
}

# Starts a program in the background, with its log in the current folder.
start() { "$@" &>>"$1.log" & }

## Namespaces. The lab and each node have a folder, which holds their logs and the id of their process.

# Runs a function of this script as process 1 of new namespaces.
isolate() { # FUNCTION FOLDER [ARGUMENTS...]
    setsid env -i PATH="$PATH" LAB="$LAB" NODES="$NODES" \
        unshare --mount --net --pid --uts --ipc --fork --mount-proc "$self" call "$@" </dev/null &>>"$2/init.log" &
    echo $! >"$2/pid"
}

# Prints the id of process 1. The folder among its parent's arguments guards against a reused process id.
init_of() { # FOLDER
    local parent
    parent=$(cat "$1/pid" 2>/dev/null) && grep -qsF "$1" "/proc/$parent/cmdline" && pgrep -P "$parent"
}

enter() { # FOLDER COMMAND...
    local init
    init=$(init_of "$1") || fail "$1 is not up"
    exec nsenter --target "$init" --mount --net --pid --uts env -C "$PWD" "${@:2}"
}

enter_network() { # COMMAND...
    local init
    init=$(init_of "$run") || fail "$run is not up"
    exec nsenter --target "$init" --net "$@"
}

end() { # FOLDER
    local init
    init=$(init_of "$1") || return 0
    kill -KILL "$init"
    await test ! -e "/proc/$init"
}

# Moves this process into a new cgroup below its present one, in every hierarchy that is mounted here.
descend() { # NAME
    local hierarchies controller path hierarchy group file
    hierarchies=$(cat /proc/self/cgroup)
    while IFS=: read -r _ controller path; do
        controller=${controller#name=}
        hierarchy=/sys/fs/cgroup/${controller:-unified}
        # The list also has the hierarchies that only some container has mounted, as one with systemd does.
        [ -e "$hierarchy/cgroup.procs" ] || continue

        group=$hierarchy${path%/}/$1
        mkdir -p "$group"
        echo "$group" >>"$run/cgroups"

        if [ "$controller" = cpuset ]; then
            for file in cpuset.cpus cpuset.mems; do cat "$group/../$file" >"$group/$file"; done
        fi
        # Otherwise its dozens of processes would get as much processor time as one process outside.
        if [ -e "$group/cpu.shares" ]; then echo 8192 >"$group/cpu.shares"; fi
        echo $$ >"$group/cgroup.procs"
    done <<<"$hierarchies"
}

make_read_only() { # FOLDER...
    local folder
    for folder in "$@"; do mount --bind -o ro "$folder" "$folder"; done
}

## The control plane

create_credentials() {
    local new_certificate=(openssl req -x509 -newkey rsa:2048 -nodes -days 30) token
    "${new_certificate[@]}" -subj /CN=lab-ca -keyout ca.key -out ca.pem
    "${new_certificate[@]}" -subj /CN=api -keyout api.key -out api.pem -CA ca.pem -CAkey ca.key \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:10.77.0.1,IP:10.96.0.1,DNS:kubernetes.default.svc

    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens.csv
    kubectl config set-cluster lab --server https://10.77.0.1:6443 --certificate-authority "$run/ca.pem"
    kubectl config set-credentials admin --token "$token"
    kubectl config set-context lab --cluster lab --user admin
    kubectl config use-context lab
}

create_network() {
    ip link set lo up
    ip link add lan address 02:00:00:00:00:01 type bridge
    ip address add 10.77.0.1/24 dev lan
    ip link set lan up
    # The first node's kube-proxy lets commands in the lab reach Services.
    ip route add 10.96.0.0/16 via 10.77.0.11

    echo nameserver 10.77.0.1 >resolv.conf
    mount --bind resolv.conf /etc/resolv.conf
}

create_volumes() {
    local number
    for number in $(seq "$volume_count"); do
        mkdir -p "volumes/v$number/lost+found"
        sed "s|NAME|v$number|; s|FOLDER|$run/volumes|" "$config/volume.yaml"
    done | kubectl create -f "$config/storage_class.yaml" -f -
}

start_controller_manager() { # FEATURE-GATES
    cd "$run"
    pkill -KILL -f '^kube-controller-manager' || true
    start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file ca.pem \
        --service-account-private-key-file api.key --flex-volume-plugin-dir /run/flex --feature-gates "$1"
}

# Process 1 of the lab.
run_control_plane() { # FOLDER
    cd "$1"
    descend "lab-$(cksum <<<"$LAB" | cut -d ' ' -f 1)"
    cp cgroups own-cgroups
    mount -t tmpfs run /run
    make_read_only /proc/sys/{vm,kernel,fs}
    create_credentials
    create_network

    start etcd --data-dir /run/etcd
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 10.77.0.1 \
        --service-cluster-ip-range 10.96.0.0/16 --authorization-mode RBAC --token-auth-file tokens.csv \
        --tls-cert-file api.pem --tls-private-key-file api.key --kubelet-preferred-address-types InternalIP \
        --kubelet-client-certificate api.pem --kubelet-client-key api.key --service-account-key-file api.key \
        --service-account-signing-key-file api.key --service-account-issuer https://kubernetes.default.svc
    await kubectl get --raw /readyz

    start_controller_manager ''
    start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
    cp "$config/Corefile" .
    start coredns
    create_volumes

    touch ready
    exec catatonit -P
}

## The nodes

# Runs inside the lab, as does power_off.
boot() { # NUMBER
    local name=node$1 folder=$run/node$1 group
    end "$folder"
    while read -r group; do echo $$ >"$group/cgroup.procs"; done <"$run/own-cgroups"

    mkdir -p "$folder"/{lib,log}
    mountpoint -q "$folder/lib" || mount -t tmpfs -o size=100G "$name" "$folder/lib"
    isolate enter_cgroups "$folder" "$1"
    await init_of "$folder"

    ip link delete "$name" 2>/dev/null || true
    ip link add "$name" type veth peer eth0 address "02:00:00:00:01:0$1" netns "$(init_of "$folder")"
    ip link set "$name" master lan up
    ip route replace "10.244.$1.0/24" via "10.77.0.1$1"
}

# The link goes first, so that no peer sees a connection close.
power_off() { # NUMBER
    ip link set "node$1" down
    end "$run/node$1"
}

enter_cgroups() { # FOLDER NUMBER
    descend "node$2"
    exec unshare --cgroup "$self" call run_node "$@"
}

# A node sees only its own cgroups, and has its own /run, /var/lib and /var/log.
mount_node_folders() {
    local hierarchies folder type options
    hierarchies=$(grep -E '^\S+ \S+ cgroup2? ' /proc/mounts)
    umount -R /sys/fs/cgroup
    mount -t tmpfs cgroup /sys/fs/cgroup
    while read -r _ folder type options _; do
        mkdir "$folder"
        mount -t "$type" -o "$options" cgroup "$folder"
    done <<<"$hierarchies"

    mount -t tmpfs run /run
    mount --bind lib /var/lib
    mount --bind log /var/log
}

# A kubelet would set these for the whole machine. It gets plain files, and the real settings are read-only.
shield_kernel_settings() {
    local setting copy
    make_read_only /proc/sys/{vm,kernel,fs} /sys/module
    for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
        copy=/run/${setting##*/}
        cat "/proc/sys/$setting" >"$copy"
        mount --bind "$copy" "/proc/sys/$setting"
    done
}

connect_node() { # NUMBER
    local other
    await ip link set eth0 up
    ip link set lo up
    ip address add "10.77.0.1$1/24" dev eth0
    ip route add 10.96.0.0/16 dev eth0
    for other in $(seq "$NODES"); do
        [ "$other" = "$1" ] || ip route add "10.244.$other.0/24" via "10.77.0.1$other"
    done

    mkdir /run/cni
    sed "s/NODE/$1/" "$config/cni.conflist" >/run/cni/lab.conflist
}

# Process 1 of a node.
run_node() { # FOLDER NUMBER
    cd "$1"
    hostname "node$2"
    mount_node_folders
    shield_kernel_settings
    mount --make-rshared /
    connect_node "$2"

    start containerd --config "$config/containerd.toml"
    await ctr version
    start kubelet --config "$config/kubelet.yaml" --kubeconfig "$KUBECONFIG" --client-ca-file "$run/ca.pem" \
        --node-ip "10.77.0.1$2" --node-labels "topology.kubernetes.io/zone=zone$2"
    start kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr 10.244.0.0/16 --conntrack-max-per-core 0 --oom-score-adj 0
    exec catatonit -P
}

## The commands

has_debian_packages() { dpkg -s "${debian_packages[@]}" &>/dev/null; }

check() {
    [ "$(id -u)" = 0 ] || fail "only root can run Kubernetes"
    [ -d /sys/fs/cgroup/memory ] || fail "it needs cgroup v1 or hybrid, and this machine has only v2"
    unshare --mount --net --pid --fork --mount-proc true 2>/dev/null || fail "this machine forbids namespaces"
    has_debian_packages || command -v apt-get >/dev/null || fail "it needs Debian's packages ${debian_packages[*]}"
    [ -x "$LAB/tools/bin/kubelet" ] || command -v micromamba >/dev/null || fail "micromamba is missing, which fetches Kubernetes"
}

install() {
    has_debian_packages || DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${debian_packages[@]}"
    [ -x "$LAB/tools/bin/kubelet" ] || micromamba create -y -q -p "$LAB/tools" -c conda-forge "${conda_packages[@]}"
}

# Every pod's first container comes from this image, which would otherwise be pulled from a registry.
load_pause_image() {
    local image=localhost/pause:lab number
    export CONTAINERS_CONF=$config/containers.conf
    if ! podman image exists "$image"; then
        tar -C /usr/bin -c catatonit | podman import -q --change 'ENTRYPOINT ["/catatonit","-P"]' - "$image"
    fi
    podman save -q -o "$run/pause.tar" "$image"
    for number in $(seq "$NODES"); do "$self" on "$number" ctr -n k8s.io images import "$run/pause.tar"; done
}

up() {
    local number
    check
    down
    mkdir -p "$LAB"
    mkdir -m 700 "$run"
    isolate run_control_plane "$run"
    await test -e "$run/ready"

    for number in $(seq "$NODES"); do "$self" boot "$number"; done
    for number in $(seq "$NODES"); do
        await "$self" exec kubectl wait --for condition=Ready --timeout 1s "node/node$number"
    done
    load_pause_image
}

down() {
    local group
    end "$run"
    if [ -f "$run/cgroups" ]; then
        while read -r group; do
            [ ! -d "$group" ] || find "$group" -depth -type d -delete
        done <"$run/cgroups"
    fi
    rm -rf --one-file-system "$run"
}

command=${1:-}
shift || true
case $command in
    check) check ;;
    install) install ;;
    up) up ;;
    is-up) init_of "$run" >/dev/null ;;
    down) down ;;
    exec) enter "$run" "$@" ;;
    net) enter_network "$@" ;;
    on) enter "$run" "$self" call enter "$run/node$1" "${@:2}" ;;
    off) enter "$run" "$self" call power_off "$1" ;;
    boot) enter "$run" "$self" call boot "$1" ;;
    # CoreDNS reloads the file within two seconds.
    dns-ttl) sed -i "s/ttl .*/ttl $1/" "$run/Corefile" ;;
    gates) enter "$run" "$self" call start_controller_manager "${1:-}" ;;
    # How the script calls one of its functions in other namespaces.
    call) "$@" ;;
    *) usage >&2; exit 2 ;;
esac
