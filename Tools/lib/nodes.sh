# shellcheck shell=bash
# Starts and stops the nodes of a cluster on this machine. Source it after say.sh and build.sh, in the top folder.
# Its state is in .roost/: the cluster key, and for each node its data (node-1/), its pid (node-1.pid) and its log.

readonly home=.roost
readonly ready_limit=60 # seconds for a node to become ready
readonly stop_limit=40  # seconds for a node to stop

# Whether a port is in use. Arguments: tcp or udp, port.
port_taken() {
  local hex state=07
  hex=$(printf '%04X' "$2")
  [ "$1" = tcp ] && state=0A
  cat "/proc/net/$1" "/proc/net/${1}6" 2>/dev/null |
    awk -v port="$hex" -v state="$state" '
      { split($2, local, ":"); if (local[2] == port && $4 == state) found = 1 } END { exit !found }'
}

# The pid of a running node that this folder started. Another program may have got the same pid in the meantime, so the
# process must run our program with the node's data folder.
node_pid() {
  local pid exe
  pid=$(cat "$home/node-$1.pid" 2>/dev/null) || return 1
  [[ $pid =~ ^[0-9]+$ ]] || return 1
  exe=$(readlink "/proc/$pid/exe" 2>/dev/null) || return 1
  [ "${exe% (deleted)}" = "$(readlink -f "$program")" ] || return 1
  tr '\0' '\n' <"/proc/$pid/cmdline" 2>/dev/null | grep -qxF -- "$PWD/$home/node-$1" || return 1
  echo "$pid"
}

# The numbers of all nodes that this folder has started, running or not.
known_nodes() {
  local file
  for file in "$home"/node-*.pid; do
    [ -e "$file" ] || continue
    file=${file##*/node-}
    echo "${file%.pid}"
  done | sort -n
}

# Exits with an error if another program uses a port of these nodes. Arguments: count, first port.
need_ports() {
  local i port
  for ((i = 0; i < $1; i++)); do
    for port in "tcp $(($2 + i))" "udp $(($2 + 1000 + i))" "tcp $(($2 + 2000 + i))"; do
      # shellcheck disable=SC2086 # two separate words are intended
      port_taken $port || continue
      fail "Port ${port#* } (${port% *}) is in use by another program." \
        "See which:  ss -lntup | grep ${port#* }" \
        "or take other ports:  Tools/up --port 16336"
    done
  done
}

# Starts a node and does not wait for it. Arguments: number, count, first port.
start_node() {
  local number=$1 count=$2 first=$3 i joins=()
  for ((i = 1; i <= count; i++)); do
    [ "$i" -eq "$number" ] || joins+=(--join "127.0.0.1:$((first + 999 + i))")
  done
  mkdir -p "$home/node-$number"
  rm -f "$home/node-$number.out" # removes the "ready" of an earlier start
  setsid "$program" serve \
    --node-name "node-$number" --data "$PWD/$home/node-$number" \
    --listen "127.0.0.1:$((first + number - 1))" \
    --gossip "127.0.0.1:$((first + 999 + number))" --bus "127.0.0.1:$((first + 1999 + number))" \
    "${joins[@]}" --cluster-key-file "$PWD/$home/cluster.key" \
    >"$home/node-$number.out" 2>"$home/node-$number.log" </dev/null 9>&- &
  echo $! >"$home/node-$number.pid"
  disown $! # prevents the shell's own message when it exits
}

# Waits until a node is ready. Exits with an error if this takes too long. Argument: number.
await_ready() {
  local deadline=$((SECONDS + ready_limit)) trouble
  until grep -q '^ready ' "$home/node-$1.out" 2>/dev/null; do
    trouble=
    kill -0 "$(cat "$home/node-$1.pid")" 2>/dev/null || trouble="exited during startup"
    [ "$SECONDS" -lt "$deadline" ] || trouble="was not ready within $ready_limit s"
    if [ -n "$trouble" ] && ! grep -q '^ready ' "$home/node-$1.out"; then
      tail -n 10 "$home/node-$1.out" "$home/node-$1.log" >&2
      # During a restart, the other nodes are healthy and keep running.
      [ -e "$home/restarting" ] || stop_nodes
      fail "node-$1 $trouble; the end of its log is above." "Its log is $home/node-$1.log; its data is $home/node-$1/."
    fi
    sleep 0.1
  done
}

# Waits until all members are alive and have the same data. Exits with an error if this takes too long. Argument: first
# port.
await_same() {
  local token
  # If roost.yaml configures a secret, the nodes require a token. Without a secret, `roost token` fails.
  if [ -z "${ROOST_TOKEN:-}" ] && token=$("$program" token --sub up --role admin 2>/dev/null); then
    local -x ROOST_TOKEN=$token
  fi
  "$program" cluster await --within 120 --url "http://127.0.0.1:$1" >/dev/null || fail \
    "The nodes do not have the same data, so no node was restarted." "See:  $program cluster --url http://127.0.0.1:$1"
}

# Exits with an error unless all nodes are running. Argument: count.
need_all_nodes() {
  local number
  for ((number = 1; number <= $1; number++)); do
    node_pid "$number" >/dev/null || fail "node-$number is not running, so the others cannot be restarted one by one." \
      "Its log is $home/node-$number.log. To start all nodes again:  Tools/up stop; Tools/up"
  done
}

# Restarts the nodes one after another while the others continue. Arguments: count, first port.
restart_nodes() {
  local number pid deadline
  trap 'rm -f "$home/restarting"' EXIT
  touch "$home/restarting"
  for ((number = 1; number <= $1; number++)); do
    # The clients of this node move to the others, which must have all of its data.
    await_same "$2"
    pid=$(node_pid "$number") || fail "node-$number has exited; its log is $home/node-$number.log."
    say "Restarting node-$number"
    kill -TERM "$pid"
    deadline=$((SECONDS + stop_limit))
    while node_pid "$number" >/dev/null; do
      [ "$SECONDS" -lt "$deadline" ] || fail "node-$number did not stop within $stop_limit s; the rest is unchanged."
      sleep 0.1
    done
    start_node "$number" "$1" "$2"
    await_ready "$number"
  done
  await_same "$2"
  rm -f "$home/restarting"
}

# The pid of the balancer that this folder started, if it is running.
balancer_pid() {
  local pid
  pid=$(cat "$home/balancer.pid" 2>/dev/null) || return 1
  [[ $pid =~ ^[0-9]+$ ]] || return 1
  [ "$(basename "$(readlink "/proc/$pid/exe" 2>/dev/null)")" = haproxy ] || return 1
  [ "$(readlink "/proc/$pid/cwd" 2>/dev/null)" = "$PWD" ] || return 1
  echo "$pid"
}

# Starts the balancer in front of the nodes. It listens on the first node's port minus 1. Arguments: count, first port.
start_balancer() {
  local i addresses=()
  for ((i = 0; i < $1; i++)); do addresses+=("127.0.0.1:$(($2 + i))"); done
  setsid Cluster/local/balancer "127.0.0.1:$(($2 - 1))" "${addresses[@]}" >"$home/balancer.log" 2>&1 </dev/null &
  echo $! >"$home/balancer.pid"
  disown $!
  for ((i = 0; i < 100; i++)); do
    port_taken tcp $(($2 - 1)) && return
    sleep 0.1
  done
  tail -n 10 "$home/balancer.log" >&2
  stop_nodes
  fail "The balancer did not start; the end of its log is above."
}

# Starts the optimizer: a background job that builds the optimized program, and then restarts the nodes with it.
start_optimizer() {
  setsid Tools/up restart --in-background >"$home/optimizer.log" 2>&1 </dev/null &
  echo $! >"$home/optimizer.pid"
  disown $!
  # The process can be recognized only after it has started the script.
  until optimizer_pid >/dev/null || ! kill -0 $! 2>/dev/null; do sleep 0.1; done
}

# The pid of this folder's optimizer, if it is running.
optimizer_pid() {
  local pid
  pid=$(cat "$home/optimizer.pid" 2>/dev/null) || return 1
  [[ $pid =~ ^[0-9]+$ ]] || return 1
  [ "$(readlink "/proc/$pid/cwd" 2>/dev/null)" = "$(pwd -P)" ] || return 1
  tr '\0' '\n' <"/proc/$pid/cmdline" 2>/dev/null | grep -qxF -- --in-background || return 1
  echo "$pid"
}

# Stops the optimizer and its compilers. The next build continues where this one stopped.
stop_optimizer() {
  local pid file status state session is_running=yes
  pid=$(optimizer_pid) || return 0
  [ "$pid" != $$ ] || return 0
  # Each compiler has its own process group, but all of them are in the optimizer's session. The nodes are not.
  while [ "$is_running" = yes ]; do
    is_running=no
    for file in /proc/[0-9]*/stat; do
      read -r status 2>/dev/null <"$file" || continue
      read -r state _ _ session _ <<<"${status##*) }"
      if [ "$session" = "$pid" ] && [ "$state" != Z ] && kill -TERM "${status%% *}" 2>/dev/null; then is_running=yes; fi
    done
    sleep 0.1
  done
  rm -f "$home/optimizer.pid"
}

# Stops the optimizer, the balancer and all nodes that this folder started. Signals all nodes first, then waits.
stop_nodes() {
  local number pid deadline=$((SECONDS + stop_limit))
  stop_optimizer
  pid=$(balancer_pid) && kill -TERM "$pid" 2>/dev/null
  rm -f "$home/balancer.pid"
  for number in $(known_nodes); do
    pid=$(node_pid "$number") && kill -TERM "$pid" 2>/dev/null
  done
  for number in $(known_nodes); do
    while pid=$(node_pid "$number"); do
      if [ "$SECONDS" -ge "$deadline" ]; then
        warn "node-$number did not stop within $stop_limit s; it is killed now."
        kill -KILL "$pid" 2>/dev/null
        deadline=$((SECONDS + 5))
      fi
      sleep 0.1
    done
    rm -f "$home/node-$number.pid"
  done
}
