# Functions shared by the scripts in .ci. Source this file from the repository root.
# shellcheck shell=bash

# The commit of the latest release, whose programs and nodes keep working
# (docs/protocol/README.md §9).
# shellcheck disable=SC2034 # used by callers
latest_release=a823e0a1

# Daemons without a secret form open overlays, on loopback or in network namespaces.
export TAPESTRY_PRIVATE=false

# Exit status of a check that could not run. The step runner reports it as not run.
skipped=77

# Downloads and builds that outlive a run. Deleting the directory is always safe.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/tapestry-ci

# A temporary directory. Scripts that replace the trap must call cleanup.
scratch=$(mktemp -d)
cleanup() {
	jobs -p | xargs -r kill 2>/dev/null || true
	wait 2>/dev/null
	chmod -R u+w "$scratch" 2>/dev/null || true
	rm -rf "$scratch"
}
trap cleanup EXIT

# run COMMAND… prints a command and runs it.
run() { printf '$ %s\n' "$*"; "$@"; }

# concurrently COMMAND ARG… runs COMMAND ARG for each ARG, four at a time, which suits checks that
# mostly wait. It prints their output in order, and returns the status of the last that has failed.
concurrently() {
	local arg dir pids=() n status=0
	dir=$(mktemp -d "$scratch/concurrently.XXXXXX")
	for arg in "${@:2}"; do
		while [ "$(jobs -pr | wc -l)" -ge 4 ]; do sleep 0.2; done
		"$1" "$arg" >"$dir/${#pids[@]}" 2>&1 &
		pids+=($!)
	done
	for n in "${!pids[@]}"; do
		wait "${pids[n]}" || status=$?
		cat "$dir/$n"
	done
	return $status
}

# fail MESSAGE prints the message and exits with status 1.
fail() { echo "$*" >&2; exit 1; }

# unavailable REASON ends a check that cannot run. The step runner reads the reason from $NOT_RUN_FILE.
unavailable() {
	echo "NOT RUN: $*" >&2
	[ -z "${NOT_RUN_FILE-}" ] || echo "$*" >"$NOT_RUN_FILE"
	exit $skipped
}

# have COMMAND… succeeds if all commands are on the PATH.
have() {
	local name
	for name; do command -v "$name" >/dev/null || return 1; done
}

# need_root PURPOSE ends the check unless it runs as root.
need_root() { [ "$(id -u)" -eq 0 ] || unavailable "root is required for $*"; }

# need COMMAND[:PACKAGE]… installs the Debian packages of missing commands, if it runs as root.
need() {
	local spec packages=()
	for spec; do have "${spec%:*}" || packages+=("${spec#*:}"); done
	[ ${#packages[@]} -gt 0 ] || return 0
	if [ "$(id -u)" -eq 0 ] && have apt-get; then
		echo "installing ${packages[*]}"
		{
			apt-get -qq update || true # the package lists may be recent enough
			DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=300 install --no-install-recommends "${packages[@]}"
		} >"$scratch/apt.log" 2>&1 || tail "$scratch/apt.log" >&2
	fi
	for spec; do
		have "${spec%:*}" || unavailable "${spec%:*} is missing (Debian package ${spec#*:})"
	done
}

# cached NAME KEY COMMAND… sets $cached to the cache directory for NAME and KEY. If the directory is
# not complete yet, COMMAND runs in it first.
cached() {
	cached=$cache/$1-$(git hash-object --stdin <<<"$2 $(uname -sm)" | cut -c 1-16)
	[ ! -e "$cached/complete" ] || return 0
	mkdir -p "$cache"
	(
		flock 9 # Another check may be preparing it.
		[ ! -e "$cached/complete" ] || exit 0
		echo "preparing $cached"
		rm -rf "$cached"
		mkdir "$cached"
		(cd "$cached" && "${@:3}" 9>&-) && touch "$cached/complete"
	) 9>"$cached.lock"
}

# go_install PACKAGE@VERSION installs a Go command into the current directory.
go_install() { GOBIN=$PWD go install "$1"; }

# need_conda COMMAND PACKAGE… puts COMMAND on the PATH. If it is missing, micromamba installs the
# packages from conda-forge into the cache.
need_conda() {
	have "$1" || install_conda "$@"
}

# need_conda_version COMMAND REGEXP PACKAGE… also installs them unless COMMAND --version matches.
need_conda_version() {
	[[ $("$1" --version 2>&1) =~ $2 ]] || install_conda "$1" "${@:3}"
}

install_conda() {
	have micromamba || unavailable "$1 is missing or too old, and micromamba, which installs it, is missing (conda-forge: ${*:2})"
	cached "$1" "${*:2}" micromamba create --yes --quiet --prefix ./env --override-channels --channel conda-forge "${@:2}" ||
		unavailable "micromamba could not install ${*:2}"
	PATH=$cached/env/bin:$PATH
}

# need_npm DIR sets $node_modules to the installed dependencies of DIR/package.json.
need_npm() {
	need node npm
	[ "$(node -p 'parseInt(process.versions.node)')" -ge 26 ] || unavailable "this step requires Node.js 26, found $(node --version)"
	cached "npm-${1##*/}" "$(node --version) $(cat "$1/package.json")" npm_install "$PWD/$1/package.json" ||
		unavailable "npm could not install the dependencies of $1"
	# shellcheck disable=SC2034 # used by callers
	node_modules=$cached/node_modules
}
npm_install() { cp "$1" . && timeout 600 npm install --no-package-lock --no-audit --no-fund --loglevel=error; }

# need_release COMMIT sets $release to a directory with the source (src) and binary (tapestry) of a
# released commit.
need_release() {
	git cat-file -e "$1^{commit}" 2>/dev/null || unavailable "commit $1 is not in this clone; run git fetch --unshallow"
	cached "release-$1" "$(go env GOVERSION)" build_release "$PWD" "$1" || fail "cannot build commit $1"
	# shellcheck disable=SC2034 # used by callers
	release=$cached
}
build_release() {
	mkdir src && git -C "$1" archive "$2" | tar -x -C src && go build -C src -buildvcs=false -o ../tapestry ./cmd/tapestry
}

# build_tapestry builds the working tree's command as $scratch/tapestry. The steps of one run share
# $SHARED_BIN, so that the command is linked only once.
build_tapestry() {
	go build -o "${SHARED_BIN:-$scratch}/tapestry" ./cmd/tapestry
	[ -z "${SHARED_BIN-}" ] || cp "$SHARED_BIN/tapestry" "$scratch"
}

# download_modules prepares the tests for a run without a network. Those of the docs use a workspace,
# in which the go command also reads each module whose path is a prefix of an import.
download_modules() {
	go list -deps -test ./... >/dev/null
	GOWORK=$scratch/go.work go work init "$PWD"
	GOWORK=$scratch/go.work go list -deps -test ./... >/dev/null
}

# nested_modules lists the directories of all modules but the main one.
nested_modules() { git ls-files '*/go.mod' | xargs -n 1 dirname; }

# packages_importing REGEXP PATTERN… lists the packages that import a matching path, in their code or
# tests.
packages_importing() {
	go list -f '{{.ImportPath}} {{join .Imports " "}} {{join .TestImports " "}} {{join .XTestImports " "}} ' "${@:2}" |
		awk -v imports=" ($1) " '$0 ~ imports { print $1 }'
}

# exactly TEST… prints a pattern for -run or -skip that matches these tests.
exactly() {
	local IFS='|'
	echo "^($*)\$"
}

# packages_with_bubbles PATTERN… lists the packages whose tests use synctest.
packages_with_bubbles() { packages_importing 'testing/synctest|[^ ]*/internal/test/p2ptest[^ ]*' "$@"; }

# wait_for_line FILE REGEXP waits up to a minute for a line that starts with REGEXP, and prints the
# rest of that line. On a timeout it prints the file and fails.
wait_for_line() {
	local rest
	for _ in $(seq 600); do
		rest=$(sed -n "\|^$2|{s|||p;q;}" "$1" 2>/dev/null) || true
		[ -z "$rest" ] || { echo "$rest"; return; }
		sleep 0.1
	done
	cat "$1" >&2
	echo "timed out waiting for a line in $1 that starts with: $2" >&2
	return 1
}

# start_mirror NAME [FLAG…] starts a daemon with a mirror, and waits until it has joined.
start_mirror() {
	"$scratch/tapestry" daemon --state "$scratch/$1" --listen /ip4/127.0.0.1/tcp/0 --mirror 127.0.0.1:0 --mirror-min-free 0 "${@:2}" \
		>"$scratch/$1.out" 2>"$scratch/$1.log" &
	wait_for_line "$scratch/$1.out" 'read' >/dev/null
}

# mirror_of NAME and address_of NAME print a daemon's mirror as HOST:PORT, and its libp2p address.
mirror_of() { wait_for_line "$scratch/$1.out" 'mirror  *http://'; }
address_of() { wait_for_line "$scratch/$1.out" 'address  *'; }
