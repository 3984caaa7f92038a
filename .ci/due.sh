# Records the latest pass of each step of .ci/long, and finds the steps that are due. Source this file
# after .ci/steps.sh and .ci/covers.sh.
# shellcheck shell=bash disable=SC2154 # $covered, $passes

# These variables can make a step cover less than it does by default.
narrowing=(BASELINE WORKLOADS RACE_PACKAGES RACE_TESTS WINDOWS_PACKAGES TAPESTRY)

# is_unchanged COMMIT succeeds if the working tree has been that of the commit during this run.
is_unchanged() { [ ! -s "$scratch/start" ] && [ -z "$(tree_state)" ] && [ "$1" = "$(git rev-parse HEAD)" ]; }

# locked COMMAND… keeps concurrent runs from losing each other's records.
locked() { { flock 9 && "$@"; } 9<.ci; }

# record_failure STEP COMMIT makes a step due, because a search can fail where it has passed before.
record_failure() {
	if [ -e "$passes" ] && is_unchanged "$2"; then locked sed -i "/^$1 /d" "$passes"; fi
}

# record_pass STEP COMMIT SECONDS records a step that has begun at COMMIT, unless it was shortened.
record_pass() {
	local name
	[ -n "${covered[$1]-}" ] || return 0
	if ! is_unchanged "$2"; then
		echo "the pass is not recorded, because the working tree has changes"
		return
	fi
	for name in "${narrowing[@]}"; do
		[ -n "${!name-}" ] || continue
		echo "the pass is not recorded, because $name is set"
		return
	done
	if [[ ${GOFLAGS-} =~ -(run|skip|short) ]]; then
		echo "the pass is not recorded, because GOFLAGS selects tests"
		return
	fi
	if [ "$search_seconds" -lt "$default_search_seconds" ]; then
		echo "the pass is not recorded, because SEARCH_SECONDS is below $default_search_seconds"
		return
	fi
	locked write_pass "$@"
}

write_pass() {
	{
		echo '# The latest pass of each step of .ci/long: its commit and seconds. Only .ci/long writes this file.'
		{
			[ ! -e "$passes" ] || awk -v step="$1" -v known=" ${!covered[*]} " '$1 != step && index(known, " " $1 " ")' "$passes"
			echo "$1 ${2:0:12} $3"
		} | LC_ALL=C sort
	} >"$scratch/passes"
	cp "$scratch/passes" "$passes"
}

# changed_since COMMIT lists the files that differ from a commit. It fails if the clone lacks that.
changed_since() {
	git -c core.quotePath=false diff --name-only --no-renames "$1" -- 2>/dev/null &&
		git -c core.quotePath=false ls-files --others --exclude-standard
}

# is_covered STEP FILES succeeds if one of the lines of FILES is in a path that the step covers.
is_covered() {
	local paths=${covered[$1]} newline=$'\n'
	paths=${paths//./\\.}
	paths=${paths//\*/[^/$newline]*}
	local pattern="$newline(${paths// /|})[/$newline]"
	[[ $newline$2$newline =~ $pattern ]]
}

# due_steps lists the steps that have never passed, or whose paths have changed since.
due_steps() {
	local step commit
	local -A passed_at changes
	[ ! -e "$passes" ] || while read -r step commit _; do passed_at[$step]=$commit; done <"$passes"
	for step in "${steps[@]}"; do
		[ -n "${covered[$step]-}" ] || continue
		commit=${passed_at[$step]-}
		if [ -n "$commit" ] && [ ! -v "changes[$commit]" ]; then
			changes[$commit]=$(changed_since "$commit") || changes[$commit]=unknown
		fi
		if [ -z "$commit" ] || [ "${changes[$commit]}" = unknown ] || is_covered "$step" "${changes[$commit]}"; then
			echo "$step"
		fi
	done
}
