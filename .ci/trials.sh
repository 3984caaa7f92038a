# The targets and trials of the searches in .ci/long (see .ci/search.sh). A trial's output is in $log.
# shellcheck shell=bash disable=SC2154 # variables of search

# enter_package DIR FLAG… changes to a package's directory, and sets $binary to its tests, which are
# built once per search.
enter_package() {
	binary=$results/${1//[.\/]/_}.test
	run cd "$1" || exit
	{
		flock 4
		[ -e "$binary" ] || go test -c -o "$binary" "${@:2}"
	} 4>"$binary.lock"
	build_flags=("${@:2}")
}

# run_tests -FLAG[=VALUE]… runs those tests, and prints a command that does the same. With the default
# budget, the timeout keeps a step within 20 minutes.
run_tests() {
	echo "\$ go test ${build_flags[*]} ${*@Q}"
	"$binary" -test.v -test.paniconexit0 -test.timeout=9m "${@/#-/-test.}"
}

count_passed_tests() { awk '/^--- PASS/ { n++ } END { print n }' "$log" >&3; }

# histories PATHSPEC… lists the tests that take their seeds from sizetest.Search, as DIR TEST.
histories() {
	git grep --show-function -F 'sizetest.Search(' -- "$@" | sed -nE 's|^(.*/)?[^/]*_test\.go=func (Test[A-Za-z0-9_]*)\(.*|./\1 \2|p'
}

history_trial() { # SEED DIR TEST
	enter_package "$2" -tags invariants
	run export TAPESTRY_FIRST_SEED="$1"
	run_tests -run="^$3\$"
	grep -q "^--- PASS: $3 " "$log" || fail "$3 has not run"
	awk '/: searching [0-9]+ seeds from / { n += $3 } END { print n }' "$log" >&3
}

# fuzz_targets lists DIR TARGET.
fuzz_targets() { git grep -o '^func Fuzz[A-Za-z0-9_]*' -- '*_test.go' | sed -E 's|^(.*/)?[^/]*:func |./\1 |'; }

# The fuzzer takes no seed, but saves a failing input in testdata, and its corpus in the build cache.
# A target's time starts after it has replayed that corpus. An interrupt ends it, because -fuzztime
# sometimes reports its own deadline as a failure. By default, minimizing one input may take a minute.
fuzz_trial() { # SEED DIR TARGET
	local fuzzer
	enter_package "$2" -fuzz .
	timeout --foreground $((fuzz_seconds + 480)) "$binary" -test.run '^$' -test.fuzz "^$3\$" -test.parallel 1 \
		-test.fuzzminimizetime 20x -test.fuzzcachedir "$(go env GOCACHE)/fuzz/$(go list)" &
	fuzzer=$!
	await_progress
	sleep "$fuzz_seconds"
	await_progress # An interrupt would hide an input that hangs, which the fuzzer reports after 10 s.
	kill -INT $fuzzer || true
	wait $fuzzer
	fuzzed_inputs >&3
}

fuzzed_inputs() { sed -nE 's/.* execs: ([0-9]+) .*/\1/p' "$log" | tail -n 1; }

await_progress() {
	local before
	before=$(fuzzed_inputs)
	while kill -0 "$fuzzer" 2>/dev/null && [ "$(fuzzed_inputs)" = "$before" ]; do sleep 0.5; done
}

# concurrent_dirs lists the packages whose tests are worth repeating. It omits the simulator, which is
# slow and almost entirely sequential. $sequential_tests matches the command's tests of it.
concurrent_dirs() {
	packages_importing 'context|sync[^ ]*|net/http|testing/synctest|github.com/libp2p/go-libp2p' ./... | grep -vE '/internal/sim(/|$)' |
		xargs go list -f '{{if or .TestGoFiles .XTestGoFiles}}.{{slice .ImportPath (len .Module.Path)}}{{end}}'
}
sequential_tests='^TestScripts$/^sim'

# race_targets lists DIR TEST…, in random groups, because a whole package can exceed the timeout.
race_targets() {
	local dir
	concurrent_dirs | while read -r dir; do
		sed -nE 's/^func ((Test|Example|Fuzz)[A-Za-z0-9_]*)\(.*/\1/p' "$dir"/*_test.go | shuffle | xargs -r -n 10 echo "$dir"
	done
}

race_trial() { # SEED DIR TEST…
	local threads
	threads=$(nproc)
	[ -z "$(packages_with_bubbles "$2")" ] || threads=1 # see race in .ci/long
	enter_package "$2" -race -tags invariants
	run_tests -shuffle="$1" -cpu="$threads" -run="$(exactly "${@:3}")" -skip="$sequential_tests"
	count_passed_tests
}

# stress_targets lists DIR THREADS, and DIR THREADS busy for a run beside one busy loop per CPU.
stress_targets() { concurrent_dirs | awk '{ print $1, 2; print $1, 4; print $1, 16; print $1, 2, "busy" }'; }

stress_trial() { # SEED DIR THREADS [busy]
	enter_package "$2"
	if [ "${4-}" = busy ]; then
		trap 'jobs -p | xargs -r kill' EXIT
		for _ in $(seq "$(nproc)"); do timeout --foreground 9m sh -c 'while :; do :; done' & done
	fi
	run export GOMAXPROCS="$3"
	run_tests -short -shuffle="$1" -skip="$sequential_tests"
	count_passed_tests
}

chaos_trial() { # SEED MINUTES
	run go run ./internal/test/chaos -seed "$1" -duration "$2m"
	echo "$2" >&3
}

# build_for_release COMMIT DIR BINARY builds the working tree's tests in DIR with the code of a commit.
build_for_release() {
	need_release "$1"
	rm -rf "${release:?}/src/$2"
	cp -r "$2" "$release/src/$2"
	run go test -C "$release/src" -c -vet=off -tags long -o "$3" "./$2"
}

transparency_trial() { # SEED BINARIES
	enter_package internal/test/transparency -tags long
	run export TAPESTRY_FIRST_SEED="$1"
	echo "\$ go test -tags long -seeds 5 -releases $2"
	"$binary" -test.v -test.timeout=9m -test.parallel 1 -seeds 5 -releases "$2"
	grep -c '^    --- PASS' "$log" >&3
}

# build_workloads COMMIT builds the workloads with the working tree and with a commit, whose hash it
# stores in $baseline.
build_workloads() {
	local dir=internal/test/regressions
	baseline=$(git rev-parse --verify --quiet --short=8 "$1^{commit}") || unavailable "commit $1 is not in this clone"
	build_for_release "$baseline" $dir "$scratch/baseline.test"
	run go test -c -vet=off -tags long -o "$scratch/current.test" ./$dir
}

# compare_workloads FIRST_SEED SEEDS [FLAG…] compares those that match $WORKLOADS.
compare_workloads() {
	"$scratch/current.test" -test.run '^TestCompare$' -baseline "$scratch/baseline.test" -first "$1" -seeds "$2" \
		-match "${WORKLOADS-}" -repeat ".ci/checks/regressions $baseline" "${@:3}"
}

# compared_workloads FILE prints how many workloads the output in FILE has covered.
compared_workloads() { sed -nE 's/^compared ([0-9]+) workloads.*/\1/p' "$1"; }

regression_trial() { # SEED COMMIT
	compare_workloads "$1" "$seeds_per_trial" -max 5 -test.parallel 1
	compared_workloads "$log" >&3
}
