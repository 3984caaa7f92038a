# The step runner of .ci/run and .ci/long. They define a function step_NAME for each step, list the
# default steps in $steps, and call run_steps.
# shellcheck shell=bash
. .ci/lib.sh

steps=()
keep_going=false # whether the remaining steps run after one has failed
passes=.ci/passed # see .ci/due.sh
export SHARED_BIN=$scratch/bin NOT_RUN_FILE=$scratch/not-run
: >"$scratch/results"

# go_test ARG… runs go test, and records its output for the summary.
go_test() { run go test "$@" 2>&1 | tee -a "$scratch/results"; }

# tree_state prints the state of the working tree. Comparing it before and after a step detects
# changes even if the tree was not clean.
tree_state() { git status --porcelain -- . ":^$passes"; git diff -- . ":^$passes"; }

step_clean() { tree_state | diff "$scratch/start" - || fail 'the checks modified the working tree'; }

# run_steps [STEP…] runs the given steps, or the default ones, and prints a summary.
# run_steps --list prints the default steps.
run_steps() {
	local step commit status began seconds outcome reason summary=() passed=0 failed=0 not_run=0
	if [ "$*" = --list ]; then
		printf '%s\n' "${steps[@]}"
		return
	fi
	tree_state >"$scratch/start"
	[ $# -eq 0 ] || steps=("$@")
	for step in "${steps[@]}"; do
		declare -F "step_$step" >/dev/null && continue
		echo "unknown step $step; the steps are: $(declare -F | sed -n 's/^declare -f step_//p' | xargs)" >&2
		[ "${0##*/}" != run ] || ! .ci/long --list | grep -xF -- "$step" >/dev/null || echo "$step is a step of .ci/long" >&2
		exit 2
	done
	for step in "${steps[@]}"; do
		printf '\n== %s\n' "$step"
		began=$SECONDS commit=$(git rev-parse HEAD) reason=
		rm -f "$NOT_RUN_FILE"
		set +e # a subshell in a condition would ignore errexit
		(set -e; "step_$step")
		status=$?
		set -e
		seconds=$((SECONDS - began))
		if [ -e "$NOT_RUN_FILE" ] && [[ $status = 0 || $status = "$skipped" ]]; then # or a part of it
			outcome='NOT RUN' reason=": $(<"$NOT_RUN_FILE")" not_run=$((not_run + 1))
		elif [ $status -eq 0 ]; then
			outcome=ok passed=$((passed + 1))
			! declare -F record_pass >/dev/null || record_pass "$step" "$commit" $seconds
		else
			outcome=FAILED failed=$((failed + 1))
			! declare -F record_failure >/dev/null || record_failure "$step" "$commit"
		fi
		summary+=("$(printf '%-20s %-8s %5d s%s' "$step" "$outcome" $seconds "$reason")")
		echo "== $step $outcome, $seconds s"
		[ $failed -eq 0 ] || $keep_going || break
	done
	printf '\n== summary\n'
	grep -E '^(\$ .*go test|ok|FAIL|--- FAIL|panic:|covered )' "$scratch/results" || true
	printf '%s\n' "${summary[@]}"
	echo "== $passed of ${#steps[@]} steps passed, $failed failed, $not_run not run, in $SECONDS s"
	[ $failed -eq 0 ] && [[ $not_run = 0 || ${CI-} != true ]]
}
