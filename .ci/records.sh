# Sourced by .ci/run for `changed` and `full`. Runs the stages of .ci/stages and records their results, so that a run can be
# finished in parts.

all=()
declare -A commands covered
while read -r name rest; do
  case $name in
    '' | '#'*) ;;
    covers) covered[${all[-1]}]+=" $rest" ;;
    *)
      all+=("$name")
      commands[$name]=$rest
      if [[ $rest == '.ci/long '* ]]; then covered[$name]=$(sed 's/^[^ ]* //; s/ --.*//' <<<"$rest"); fi
      ;;
  esac
done <.ci/stages

# Prints nothing if the tree is dirty or not a clone.
code_hash() {
  local changes
  changes=$(git status --porcelain) && [[ -z $changes ]] || return 0
  .ci/code-hash
}

# run_stage NAME: runs the stage, and appends the result to its record.
run_stage() {
  stage "$1" bash -c "node scripts/setup.mjs --tests && { ${commands[$1]}; }"
  echo "ci: ${stage_results[-1]}"
  if [[ -n $hash && $(code_hash) != "$hash" ]]; then
    echo "ci: the tree changed while $1 ran, so its result is not recorded" >&2
    exit 1
  fi
  mkdir -p "$records"
  echo "${stage_results[-1]} ($commit, $(date -u +%FT%RZ))" >>"$records/$1"
}

# report NAME...: prints every recorded run, and exits with 1 unless each stage has run and never failed.
report() {
  local name passed=0 failed=0
  for name; do
    if [[ ! -e $records/$name ]]; then
      printf 'ci: %7s  %s: not run\n' '' "$name"
      continue
    fi
    sed 's/^/ci: /' "$records/$name"
    if grep -q FAILED "$records/$name"; then failed=$((failed + 1)); else passed=$((passed + 1)); fi
  done
  echo "ci: $commit: $passed of $# stages passed, $failed failed, $(($# - passed - failed)) not run"
  exit $((passed < $# || $# == 0))
}

# run_pending NAME...: runs those that have no record yet, and reports all.
run_pending() {
  local name
  for name; do [[ -e $records/$name ]] || run_stage "$name"; done
  report "$@"
}

# full [--list | STAGE...]
full() {
  local name
  if [[ $* == --list ]]; then report "${all[@]}"; fi
  if (($# == 0)); then run_pending "${all[@]}"; fi
  for name; do
    if [[ -z $name || -z ${commands[$name]:-} ]]; then
      echo "ci: there is no stage \"$name\". The stages are: ${all[*]}" >&2
      exit 2
    fi
  done
  for name; do run_stage "$name"; done
  report "$@"
}

# changed BASE [--list]
changed() {
  local base files name path bug wanted=()
  if ! base=$(git merge-base "$1" HEAD) || [[ ${2:---list} != --list ]]; then
    echo "ci: give a commit of this clone to compare with, and at most --list: .ci/run changed origin/main" >&2
    exit 2
  fi
  files=$(git diff --name-only --no-renames "$base" && git ls-files --others --exclude-standard)
  for name in "${all[@]}"; do
    for path in ${covered[$name]:-}; do
      if [[ $'\n'$files$'\n' == *$'\n'"${path%/}"[/$'\n']* ]]; then wanted+=("$name") && break; fi
    done
  done
  for bug in $(bugs_that_name "$files"); do
    wanted+=("bug-$bug")
    commands[bug-$bug]=".ci/museum --only $bug"
  done
  if ((${#wanted[@]} == 0)); then
    echo "ci: the gate covers all that has changed since $1"
    exit 0
  fi
  if (($# == 2)); then report "${wanted[@]}"; fi
  run_pending "${wanted[@]}"
}

# bugs_that_name FILES: the museum's bugs whose patch, patched file or test is one of these lines.
bugs_that_name() {
  local patch
  for patch in sim/museum/bugs/*.patch; do
    if grep -qxFf <(echo "$patch" && sed -n 's/^+++ b\///p; s/^test: //p' "$patch") <<<"$1"; then basename "$patch" .patch; fi
  done
}

hash=$(code_hash)
if [[ -n $hash ]]; then
  commit=$(git rev-parse --short=8 HEAD) records=build/ci/$hash
else
  echo 'ci: this is not a clean checkout, so no record is read or kept' >&2
  commit='dirty tree' records=$(mktemp -d)
  trap 'stop_stages; rm -r "$records"' EXIT
fi
