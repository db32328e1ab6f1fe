# Sourced by .ci/run. Every stage runs, once, whatever became of the earlier ones.

# Only ends a stage that hangs, which is a failure like any other.
stage_limit_seconds=${stage_limit_seconds:-3600}
stage_results=()
stage_failures=0

# stage NAME COMMAND...
stage() {
  local name=$1 began=$SECONDS status=0 verdict=passed
  shift
  echo "ci: $name: $*"
  timeout --kill-after=10 "$stage_limit_seconds" "$@" || status=$?
  if ((status != 0)); then
    stage_failures=$((stage_failures + 1))
    case $status in
      124) verdict="FAILED, still running after $stage_limit_seconds s" ;;
      126 | 127) verdict="FAILED, could not be run" ;;
      *) verdict="FAILED with status $status" ;;
    esac
  fi
  stage_results+=("$(printf '%5d s  %s: %s' $((SECONDS - began)) "$name" "$verdict")")
}

# Reports every stage, and exits with 1 unless there were stages and all passed.
finish() {
  printf 'ci: %s\n' "${stage_results[@]}"
  echo "ci: $stage_failures of ${#stage_results[@]} stages failed, in $(((SECONDS + 30) / 60)) minutes"
  exit $((stage_failures > 0 || ${#stage_results[@]} == 0))
}
