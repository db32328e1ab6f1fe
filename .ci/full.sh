# Sourced by .ci/run for `full`. Runs the stages of .ci/full-stages and records their results, so that a run can be finished in parts.

all=()
declare -A commands
while read -r name command; do
  [[ -n $name && $name != '#'* ]] || continue
  all+=("$name")
  commands[$name]=$command
done <.ci/full-stages

# Prints a hash of the committed files other than docs, or nothing if the tree is dirty or not a clone.
code_hash() {
  local changes
  changes=$(git status --porcelain) && [[ -z $changes ]] || return 0
  git ls-tree -r HEAD | grep -Ev $'\t(docs/.*|.*\\.md)$' | git hash-object --stdin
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

hash=$(code_hash)
if [[ -n $hash ]]; then
  commit=$(git rev-parse --short=8 HEAD) records=build/ci/$hash
else
  echo 'ci: this is not a clean checkout, so no record is read or kept' >&2
  commit='dirty tree' records=$(mktemp -d)
  trap 'stop_stages; rm -r "$records"' EXIT
fi

if [[ $* == --list ]]; then report "${all[@]}"; fi
for name; do
  if [[ -z $name || -z ${commands[$name]:-} ]]; then
    echo "ci: there is no stage \"$name\". The stages are: ${all[*]}" >&2
    exit 2
  fi
done
if (($# > 0)); then
  for name; do run_stage "$name"; done
  report "$@"
fi
for name in "${all[@]}"; do [[ -e $records/$name ]] || run_stage "$name"; done
report "${all[@]}"
