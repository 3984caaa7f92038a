#!/usr/bin/env bash
# Writes the fixture of a release: make.sh VERSION TAPESTRY PROGRAM. See README.md.
set -euo pipefail
[ $$ = 1 ] || exec unshare --map-root-user --mount --net --uts --pid --fork --kill-child --mount-proc bash "$0" "$@"
here=$(realpath "$(dirname "$0")") version=$1 tapestry=$(realpath "$2") program=$(realpath "$3")
ip link set lo up
hostname fixture
mount -t tmpfs tmpfs /srv
mkdir -p /srv/fixture/{files,folder/sub} /srv/{home,remote}
cd /srv/fixture
export HOME=/srv/home
python3 "$here/origin.py" &

on() { "$tapestry" "$2" --state "$1" "${@:3}"; } # STATE COMMAND ARG…
start() {                                        # STATE PORT FLAG…
	"$tapestry" daemon --state "$1" --listen "/ip4/127.0.0.1/tcp/$2" "${@:3}" &
	until on "$1" status --wait >/dev/null 2>&1; do kill -0 $! && sleep 0.2; done
}
stop() { kill "$1" && wait "$1"; }
id_of() { on "$1" id | grep -Eom1 '\b[0-9a-f]{40}\b'; }
get() { curl -fsS --noproxy '*' -o /dev/null "$@"; }

(umask 077 && echo token-for-tests-only-0123456789abcdef >/srv/token)
flags=(--http 127.0.0.1:8190 --http-token-file /srv/token --http-guests 100)
flags+=(--mirror 127.0.0.1:5050 --mirror-origin 127.0.0.1:8000 --mirror-min-free 0)
start state 4001 --private
stop $!
network=$(python3 -c 'import json; print(json.load(open("state/overlay.json"))["network"])')
"$program" state values
start state 4001 "${flags[@]}"
daemon=$!
token=$(on state invite --address 127.0.0.1:4001 --for 12h --yes | awk '{ print $NF }')
start /srv/removed 4003 --join "$token" --attribute host=removed
stop $!
start /srv/neighbor 4002 --join "$token" --attribute host=neighbor
on state remove removed --yes

echo published >files/published.txt
echo 'not UTF-8' >files/$'caf\xe9.txt'
on state publish files/published.txt files/caf*
on state publish --app single --from <(seq -f 'a%039.0f' 3)
on state unpublish --app single --from <(seq -f 'a%039.0f' 3 3)
on state publish --app batch --from <(seq -f 'b%039.0f' 1024)
on state unpublish --app batch --from <(seq -f 'b%039.0f' 1015 1024)

echo shared >folder/sub/shared.txt
echo excluded >folder/excluded.txt
folder=$(on state share folder --exclude excluded.txt)
echo kept >/srv/remote/kept.txt
echo dropped >/srv/remote/dropped.txt
on state get "$(on /srv/neighbor share /srv/remote)" -o copy

api=(-H "Authorization: Bearer $(cat /srv/token)" -X PUT)
get "${api[@]}" 127.0.0.1:8190/tapestry/v1/stores/store -d '{"url": "http://127.0.0.1:8000/store/", "check": "http://127.0.0.1:8000/v2/", "app": "store"}'
seq -f 'c%039.0f' 20 | get "${api[@]}" 127.0.0.1:8190/tapestry/v1/stores/store/objects -T -

for name in public private; do
	login=()
	[ $name = public ] || login=(-u 127.0.0.1__8000+user:password)
	get "${login[@]}" "127.0.0.1:5050/v2/$name/manifests/latest?ns=127.0.0.1:8000" -H 'Accept: application/vnd.oci.image.manifest.v1+json'
	for blob in "{\"author\":\"$name\"}" "$name layer"; do
		get "${login[@]}" "127.0.0.1:5050/v2/$name/blobs/sha256:$(printf %s "$blob" | sha256sum | cut -c-64)?ns=127.0.0.1:8000"
	done
	get "${login[@]}" "127.0.0.1:5050/http/127.0.0.1:8000/$name.txt"
done
get 127.0.0.1:5050/http/127.0.0.1:8000/revalidated.txt
"$tapestry" mirror pull --state state --pin 127.0.0.1:8000/public:latest

stop $daemon
"$program" state provide # last, because a daemon discards the expiry times
cat >facts.json <<END
{"Made": "$(date -u +%FT%TZ)", "Network": "$network", "Node": "$(id_of state)", "Neighbor": "$(id_of /srv/neighbor)", "Folder": "$folder"}
END
tar --format pax --pax-option delete=atime,delete=ctime,exthdr.name=pax --numeric-owner --sort name --exclude 'LOG*' -c -- * | gzip -9n >"$here/$version.tar.gz"
