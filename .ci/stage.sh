# Sourced by .ci/run. Every stage runs, once, whatever became of the earlier ones.

# Only ends a stage that hangs, which is a failure like any other.
stage_limit_seconds=${stage_limit_seconds:-3600}
stage_results=()
stage_failures=0
background_name_by_pid=()

# `timeout` puts each stage in its own process group, which neither Ctrl-C nor a signal to this script reaches.
stop_stages() {
  local pid
  for pid in $(jobs -p); do kill "$pid" 2>/dev/null || true; done
  wait
}
trap stop_stages EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

# stage NAME COMMAND...
stage() {
  local began=$SECONDS status=0
  echo "ci: $1: ${*:2}"
  timeout --kill-after=10 "$stage_limit_seconds" "${@:2}" &
  wait $! || status=$? # A signal interrupts `wait`, but not a command in the foreground.
  record "$1" $status $((SECONDS - began))
}

# background_stage NAME COMMAND...: runs beside the later stages, until await_background.
background_stage() {
  echo "ci: $1, in the background: ${*:2}"
  timeout --kill-after=10 "$stage_limit_seconds" "${@:2}" &
  background_name_by_pid[$!]=$1
}

# The times that it reports are only these waits.
await_background() {
  local pid began status
  for pid in "${!background_name_by_pid[@]}"; do
    began=$SECONDS status=0
    wait "$pid" || status=$?
    record "${background_name_by_pid[pid]}" $status $((SECONDS - began))
  done
}

# record NAME STATUS SECONDS
record() {
  local name=$1 status=$2 seconds=$3 verdict=passed
  if ((status != 0)); then
    stage_failures=$((stage_failures + 1))
    case $status in
      124) verdict="FAILED, still running at a time limit" ;; # The stage's, or that of a lab in it.
      126 | 127) verdict="FAILED, could not be run" ;;
      *) verdict="FAILED with status $status" ;;
    esac
  fi
  stage_results+=("$(printf '%5d s  %s: %s' "$seconds" "$name" "$verdict")")
}

# Reports every stage, and exits with 1 unless there were stages and all passed.
finish() {
  printf 'ci: %s\n' "${stage_results[@]}"
  echo "ci: $stage_failures of ${#stage_results[@]} stages failed, in $(((SECONDS + 30) / 60)) minutes"
  exit $((stage_failures > 0 || ${#stage_results[@]} == 0))
}
