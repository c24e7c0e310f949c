# shellcheck shell=bash
# The compiler, and the build that all tools share. Source it after say.sh, in the top folder.

readonly oldest_swift=6.3
# shellcheck disable=SC2034 # used by the scripts that source this file
program=.build/release/roost
build_log=.build/roost-build.log
build_niceness=0
# Line tables are enough for backtraces and profiles, and compile much faster than full debug information.
readonly build_flags=(-c release -debug-info-format none -Xswiftc -gline-tables-only)
# The additional flags of a quick build, which does not optimize. The last one avoids a compiler bug: see
# safeReadAccessors in Package.swift.
readonly quick_flags=(-Xswiftc -Onone -Xcc -O0 -Xswiftc -gnone -Xswiftc -no-emit-module-separately-wmo
  -Xswiftc -assert-config -Xswiftc Release -Xswiftc -DUNOPTIMIZED
  -Xswiftc -Xfrontend -Xswiftc -disable-large-loadable-types-reg2mem)
# This file exists from the start of a quick build until an optimized build has replaced the program. It is empty
# until that optimized build begins.
readonly quick_mark=.build/unoptimized

# Exits with an error unless there is a Swift compiler that is new enough.
need_compiler() {
  local ways=("Get one from https://www.swift.org/install/linux/ (for example with swiftly: swiftly install $oldest_swift)."
    "If it is installed already, put its usr/bin first in PATH.")
  command -v swift >/dev/null || fail "There is no Swift compiler here; Roost needs $oldest_swift or later." "${ways[@]}"
  local version
  version=$(swift --version 2>/dev/null | sed -n 's/.*Swift version \([0-9][0-9.]*\).*/\1/p' | head -n 1)
  [ -n "$version" ] || fail "'swift --version' does not print a version." "${ways[@]}"
  if [ "$(printf '%s\n%s\n' "$oldest_swift" "$version" | sort -V | head -n 1)" != "$oldest_swift" ]; then
    fail "This Swift compiler is $version; Roost needs $oldest_swift or later." "${ways[@]}"
  fi
}

# The measured CPU time, in seconds, of the largest modules in a build from scratch. Every other module needs about 6
# seconds, and a C file half a second.
readonly module_costs="Runtime 274 Broker 170 BrokerTests 129 RuntimeTests 114 JournalTests 99 Journal 81 roost 73
  Dialects 71 DialectsTests 68 NIOCore 63 NIOPosix 59 ArgumentParser 57 Model 56 Hummingbird 56 ClusteringTests 52
  Clustering 50 Simulator 46 AsyncAlgorithms 44 _NIOFileSystem 39 Yams 37 HummingbirdCore 31 NIOHTTP1 30 ModelTests 30
  SimulationTests 27 WebSocket 26 NIOSSL 26 WebSocketTests 23"
# The CPU time of all other modules together.
readonly small_costs=500
# The share of its time that a Swift module needs in a quick build. C files need almost as long as in an optimized one.
readonly quick_share=0.25

# Waits until no other tool builds in this folder, and keeps the others out until unlock_build. The lock is the file
# descriptor 9, which long-running children must close. Does nothing if this tool has the lock already.
lock_build() {
  [ "$has_build_lock" = no ] || return 0
  mkdir -p .build
  exec 9>.build/roost-build.lock
  flock -n 9 || { say "Waiting for another build in this folder, such as the background build of Tools/up"; flock 9; }
  has_build_lock=yes
}
has_build_lock=no

unlock_build() {
  exec 9>&-
  has_build_lock=no
}

# Whether a program was built without optimization. Only such a program contains this warning. Argument: its file.
is_unoptimized() { grep -qF 'this program was built without optimization' "$1" 2>/dev/null; }

# Builds the program and the tests.
build_release() { build --build-tests; }

# Builds only the program.
build_program() { build --product roost; }

# Builds only the program, without optimization. This takes about half as long. Call lock_build first.
build_quickly() {
  : >"$quick_mark"
  build --product roost "${quick_flags[@]}"
}

# Whether these arguments of `swift build` ask for a quick build.
is_quick() { [[ " $* " == *" -Onone "* ]]; }

# Prints the progress of a build from scratch in thousandths. Reads the build log from standard input; the arguments are
# those of `swift build`. It uses the cost of each module, because the steps have very different durations.
share_done() {
  awk -v costs="$module_costs" -v total="$small_costs" \
    -v tests="$([[ " $* " == *" --build-tests "* ]] && echo 1 || echo 0)" \
    -v scale="$(is_quick "$@" && echo "$quick_share" || echo 1)" '
    BEGIN {
      # The two figures for a quick build are fitted to the log of one such build.
      c_file = scale == 1 ? 0.45 : 0.7
      if (scale != 1) total *= 0.78
      count = split(costs, words, /[ \n]+/)
      for (i = 1; i < count; i += 2) {
        cost[words[i]] = scale * words[i + 1]
        if (tests || words[i] !~ /Tests$|^Simulator$/) total += cost[words[i]]
      }
    }
    $1 ~ /^\[/ && $2 == "Compiling" {
      if (NF == 3) { done += c_file; next }
      if (!seen[$3]++) done += $3 in cost ? cost[$3] : scale * 6
    }
    END { printf "%d\n", done < total ? 1000 * done / total : 999 }'
}

# Prints the progress of a build and the remaining time. Arguments: the elapsed seconds, and the expected total, or 0 if
# unknown.
progress() {
  [ "$2" -gt 0 ] || return 0
  local percent=$(($1 * 100 / $2)) left=$((($2 - $1 + 59) / 60))
  [ "$percent" -le 99 ] || percent=99
  if [ "$left" -gt 1 ]; then printf '%d %%, about %d min left  ' "$percent" "$left"; else printf '%d %%, nearly done  ' "$percent"; fi
}

# Builds, and shows the elapsed time, the remaining time and the current step. Arguments: those of `swift build`.
build() {
  # The remaining time is estimated only for a build from scratch, because the log does not show what an earlier build
  # has already done.
  local is_first=no had_lock=$has_build_lock
  lock_build
  [ -e .build/release ] || is_first=yes
  if is_quick "$@"; then
    say "Building without optimization, to start sooner. This takes about 9 minutes on 2 cores."
  elif [ -e "$quick_mark" ]; then
    [ -s "$quick_mark" ] || is_first=yes
    echo optimizing >"$quick_mark"
    say "Building with optimization. This takes 15 to 25 minutes on 2 cores (2 to 5 on a larger machine)."
  elif [ -x "$program" ]; then
    say "Building what has changed"
  else
    say "Building. A first build takes 15 to 25 minutes on 2 cores (2 to 5 on a larger machine)."
  fi
  local began=$SECONDS builder last='' step shown=0 code=0 share=0 before=0 expected=0
  nice -n "$build_niceness" swift build "${build_flags[@]}" "$@" >"$build_log" 2>&1 9>&- &
  builder=$!
  # Background processes of a script ignore Ctrl-C, so the build must be stopped explicitly.
  trap 'kill -TERM "$builder" 2>/dev/null; wait "$builder"; printf "\n"; exit 130' INT TERM
  while kill -0 "$builder" 2>/dev/null; do
    step=$(tail -n 3 "$build_log" 2>/dev/null | tr '\r' '\n' | grep -v '^ *$' | tail -n 1 | cut -c 1-90) || true
    [ "$is_first" = no ] || share=$(share_done "$@" <"$build_log")
    # The estimate changes only when a module is finished. It is not reliable until 10% of the build is done.
    if [ "$share" -ge 100 ] && [ "$share" -gt "$before" ]; then
      expected=$(((SECONDS - began) * 1000 / share)) before=$share
    fi
    if [ -t 1 ]; then
      printf '\r\033[K    %s  %s%s' "$(elapsed "$began")" "$(progress $((SECONDS - began)) "$expected")" "$step"
    elif [ $((SECONDS - shown)) -ge 30 ] && [ "$step" != "$last" ]; then
      printf '    %s  %s%s\n' "$(elapsed "$began")" "$(progress $((SECONDS - began)) "$expected")" "$step"
      shown=$SECONDS last=$step
    fi
    sleep 1
  done
  wait "$builder" || code=$?
  trap - INT TERM
  [ -t 1 ] && printf '\r\033[K'
  if [ "$code" -ne 0 ]; then
    grep -E '(error|fatal):' "$build_log" | sort -u | head -n 20 >&2 || tail -n 20 "$build_log" >&2
    fail "The build failed after $(elapsed "$began")." "The complete log is $build_log."
  fi
  [ -x "$program" ] || fail "The build did not create $program." "The complete log is $build_log."
  is_quick "$@" || rm -f "$quick_mark"
  [ "$had_lock" = yes ] || unlock_build
  say "Built in $(elapsed "$began")"
}

# The time since the given second, as minutes and seconds.
elapsed() { printf '%d:%02d' $(((SECONDS - $1) / 60)) $(((SECONDS - $1) % 60)); }
