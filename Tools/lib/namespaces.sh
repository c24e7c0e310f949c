# shellcheck shell=bash
# Checks whether this machine allows network namespaces. Source it after say.sh.

# Prints what this machine lacks for network namespaces. Returns 0 if something is missing, and 1 otherwise.
namespaces_missing() {
  if [ "$(id -u)" -ne 0 ]; then
    echo "network namespaces need root."
  elif ! unshare --mount --net --pid --fork --mount-proc true 2>/dev/null; then
    echo "this machine does not allow namespaces (unshare failed)."
  elif ! unshare --mount --net sh -c 'mkdir -p /run/netns && mount -t tmpfs probe /run/netns && ip netns add probe &&
      ip link add probe type bridge && ip link add probe-a type veth peer name probe-b' 2>/dev/null; then
    echo "this kernel does not support bridges or virtual Ethernet devices."
  elif ! unshare --net nft add table inet probe 2>/dev/null; then
    echo "this kernel does not support nftables."
  elif [ ! -c /dev/net/tun ]; then
    echo "/dev/net/tun is missing."
  else
    return 1
  fi
}
