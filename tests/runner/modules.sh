# Sourced by tests/run: runs the tests that `cargo test` ignores, selected by their modules.
# shellcheck shell=bash

# Each WORD is one of:
#   bgp::bfd   the tests in this module and its submodules, or the test with this full name. Without such a word, all are selected
#   ::slow     the tests in each module of this name, at any depth
#   -WORD      not these
#   --OPTION   an option of the test program
# RUNNER is a command that runs the test program, and TEST_PROFILE is Cargo's profile.
test_modules() { # NAME TARGET WORD...
  step "$1" run_ignored "${@:2}"
}

run_ignored() { # TARGET WORD...
  local cargo=(cargo test --workspace --locked --profile "${TEST_PROFILE:-test}" --test "$1") selected word arguments
  # The tests in tests/cluster run the binary of another package, which cargo does not build for them.
  [[ ! -d tests/cluster/$1 ]] || cargo build --locked --quiet || return
  selected=$("${cargo[@]}" --quiet -- --ignored --list | sed -n 's/: test$//p' | select_tests "${@:2}") || return
  mapfile -t arguments <<<"$selected"
  printf '%s\n' "${arguments[@]/#/$1 }" >>"$LOG/selected"
  for word; do
    [[ $word != --* ]] || arguments+=("$word")
  done
  [[ ! ${RUNNER:-} ]] || cargo+=(--config "target.'cfg(unix)'.runner='$RUNNER'")
  "${cargo[@]}" -- --ignored --exact "${arguments[@]}"
}

# Records the ignored tests that this run has not selected, whatever the reason. Some entries of manual-tests are tools, not tests.
find_left_out() {
  sed -n 's/  a tool .*//p' tests/lint/manual-tests >>"$LOG/selected"
  tests/runner/ignored_tests.py | LC_ALL=C sort | LC_ALL=C comm -23 - <(LC_ALL=C sort -u "$LOG/selected") >"$LOG/left-out"
}

# Filters the names on standard input. Fails if a word matches no test: after a module was renamed, the others would pass without it.
select_tests() { # WORD...
  local names word pattern wanted="" unwanted='^$'
  names=$(cat)
  for word; do
    [[ $word != --* ]] || continue
    pattern=${word#-}
    if [[ $pattern == ::* ]]; then pattern="(^|::)${pattern#::}::"; else pattern="^$pattern(::|$)"; fi
    grep -qE "$pattern" <<<"$names" || { echo "no test is in the module ${word#-}" >&2 && return 1; }
    if [[ $word == -* ]]; then unwanted+="|$pattern"; else wanted+="${wanted:+|}$pattern"; fi
  done
  grep -E "$wanted" <<<"$names" | grep -vE "$unwanted" || { echo "no test is left by: $*" >&2 && return 1; }
}
