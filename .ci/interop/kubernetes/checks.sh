# The checks of the chart. Each deploys the release that it needs, so each can run alone.
# shellcheck shell=bash
# shellcheck disable=SC2034,SC2154 # variables shared with run and lib.sh

checks=(pull outage private foreign_pod locked frozen killed restart values floor company_cache offline uninstall upgrade)

# An image comes from the registry once, and then from a node in the same zone or another one.
check_pull() {
	local app
	deploy
	app=$(new_image registry.test)
	expect_pull_from origin n1 "$app"
	expect_pull_from zone n2 "$app"
	expect_pull_from elsewhere n3 "$app"
}

# While the registry is down, an image that one node has starts on the others.
check_outage() {
	local app digest
	deploy
	app=$(new_image registry.test)
	digest=$(by_digest "$app")
	expect_pull_from origin n1 "$app"
	cluster registries stop
	expect_pull_from zone n2 "$digest"
	expect_pull_from elsewhere n3 "$app"
	expect ^ErrImagePull pull n3 registry.test/unknown:1
	cluster registries start
}

# A private image uses the mirror, and requires its pull secret, also while the registry is down.
check_private() {
	local app digest
	deploy
	app=$(new_image private.test)
	digest=$(by_digest "$app" --creds alice:wonderland)
	expect_pull_from origin n1 "$app" alice
	expect ^ErrImagePull pull n1 "$app"
	expect ^ErrImagePull pull n2 "$app"
	expect_pull_from zone n2 "$app" alice
	cluster registries stop
	expect ^ErrImagePull pull n2 "$app"
	expect ^ErrImagePull pull n3 "$app"
	expect ^ErrImagePull pull n3 "$digest"
	expect ^Completed pull n2 "$app" alice
	expect_pull_from elsewhere n3 "$app" alice
	cluster registries start
}

# Without the secret, a pod can neither join the overlay nor reach a mirror. With it, the same pod joins.
check_foreign_pod() {
	local join='args: [--private=false, --network, mirror, --seed, mirror, --join-timeout, 20s'
	deploy
	expect '^Error.*secret' run_pod n1 "$image" "$join]"
	expect '^Error.*secret' run_pod n1 "$image" "$join, --secret-file, /secret/secret], volumeMounts: [{name: s, mountPath: /secret}]" \
		"volumes: [{name: s, secret: {secretName: $(new_secret)}}]"
	expect '^Error.*refused' run_pod n1 registry.test/pause:1 'args: [wget, -O-, "http://10.77.0.11:5050/v2/"]'
	kubectl create --filename - >/dev/null <<-END
		{apiVersion: v1, kind: Pod, metadata: {name: member}, spec: {volumes: [{name: s, secret: {secretName: mirror-overlay}}],
		  containers: [{name: member, image: "$image", $join, --secret-file, /secret/secret], volumeMounts: [{name: s, mountPath: /secret}]}]}}
	END
	eventually 'a pod with the secret has joined' prints ^4 count_nodes member
	kubectl delete pod member >/dev/null
}

# The mirrors join a locked overlay with a stateless invitation, and are shut out when it is canceled.
check_locked() {
	local token app
	uninstall
	kubectl run signer --image "$image" -- --private --port-mapping=false >/dev/null
	eventually 'the signer has locked its overlay' kubectl exec signer -- tapestry invite --stateless --yes
	token=$(grep -o 'tapestry1[a-z0-9]*' <<<"$last_output")
	kubectl create secret generic join --from-literal "token=$token" >/dev/null
	helm upgrade --install mirror "$chart" --set "image=$image,minFree=0,joinSecret=join" >/dev/null
	kubectl rollout status daemonset/mirror --timeout 10m >/dev/null
	eventually 'the mirrors have joined' prints 'stateless. +3 running' kubectl exec signer -- tapestry nodes --all
	eventually 'the nodes use their mirrors' cluster on n1 grep -q 127.0.0.1 /etc/containerd/certs.d/_default/hosts.toml
	eventually 'the nodes use their mirrors' cluster on n2 grep -q 127.0.0.1 /etc/containerd/certs.d/_default/hosts.toml
	app=$(new_image registry.test)
	expect_pull_from origin n1 "$app"
	expect_pull_from zone n2 "$app"
	kubectl exec signer -- tapestry invite --cancel --yes >/dev/null 2>&1
	eventually 'the mirrors are not ready' prints '^0$' kubectl get daemonset mirror --output 'jsonpath={.status.numberReady}'
	uninstall
	kubectl delete pod/signer secret/join >/dev/null
}

# A pull outlasts a frozen mirror, and the node uses the mirror again after the liveness probe has
# restarted it.
check_frozen() {
	deploy
	interrupt_mirror n1 SIGSTOP
}

check_killed() {
	deploy
	interrupt_mirror n3 SIGKILL
}

interrupt_mirror() { # NODE SIGNAL
	local app restarts
	app=$(new_image registry.test)
	restarts=$(container_status "$1" mirror restartCount)
	send_signal "$1" mirror "$2"
	expect ^Completed pull "$1" "$app"
	eventually 'the mirror has restarted' prints "^$((restarts + 1))\$" container_status "$1" mirror restartCount
	await_rollout
	expect_pull_from origin "$1" "$(new_image registry.test)"
}

# All pods are replaced at once while the registry is down. Their caches and tags survive.
check_restart() {
	local app
	deploy
	app=$(new_image registry.test)
	expect_pull_from origin n1 "$app"
	cluster registries stop
	kubectl delete pods --selector app=mirror >/dev/null
	await_rollout
	expect_pull_from zone n2 "$app"
	cluster registries start
}

# A rollout to another secret and other ports completes. Pods reach the mirror through its Service,
# and it uses its own credentials and an upstream.
check_values() {
	local app url=http://mirror-local.default.svc:5051/v2
	deploy
	deploy --set "existingSecret=$(new_secret),port=5051,ports.peer=4170,maxBytes=1Gi,remember=72h,service.enabled=true" \
		--set credentialsSecret=alice,containerd.hostsDir=/etc/containerd/certs.d,priorityClassName=system-node-critical \
		--set-json 'registries={"alias.test": {"upstream": "https://registry.test"}}' --set 'origins={alias.test,private.test,registry.test}'
	app=$(new_image private.test)
	expect '^Completed.*"layers"' run_pod n2 registry.test/pause:1 "args: [wget, -qO-, '$url/${app%:*}/manifests/1']"
	expect_pull_from origin n1 "$app"
	app=$(new_image registry.test)
	expect_pull_from origin n3 "alias.test/${app#*/}"
	# The kubelet has created hostsDir where it was missing, and no pod can remove its own mount point.
	helm uninstall mirror >/dev/null
	cluster on n1 rmdir /etc/containerd/certs.d
	cluster on n3 rmdir /etc/containerd/certs.d
}

# Below the floor of free space, pulls pass through the mirror.
check_floor() {
	deploy --set minFree=100%
	expect_pull_from origin n1 "$(new_image registry.test)"
	expect 'not caching' kubectl exec "$(mirror_pod n1)" -- tapestry status
	expect '^$' cluster on n1 find /var/lib/tapestry-mirror/default.mirror/mirror/sha256 -size +2M
}

# A registry that containerd pulls through a cache is mirrored only once that cache is its upstream.
check_company_cache() {
	local app dir=/etc/containerd/certs.d/cached.test
	cluster on n2 mkdir $dir
	cluster on n2 tee $dir/hosts.toml >/dev/null <<<'[host."https://registry.test"]'
	deploy
	expect 'not mirrored +cached.test in containerd: .*registry.test' kubectl exec "$(mirror_pod n2)" -- tapestry status
	deploy --set-json 'registries={"cached.test": {"upstream": "https://registry.test"}}'
	app=$(new_image registry.test)
	expect_pull_from origin n2 "cached.test/${app#*/}"
	helm uninstall mirror >/dev/null
	cluster on n2 rm -r $dir
}

# Offline, an image that was imported on one node starts on another.
check_offline() {
	local app
	app=$(new_image registry.test)
	deploy --set offline=true
	cluster on cp skopeo copy --quiet "docker://$app" "oci-archive:$CLUSTER/import.tar:imported.test/app:1"
	cluster on n1 ctr --namespace k8s.io images import "$CLUSTER/import.tar" >/dev/null
	eventually 'n3 runs the imported image' prints ^Completed pull n3 imported.test/app:1
}

# Nothing is left of a healthy pod (n3), a crashing one (n1), or one that cannot clean up (n2).
check_uninstall() {
	deploy
	expect_pull_from origin n1 "$(new_image registry.test)"
	cluster on n1 tee /var/lib/tapestry-mirror/default.mirror/config.yaml >/dev/null <<<'unknown_key: 1'
	send_signal n1 mirror SIGKILL
	eventually 'the mirror is crashing' prints CrashLoopBackOff container_status n1 mirror state.waiting.reason
	send_signal n2 configure-containerd SIGSTOP
	uninstall
	expect ^Completed pull n1 "$(new_image registry.test)"
}

# The released chart upgrades with its own values. Further upgrades keep the secret, and so the pods.
check_upgrade() {
	local app before
	uninstall
	helm install mirror "$release/src/$chart" --set image=registry.test/tapestry:released --set-json maxBytes=1073741824 \
		--set 'origins={registry.test},zone=lab,resources.limits.memory=512Mi' >/dev/null
	kubectl rollout status daemonset/mirror --timeout 10m >/dev/null
	app=$(new_image registry.test)
	expect_pull_from origin n1 "$app"
	deploy --reuse-values
	expect_pull_from zone n3 "$app"
	expect '^Error.*secret' run_pod n1 "$image" 'args: [--network, mirror, --seed, mirror, --join-timeout, 20s]'
	before=$(kubectl get secret/mirror-overlay daemonset/mirror --output 'jsonpath={..secret}{..generation}')
	deploy --reset-then-reuse-values
	[ "$(kubectl get secret/mirror-overlay daemonset/mirror --output 'jsonpath={..secret}{..generation}')" = "$before" ] ||
		fail 'an upgrade without changes replaced the secret or the pods'
	uninstall
}
