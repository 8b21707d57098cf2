import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Recognizes the differences in quotas that nodes/handbook/differences.md lists. */
record QuotaDifferences(Cluster hdfs, Cluster hadal) {
  private static final Pattern DIRECTORY = Pattern.compile(" (/.*) is exceeded");

  /** Matches {@code .snapshot/NAME} in all the spellings that {@link Arguments} produces. */
  private static final String SNAPSHOT_TOP = ".*/\\.snapshot/+(\\./)?[^/]+(/\\.?|/[^/]+/\\.\\.)*";

  /** Must run while both clusters still hold their trees from before the call. */
  boolean explain(Call call, Outcome expected, Outcome actual) throws Exception {
    if (call.method().equals("getQuotaUsage")) {
      return reportsSnapshotAsEmpty(call, expected, actual);
    }
    if (expected.kind().equals(actual.kind()) || !isOverQuota(expected) && !isOverQuota(actual)) {
      return false;
    }
    boolean miscounted = chargesCommonAncestor(call, expected)
        || chargesSourcePolicy(call, expected) || chargesSourcePolicy(call, actual);
    if (!expected.failed()) {
      // HDFS accepts some calls that leave a directory above its quota.
      return (miscounted || call.method().matches("(un)?setStoragePolicy|rename2?"))
          && overdraftGrew(hdfs);
    }
    // Hadal must either stay within every quota or name another one that is in the way.
    return miscounted && isOverQuota(expected) && !actual.kind().equals("false")
        && (actual.failed() ? isOverQuota(actual) : !overdraftGrew(hadal));
  }

  private static boolean isOverQuota(Outcome outcome) {
    return outcome.kind().matches(".*Quota.*ExceededException");
  }

  private static boolean overdraftGrew(Cluster cluster) throws Exception {
    Map<String, Long> before = cluster.tree.overdrafts();
    cluster.refresh();
    return cluster.tree.overdrafts().entrySet().stream()
        .anyMatch(it -> it.getValue() > before.getOrDefault(it.getKey(), 0L));
  }

  /**
   * If a snapshot covers the destination, {@code FSDirectory.verifyQuota} requires room for a full
   * copy in the ancestors of both paths, even if no snapshot contains the source.
   */
  private boolean chargesCommonAncestor(Call call, Outcome expected) {
    Matcher directory = DIRECTORY.matcher(String.valueOf(expected.message()));
    if (!call.method().matches("rename2?") || !isOverQuota(expected) || !directory.find()) {
      return false;
    }
    List<Long> alongDestination = hdfs.tree.entries().keySet().stream()
        .filter(path -> contains(path, call.paths().get(1))).map(this::inode).toList();
    return call.paths().stream().allMatch(path -> contains(directory.group(1), path))
        && hdfs.tree.entries().keySet().stream()
            .anyMatch(path -> Tree.isInSnapshot(path) && alongDestination.contains(inode(path)));
  }

  /** {@code FSDirConcatOp} counts blocks under the source's policy, but they get the target's. */
  private boolean chargesSourcePolicy(Call call, Outcome outcome) {
    return call.method().equals("concat") && outcome.says("Quota by storage type")
        && call.paths().stream().map(path -> hdfs.tree.fields(path).get("storagePolicy"))
            .distinct().count() > 1;
  }

  /** HDFS copies a directory's quota to the top of its snapshot, but not the usage. */
  private static boolean reportsSnapshotAsEmpty(Call call, Outcome expected, Outcome actual) {
    if (expected.failed() || actual.failed() || !call.hasPath(SNAPSHOT_TOP)) {
      return false;
    }
    Fields wanted = expected.fields();
    Fields found = actual.fields();
    return "1".equals(wanted.get("names")) && "0".equals(wanted.get("space"))
        && Stream.of("quota", "spaceQuota", "SSDQuota", "DISKQuota", "ARCHIVEQuota")
            .anyMatch(name -> !"-1".equals(found.get(name)))
        && wanted.differences(found).stream().allMatch(name ->
            name.matches("names|space|[A-Z]+")
                // Without any usage, a type quota of zero looks unset.
                || name.matches("[A-Z]+Quota") && "0".equals(found.get(name)));
  }

  private long inode(String path) {
    return hdfs.tree.entries().get(path).status().getFileId();
  }

  private static boolean contains(String directory, String path) {
    return (path + "/").startsWith(Tree.child(directory, ""));
  }
}
