/** An optional part of the workload. Each sequence uses only some, so that it covers them in depth. */
enum Feature {
  ACLS,
  XATTRS,
  QUOTAS,
  SNAPSHOTS,
  POLICIES,
  EVENTS
}
