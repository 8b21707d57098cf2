# Compares the counts in the second file with the baseline in the first, for `.ci/guard`.

function fail(message) { failures = failures "FAILED " message "\n" }

BEGIN {
  tolerance = 0.05
  # Per operation. Keeps a few stray events from failing a count that is close to zero.
  negligible = 0.01
  metric[3] = "instructions"; metric[4] = "cache misses"; metric[5] = "allocations"
  printf "%-20s %-8s %21s %21s %21s\n", "workload", "per", metric[3], metric[4], metric[5]
}

/^#/ { next }
FILENAME == ARGV[1] { baseline[$1] = $0; next }
!($1 in baseline) { fail($1 " has no baseline"); next }

{
  split(baseline[$1], old)
  delete baseline[$1]
  printf "%-20s %-8s", $1, $2
  for (i = 3; i <= 5; i++) {
    rise = $i - old[i]
    limit = old[i] * tolerance > negligible ? old[i] * tolerance : negligible
    printf " %12s %8s", $i, (old[i] > 0 ? sprintf("%+.1f%%", 100 * rise / old[i]) : "")
    if (rise > limit) fail($1 ": " metric[i] " rose from " old[i] " to " $i " per " $2)
    if (-rise > limit) improved = 1
  }
  print ""
}

END {
  for (name in baseline) fail(name " did not run")
  if (improved) print "A count fell by over 5%. Run '.ci/guard --update' to protect the gain."
  printf "%s", failures
  exit failures != ""
}
