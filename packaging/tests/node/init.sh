#!/bin/bash
# The first process of the node: starts Docker, a registry and Kubernetes, and then runs its arguments.
set -euo pipefail
[[ $$ == 1 && ${HOME:-} == /run/node ]] || { echo "$0 changes mounts, so only run.sh may start it" >&2 && exit 1; }

settings=$(dirname "$0")
# From the range for test networks. The files beside this one have it, too.
address=198.18.0.1
registry=registry.example.org
volumes=100

start() {
    setsid "$@" </dev/null &>"/var/log/$1.log" &
}

wait_until() {
    local deadline=$((SECONDS + 180))
    until "$@" &>/var/log/wait.log; do
        if ((SECONDS > deadline)); then
            tail --lines=8 /var/log/*.log >&2
            echo "the node does not start: $*" >&2
            exit 1
        fi
        sleep 0.5
    done
}

isolate_files() {
    for directory in /run /var/lib /var/log; do
        mount --no-mtab -t tmpfs -o mode=755 tmpfs "$directory"
    done
    mkdir -p ~/{bin,etc,overlay,.docker/cli-plugins}
    mount -t overlay -o "lowerdir=/etc,upperdir=$HOME/etc,workdir=$HOME/overlay" overlay /etc
    rm -rf /etc/{cni,containerd,docker,hosts,resolv.conf}
}

# Only the settings of the node's own network can be written.
isolate_kernel() {
    mount -t proc proc /proc
    mount --bind /proc/sys/net /proc/sys/net
    mount --rbind /proc/sys /proc/sys
    mount -o remount,bind,ro /proc/sys
    # The kubelet would set these for the whole machine, unless it reads the values that it wants.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        file=$(mktemp --tmpdir="$HOME")
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
    umount --lazy /sys
    mount -t sysfs -o ro sysfs /sys
}

# The root of each new mount is the group that run.sh has made.
mount_control_groups() {
    if ! grep --quiet --invert-match ^0: /proc/self/cgroup; then
        mount -t cgroup2 cgroup2 /sys/fs/cgroup
        mkdir /sys/fs/cgroup/init
        echo 0 >/sys/fs/cgroup/init/cgroup.procs
        sed -E 's/\w+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
        return
    fi
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while IFS=: read -r _ controllers _; do
        [[ -z $controllers ]] || mount --mkdir -t cgroup -o "$controllers" cgroup "/sys/fs/cgroup/${controllers#name=}"
    done </proc/self/cgroup
}

create_network() {
    hostname node
    ip link set lo up
    # Without an address of its own, a bridge changes it when a link is added.
    ip link add pods address 02:00:00:00:00:01 up type bridge
    ip address add "$address/24" dev pods
    ip route add 198.19.0.0/24 dev pods
    ip address add 2001:2::1/64 dev pods nodad
    ip route add 2001:2:0:1::/112 dev pods
    echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
    printf '127.0.0.1 localhost %s\n%s node\n' "$registry" "$address" >/etc/hosts
    printf 'nameserver %s\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n' \
        "$address" >/etc/resolv.conf
    for program in ip{,6}tables{,-save,-restore}; do
        ln -s "$(command -v xtables-legacy-multi)" ~/bin/"$program"
    done
    ln -s "$TOOLS/debian/usr/lib/cni" ~/cni
    install -D -t /etc/cni/net.d "$settings/pods.conflist"
}

start_docker() {
    start containerd --config="$settings/containerd.toml"
    start docker-registry serve "$settings/registry.yaml"
    wait_until ctr version
    # Otherwise Docker enables it, and drops the packets of pods.
    echo 1 >/proc/sys/net/ipv4/ip_forward
    start dockerd --containerd=/run/containerd/containerd.sock --oom-score-adjust=0
    ln -s "$TOOLS/conda/bin/docker-compose" ~/.docker/cli-plugins
    wait_until docker info
    tar -c -C "$TOOLS/debian" bin/busybox |
        docker import --change='ENTRYPOINT ["/bin/busybox", "sleep", "1d"]' - "$registry/pause:1"
    wait_until docker push "$registry/pause:1"
}

start_api_server() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node \
        -addext "subjectAltName=IP:$address" -keyout ~/key -out ~/certificate 2>&1
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >~/tokens
    kubectl config set-cluster node --server="https://$address:6443" --certificate-authority="$HOME/certificate"
    kubectl config set-credentials admin --token="$token"
    kubectl config set-context node --cluster=node --user=admin
    kubectl config use-context node
    start etcd --data-dir=/var/lib/etcd
    start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$address" \
        --tls-cert-file="$HOME/certificate" --tls-private-key-file="$HOME/key" --token-auth-file="$HOME/tokens" \
        --authorization-mode=RBAC --service-cluster-ip-range=198.19.0.0/24,2001:2:0:1::/112 \
        --service-account-issuer=https://node \
        --service-account-key-file="$HOME/certificate" --service-account-signing-key-file="$HOME/key"
}

start_kubernetes() {
    local access=--kubeconfig=$HOME/.kube/config
    wait_until kubectl get --raw=/readyz
    start kube-controller-manager "$access" --leader-elect=false --secure-port=0 --use-service-account-credentials \
        --flex-volume-plugin-dir=/var/lib/volume-plugins
    start kube-scheduler "$access" --leader-elect=false --secure-port=0
    start kubelet "$access" --config="$settings/kubelet.yaml" --node-ip="$address"
    cp "$settings/Corefile" ~
    start coredns -conf ~/Corefile
    wait_until kubectl wait --for=condition=Ready node/node
    # With 0, it leaves these settings as they are.
    start kube-proxy "$access" --oom-score-adj=0 --conntrack-max-per-core=0 --conntrack-min=0 \
        --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
    for number in $(seq "$volumes"); do
        mkdir -p "/var/lib/volumes/$number/lost+found"
        sed "s/NUMBER/$number/" "$settings/volume.yaml"
    done | kubectl create --validate=false --filename=-
    kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
    wait_until kubectl get serviceaccount default
}

# This is still the machine's /proc.
read -r outer_pid _ </proc/self/stat
isolate_files
isolate_kernel
mount_control_groups
create_network
{
    start_api_server
    start_docker
    start_kubernetes
} >/var/log/init.log

printf '#!/bin/bash\nexec env -i -C %q HOME=%q PATH=%q LANG=C.UTF-8 TERM=%q "$@"\n' "$PWD" ~ "$PATH" "$TERM" >/run/enter
chmod +x /run/enter
cat >&2 <<END
The node is ready, with docker, kubectl, helm, the registry $registry, and logs in /var/log. From outside, as root:
  enter it:  nsenter --target $outer_pid --mount --net --pid --uts /run/enter bash
  end it:    kill -KILL $outer_pid
END
"$@"
