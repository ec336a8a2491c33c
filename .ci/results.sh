# Runs one step, records its result, and prints the recorded results.

# The name of what is checked out. Uncommitted changes get a name of their own, so they never count for their commit.
checked_out() {
    local commit changes
    if ! commit=$(git --git-dir=.git rev-parse --short=12 HEAD 2>/dev/null); then
        changes=$(find Cargo.* README.md .ci .cargo chaos cluster deploy src tests -type f ! -name '*.pyc' -print0 |
            sort -z | xargs -0 sha256sum)
        echo "without-git-$(sha256sum <<<"$changes" | cut -c 1-8)"
        return
    fi
    changes=$(git diff --binary HEAD && git ls-files -z --others --exclude-standard | xargs -0r sha256sum)
    if [ -z "$changes" ]; then echo "$commit"; else echo "$commit-changed-$(sha256sum <<<"$changes" | cut -c 1-8)"; fi
}

# A hash of the commit and of the changes to its files. New files do not count, because a running step may create some.
edits() { (git --git-dir=.git rev-parse HEAD && git --no-optional-locks diff-index --binary HEAD || true) 2>/dev/null | sha256sum; }

revision=$(checked_out)
edits_at_start=$(edits)
# The file STEP has a step's result, its seconds and its CPU seconds. STEP.log has its output.
results=$target/ci-logs/$revision
mkdir -p "$results"

# An earlier run may have been allowed to skip checks that this one must not.
has_passed() { grep -qs '^passed ' "$results/$1" && [ -z "$(forbidden_skips "$1")" ]; }

# Prints each distinct line of a step's log that reports a skipped check. The test harness may have begun the line.
skips() { grep -sao 'SKIPPED[ :].*' "$results/$1.log" | sort -u || true; }

# Prints those of a step's skipped checks that this machine must run.
forbidden_skips() {
    if [ -d ../shared ]; then
        skips "$1"
    elif [ -n "${ANDANTE_STRICT:-}" ]; then
        skips "$1" | grep -vF ../shared || true
    fi
}

# Runs a step and records its result. Never call this in a condition, because Bash would then ignore the failures of
# commands inside the step.
record() {
    local name=$1 result=passed code wall user system TIMEFORMAT='%0R %0U %0S'
    printf '\n== %s\n' "$name"
    rm -f "$results/$name"
    set +e
    # The outer subshell keeps the CPU time of other steps out.
    (time (set -e; "step_${name//-/_}") 2>&1 </dev/null | tee "$results/$name.log") 2>"$results/$name.time"
    code=$?
    set -e
    [ "$code" = 0 ] || result=FAILED
    if [ -n "$(forbidden_skips "$name")" ]; then
        printf 'This machine must not skip these checks:\n%s\n' "$(forbidden_skips "$name")" | tee -a "$results/$name.log"
        result=FAILED
    fi
    if [ "$(edits)" != "$edits_at_start" ]; then
        echo "The sources have changed during the run, so this result does not count." | tee -a "$results/$name.log"
        result=FAILED
    fi
    read -r wall user system < <(tail -1 "$results/$name.time")
    echo "$result $wall $((user + system))" >"$results/$name"
    echo "== $name $result after $wall s"
}

# Prints the results of these steps, and fails unless all of them have passed.
report() {
    local name result wall cpu total=0 chaos=0 open=() row='%-17s %-8s %8s %12s %7s\n'
    for name in "$@"; do
        if grep -qs '^FAILED ' "$results/$name"; then
            printf '\nThe end of %s:\n' "$results/$name.log"
            tail -40 "$results/$name.log"
        fi
    done
    printf "\nResults for %s\n$row" "$revision" step result seconds "CPU seconds" budget
    for name in "$@"; do
        result="not run" wall=0 cpu=0
        [ ! -f "$results/$name" ] || read -r result wall cpu <"$results/$name"
        printf "$row" "$name" "$result" "$wall" "$cpu" "${budget[$name]}"
        total=$((total + cpu))
        case $name in simulation | mutants | *-seeds | *real-faults) chaos=$((chaos + cpu)) ;; esac
        has_passed "$name" || open+=("$name")
    done
    [ "$chaos" = 0 ] || echo "The runs of chaos tests took $((100 * chaos / total)) % of $total CPU seconds."
    for name in "$@"; do skips "$name"; done
    [ ${#open[@]} = 0 ] || { printf '\nThese steps have NOT PASSED: %s\n' "${open[*]}" && return 1; }
}
