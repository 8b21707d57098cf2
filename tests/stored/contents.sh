# shellcheck shell=bash
# What a stored cluster holds, and how to check it. `hadal` must be a client of the cluster.

# pattern NAME BYTES: prints data that compresses well, and whose period divides no chunk or cell.
pattern() { head -c "$2" <(yes "$(printf '%-42s' "$1 0123456789")"); }

put() { pattern "$1" "$2" | hadal dfs -put - "$1"; }
has() { hadal dfs -cat "$1" | cmp - <(pattern "${3:-$1}" "$2"); }

# retry COMMAND...: repeats a command for up to two minutes, until it succeeds.
retry() {
  local deadline=$((SECONDS + 120))
  until "$@"; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "timed out: $*" >&2; return 1; }
    sleep 0.2
  done
}

# These need nothing that format 1 lacks.
write_plain() {
  put /small 1000
  put /large 2500000
}

check_plain() {
  has /small 1000
  has /large 2500000
}

# write_features DIR
write_features() {
  hadal dfs -mkdir -p "$1/striped"
  hadal dfsadmin -allowSnapshot "$1"
  hadal ec -enablePolicy -policy XOR-2-1-1024k
  hadal ec -setPolicy -path "$1/striped" -policy XOR-2-1-1024k
  put "$1/striped/f" 2200000
  put "$1/deleted" 3000
  put "$1/cut" 70000
  hadal dfs -setfacl -m user:ann:r-- "$1/cut"
  hadal dfs -createSnapshot "$1" s
  hadal dfs -rm -skipTrash "$1/deleted"
  hadal dfs -truncate -w 1234 "$1/cut"
}

check_features() {
  has "$1/striped/f" 2200000
  has "$1/cut" 1234
  has "$1/.snapshot/s/cut" 70000 "$1/cut"
  has "$1/.snapshot/s/deleted" 3000 "$1/deleted"
  [[ $(hadal dfs -ls "$1") != *deleted* ]]
  [[ $(hadal dfs -getfacl "$1/cut") = *user:ann:r--* ]]
}

# Readers saw at least this much of /open before its writer was killed.
open_bytes=1000000

check_open() {
  local length
  retry hadal debug recoverLease -path /open
  length=$(hadal dfs -stat %b /open)
  [ "$length" -ge "$open_bytes" ]
  has /open "$length"
}

check_all() {
  check_plain
  check_features /in-image
  check_features /in-journal
  check_open
}
