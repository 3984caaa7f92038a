# Functions shared by the benchmarks of this directory. Their first argument is the tapestry command.
# shellcheck shell=bash

tapestry=$(realpath "${1:?usage: $0 TAPESTRY}")
work=$(mktemp -d) pids=()
finish() {
	kill "${pids[@]}" 2>/dev/null || true
	wait
	cd /
	! mountpoint -q "$work/ram" || umount "$work/ram"
	rm -rf "$work"
}
trap finish EXIT
cd "$work" || exit

# start COMMAND… runs a command in the background, and sets $pid.
start() {
	"$@" >>log 2>&1 &
	pid=$!
	pids+=("$pid")
}

# retry COMMAND… repeats a command until it succeeds, for at least 20 s.
retry() {
	for _ in {1..100}; do
		"$@" >/dev/null 2>&1 && return
		sleep 0.2
	done
	"$@"
}

# start_daemons starts the daemons a and b with default settings, and sets $sender and $receiver.
# shellcheck disable=SC2034 # used by callers
start_daemons() {
	start "$tapestry" daemon --private=false --state a --listen 127.0.0.1:24160
	sender=$pid
	retry "$tapestry" status --state a --wait
	start "$tapestry" daemon --private=false --state b --listen 127.0.0.1:24161 --seed 127.0.0.1:24160
	receiver=$pid
	retry "$tapestry" status --state b --wait
}

# publish FILE publishes a file at a, and prints its GUID.
publish() { "$tapestry" publish --state a --json "$1" | grep -Eom1 '[0-9a-f]{40}' | sed -n 1p; }

# small_files DIR COUNT SIZE creates random files, 200 to a directory.
small_files() {
	local i
	for ((i = 0; i < $2 / 200; i++)); do
		mkdir -p "$1/$i"
		head -c $((200 * $3)) /dev/urandom | split -b "$3" - "$1/$i/"
	done
}

# mount_ram mounts a tmpfs of 1 TiB at ram. It needs a mount namespace of its own.
mount_ram() { mkdir ram && mount -t tmpfs -o size=1t tmpfs ram; }

# get_and_discard GUID SIZE [WRAPPER…] downloads a file into ram, and frees its blocks as they are
# written.
get_and_discard() {
	"${@:3}" "$tapestry" get --state b "$1" -o ram/out >/dev/null &
	while kill -0 $! 2>/dev/null; do
		fallocate --punch-hole --length "$2" "ram/.tapestry-get-$1" 2>/dev/null || true
		sleep 0.5
	done
	wait $!
	rm ram/out
}
