# shellcheck shell=bash
# Messages of the tools. Source this file.

# Prints the current step.
say() { printf '==> %s\n' "$*"; }

# Prints a note. The tool continues.
warn() { printf 'note: %s\n' "$*" >&2; }

# Prints an error (first argument) and what to do about it (all others), and exits.
fail() {
  printf '\nerror: %s\n' "$1" >&2
  shift
  local way
  for way in "$@"; do printf '       %s\n' "$way" >&2; done
  exit 1
}

# If the first argument asks for help, prints the comment at the top of the tool and exits. Call it with "$@".
help_if_asked() {
  case ${1:-} in -h | --help) ;; *) return 0 ;; esac
  sed -n '1d; /^#/!q; s/^# \?//p' "Tools/${0##*/}"
  exit 0
}
