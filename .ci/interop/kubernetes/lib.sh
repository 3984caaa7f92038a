# Functions for the checks of the chart. The release is named mirror, in the namespace default.
# shellcheck shell=bash

nodes=(n1 n2 n3)
chart=deploy/charts/mirror
image=registry.test/tapestry:current

cluster() { .ci/interop/kubernetes/cluster "$@"; }
kubectl() { cluster on cp kubectl "$@"; }
helm() { cluster on cp helm "$@"; }

# eventually WHAT COMMAND… repeats a command until it succeeds, and leaves its output in $last_output.
eventually() {
	local deadline=$((SECONDS + 300))
	until last_output=$("${@:2}" 2>&1); do
		[ $SECONDS -lt $deadline ] || fail "timed out waiting until $1: $last_output"
		sleep 1
	done
}

# prints REGEXP COMMAND… runs a command, and succeeds if its output matches.
prints() {
	local output
	output=$("${@:2}" 2>&1) || true
	echo "$output"
	[[ $output =~ $1 ]]
}

diagnose() {
	kubectl get pods --output wide || return 0
	kubectl get events --field-selector type=Warning | tail -n 20 || true
	kubectl logs --selector app=mirror --all-containers --prefix --tail 20 || true
}

# push_tapestry TAG BINARY pushes an image like that of deploy/Dockerfile, whose base is out of reach.
push_tapestry() {
	local dir=$CLUSTER/tapestry-$1 library
	install -D "$2" "$dir/usr/local/bin/tapestry"
	for library in $(ldd "$2" 2>/dev/null | grep -o '/[^ ]*'); do cp -L --parents "$library" "$dir"; done
	install -D -m 644 "$CLUSTER/pki/ca.crt" "$dir/etc/ssl/certs/ca-certificates.crt"
	install -d -m 700 -o 65532 -g 65532 "$dir/var/lib/tapestry" "$dir/home/nonroot"
	cluster push "registry.test/tapestry:$1" "$dir" '{"User": "65532", "WorkingDir": "/home/nonroot", "Entrypoint": ["tapestry", "daemon"],
		"Volumes": {"/var/lib/tapestry": {}}, "Env": ["PATH=/usr/local/bin", "TAPESTRY_STATE=/var/lib/tapestry"]}'
}

# new_image REGISTRY pushes an image with a layer that no node has, and prints its name.
new_image() {
	local name
	name=$1/app-$(openssl rand -hex 4):1
	head -c 3000000 /dev/urandom >"$CLUSTER/busybox/data"
	cluster push "$name" "$CLUSTER/busybox" '{"Env": ["PATH=/bin"], "Cmd": ["true"]}' && echo "$name"
}

# by_digest IMAGE [FLAG…] prints the image's reference by digest.
by_digest() { echo "${1%:*}@$(cluster on cp skopeo inspect --no-tags --format '{{.Digest}}' "${@:2}" "docker://$1")"; }

# new_secret creates a Secret for an overlay, and prints its name.
new_secret() {
	kubectl create secret generic "secret-$(openssl rand -hex 4)" --from-literal "secret=$(openssl rand -hex 32)" --output 'jsonpath={.metadata.name}'
}

# node_files NODE describes containerd's configuration, and lists the caches.
node_files() {
	cluster on "$1" sh -c 'find /etc/containerd -printf "%p %m %u\n" -type f -exec cat {} \; ; ls -A /var/lib/tapestry-mirror 2>/dev/null || true'
}

# prepare_cluster creates the pull secret, gives n2 a configuration that install has to merge, and
# records the nodes' files.
prepare_cluster() {
	local node
	kubectl create secret docker-registry alice --docker-server private.test --docker-username alice --docker-password wonderland >/dev/null
	cluster on n2 mkdir -p /etc/containerd/certs.d/private.test
	cluster on n2 tee /etc/containerd/certs.d/private.test/hosts.toml >/dev/null <<<'server = "https://private.test" # by the operator'
	for node in "${nodes[@]}"; do node_files "$node" >"$CLUSTER/$node/files"; done
}

# mirror_pod NODE [JSONPATH] prints a field of the node's mirror pod, by default its name.
mirror_pod() {
	kubectl get pods --selector app=mirror --field-selector "spec.nodeName=$1" --output "jsonpath={.items[0]${2:-.metadata.name}}"
}

# container_status NODE CONTAINER FIELD prints a field of a container's status in that pod.
container_status() { mirror_pod "$1" ".status.containerStatuses[?(@.name=='$2')].$3"; }

# send_signal NODE CONTAINER SIGNAL
send_signal() {
	local id
	id=$(container_status "$1" "$2" containerID)
	cluster on "$1" ctr --namespace k8s.io tasks kill --signal "$3" "${id#containerd://}"
}

# count_nodes POD prints the size of a pod's overlay.
count_nodes() { kubectl exec "$1" -- tapestry nodes --timeout 10s | grep -cE '^[0-9a-f]{40}'; }
knows_all_nodes() { prints ^3 count_nodes "$(mirror_pod "$1")"; }

# await_rollout waits until the mirrors are up to date and in one overlay.
await_rollout() {
	local node
	kubectl rollout status daemonset/mirror --timeout 10m >/dev/null
	for node in "${nodes[@]}"; do
		eventually "$node is in the overlay" knows_all_nodes "$node"
		eventually "$node uses its mirror" cluster on "$node" grep -q 127.0.0.1 /etc/containerd/certs.d/_default/hosts.toml
	done
}

# deploy [FLAG…] installs or upgrades the release. It has no floor, because the nodes share the machine's disk.
deploy() {
	helm upgrade --install mirror $chart --set image=$image,minFree=0 "$@" >/dev/null
	await_rollout
}

# uninstall uninstalls the release, if there is one, and checks that nothing of it is left.
uninstall() {
	local node
	helm uninstall mirror --ignore-not-found >/dev/null
	for node in "${nodes[@]}"; do
		node_files "$node" | diff "$CLUSTER/$node/files" - || fail "helm uninstall left changes on $node"
	done
	eventually 'all objects are deleted' prints '^No resources' \
		kubectl get all,secrets,configmaps,serviceaccounts,roles,rolebindings --selector app.kubernetes.io/instance=mirror
}

# received NODE SOURCE prints how many bytes the node's mirror has received from origin, zone or elsewhere.
received() {
	cluster on "$1" curl -sSf --noproxy '*' http://127.0.0.1:4162/metrics |
		awk -v name="tapestry_mirror_received_bytes_total{from=\"$2\"}" '$1 == name { n = $2 } END { printf "%d\n", n }'
}

# run_pod NODE IMAGE [CONTAINER [SPEC]] runs a pod, and prints its outcome (Completed, Error or
# ErrImagePull) followed by its log or error. The optional arguments are further YAML fields.
run_pod() {
	local pod state='.status.containerStatuses[0].state.*'
	pod=$(
		kubectl create --output name --filename - <<-END
			{apiVersion: v1, kind: Pod, metadata: {generateName: test-}, spec: {nodeName: $1, restartPolicy: Never,
			  containers: [{name: test, image: "$2", imagePullPolicy: Always, ${3-}}], ${4-}}}
		END
	)
	eventually "$pod ends" prints '^(Completed|Error|ErrImagePull|ImagePullBackOff)' kubectl get "$pod" --output "jsonpath={$state.reason} {$state.message}"
	echo "${last_output/#ImagePullBackOff/ErrImagePull}"
	kubectl logs "$pod" 2>/dev/null || true
	kubectl delete "$pod" --wait=false >/dev/null
}

# expect REGEXP COMMAND… fails unless the command's output matches.
expect() { prints "$@" >"$CLUSTER/output" || fail "${*:2}: want $1, got: $(cat "$CLUSTER/output")"; }

# pull NODE IMAGE [PULL-SECRET] runs an image.
pull() { run_pod "$1" "$2" '' "${3:+imagePullSecrets: [{name: $3\}]}"; }

# expect_pull_from SOURCE NODE IMAGE [PULL-SECRET] checks that a new image's layer comes through the
# node's mirror from that source.
expect_pull_from() {
	local before
	before=$(received "$2" "$1")
	expect ^Completed pull "${@:2}"
	[ $(($(received "$2" "$1") - before)) -ge 3000000 ] || fail "$2 did not get $3 through its mirror from $1"
}
