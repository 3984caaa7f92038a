# The scenario that .ci/interop/models/run and .ci/interop/hf/run share.
# shellcheck shell=bash disable=SC2154 # .ci/lib.sh sets $scratch

# test_hub_client DOWNLOAD [UPLOAD] downloads a model through the mirrors of two daemons, first with a stand-in
# hub running and then with it stopped. DOWNLOAD MIRROR_URL EMPTY_DIR must print the model's directory.
# UPLOAD MIRROR_URL FILE must upload the file to team/new.
test_hub_client() {
	local hub url
	head -c 30000000 /dev/urandom >"$scratch/weights"
	node .ci/interop/models/hub.mjs "$scratch/weights" >"$scratch/hub.out" &
	hub=$!
	url=http://$(wait_for_line "$scratch/hub.out" 'http://')
	build_tapestry
	start_mirror one --mirror-hub "$url"
	start_mirror two --mirror-hub "$url" --seed "$(address_of one)"

	download_and_verify "$1" one
	download_and_verify "$1" two
	[ "$(grep -c '^storage GET' "$scratch/hub.out")" -eq 1 ] || fail "want one download from the hub, got: $(cat "$scratch/hub.out")"
	if [ $# -gt 1 ]; then
		"$2" "http://$(mirror_of one)" "$scratch/weights"
		grep -q "^uploaded $(sha256sum <"$scratch/weights" | cut -c-64)" "$scratch/hub.out" || fail 'the hub did not get the file'
		grep -q '^committed' "$scratch/hub.out" || fail 'the hub did not get the commit'
		echo 'the client uploaded a file through mirror one'
	fi
	kill "$hub"
	wait "$hub" || true
	echo 'the hub is stopped'
	download_and_verify "$1" one
	download_and_verify "$1" two
}

download_and_verify() { # DOWNLOAD DAEMON
	local dir
	dir=$("$1" "http://$(mirror_of "$2")" "$(mktemp -d -p "$scratch")")
	cmp "$dir/weights.bin" "$scratch/weights"
	grep -q layers "$dir/config.json"
	echo "the client downloaded the model through mirror $2"
}
