import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;
import org.apache.hadoop.hdfs.server.blockmanagement.BlockInfo;
import org.apache.hadoop.hdfs.server.namenode.FSDirectory.DirOp;
import org.apache.hadoop.hdfs.server.namenode.INode;
import org.apache.hadoop.hdfs.server.namenode.INodeReference.WithName;
import org.apache.hadoop.hdfs.server.namenode.INodesInPath;

/** Recognizes the differences in quotas that nodes/docs/handbook/differences.md lists. */
record QuotaDifferences(Cluster hdfs, Cluster hadal) {
  private static final Pattern DIRECTORY = Pattern.compile(" (/.*) is exceeded");

  /** Matches {@code .snapshot/NAME} in all the spellings that {@link Arguments} produces. */
  private static final String SNAPSHOT_TOP = ".*/\\.snapshot/+(\\./)?[^/]+(/\\.?|/[^/]+/\\.\\.)*";

  /** Must run while both clusters still hold their trees from before the call. */
  boolean explain(Call call, Outcome expected, Outcome actual) throws Exception {
    if (call.method().matches("getQuotaUsage|getContentSummary")) {
      return !expected.failed() && !actual.failed()
          && (reportsSnapshotAsEmpty(call, expected, actual)
              || usesPolicyAtNewLocation(call, expected.fields(), actual.fields())
              || miscountsSnapshots(expected.fields(), actual.fields()));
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

  /** Returns whether HDFS's bugs explain how the current trees differ at all of these paths. */
  boolean explainTrees(Set<String> paths) throws Exception {
    for (String path : paths) {
      if (!miscountsSnapshots(hdfs.tree.fields(path), hadal.tree.fields(path))) {
        return false;
      }
    }
    return true;
  }

  private boolean miscountsSnapshots(Fields wanted, Fields found) throws Exception {
    return wanted.get("space") != null && !wanted.differences(found).isEmpty()
        && (reservesForDeletedFile(wanted, found) || countsAsOfDeletedSnapshot(wanted, found));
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
    if (!call.method().equals("getQuotaUsage") || !call.hasPath(SNAPSHOT_TOP)) {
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

  /** HDFS's summary counts a moved inode at its old location under the policy at the new one. */
  private boolean usesPolicyAtNewLocation(Call call, Fields wanted, Fields found) {
    Tree tree = hdfs.tree;
    List<String> moved = tree.paths(entry -> tree.entries().values().stream().anyMatch(other ->
        other.status().getFileId() == entry.status().getFileId()
            && other.status().getStoragePolicy() != entry.status().getStoragePolicy()));
    Map<String, Long> space = new TreeMap<>();
    for (String path : tree.paths(entry -> entry.status().isFile())) {
      String location = Tree.livePath(path);
      if (Tree.isInSnapshot(path) && contains(call.paths().get(0), location)
          && moved.stream().anyMatch(top -> !top.matches(SNAPSHOT_TOP) && Tree.isInSnapshot(top)
              && contains(top, path))) {
        HdfsFileStatus file = tree.entries().get(path).status();
        space.merge(inode(path) + location, file.getLen() * file.getReplication(), Math::max);
      }
    }
    long limit = space.values().stream().mapToLong(it -> it).sum();
    return differOnlyIn("[A-Z]+", wanted, found, -limit, limit);
  }

  /**
   * If a snapshot retains a file that was deleted while open, HDFS drops the lease and counts the
   * last block as full forever. Hadal closes the file in the background, so during any later call.
   */
  private boolean reservesForDeletedFile(Fields wanted, Fields found) {
    Set<Long> deleted = new TreeSet<>();
    List<String> files = hdfs.tree.paths(entry -> entry.status().isFile());
    files.forEach(path -> deleted.add(inode(path)));
    files.stream().filter(it -> !Tree.isInSnapshot(it)).map(this::inode).forEach(deleted::remove);
    long reserved = deleted.stream().mapToLong(this::reservedSpace).sum();
    return differOnlyIn("space|snapshotSpace|[A-Z]+", wanted, found, 0, reserved);
  }

  private long reservedSpace(long id) {
    INode inode = hdfs.inodes.getInode(id);
    BlockInfo last = inode == null ? null : inode.asFile().getLastBlock();
    return last == null || last.isComplete() ? 0
        : (inode.asFile().getPreferredBlockSize() - last.getNumBytes())
            * inode.asFile().getPreferredBlockReplication();
  }

  /**
   * HDFS counts a moved inode at its old location as of the last snapshot before the move. Once
   * that snapshot is deleted, its ID selects a later state, which no snapshot shows there.
   */
  private boolean countsAsOfDeletedSnapshot(Fields wanted, Fields found) throws Exception {
    Map<WithName, Integer> newestSnapshots = new IdentityHashMap<>();
    for (String path : hdfs.tree.entries().keySet()) {
      INodesInPath resolved = hdfs.inodes.getINodesInPath(path, DirOp.READ);
      if (resolved.getLastINode() instanceof WithName moved) {
        newestSnapshots.merge(moved, resolved.getPathSnapshotId(), Math::max);
      }
    }
    long[] errors = newestSnapshots.keySet().stream()
        .filter(it -> newestSnapshots.get(it) < it.getLastSnapshotId())
        .mapToLong(it -> space(it, it.getLastSnapshotId()) - space(it, newestSnapshots.get(it)))
        .toArray();
    return differOnlyIn("space|snapshotSpace|length|snapshotLength|[A-Z]+", wanted, found,
        LongStream.of(errors).filter(it -> it < 0).sum(),
        LongStream.of(errors).filter(it -> it > 0).sum());
  }

  private long space(INode inode, int snapshot) {
    return inode.computeQuotaUsage(
        hdfs.inodes.getBlockStoragePolicySuite(), (byte) 0, false, snapshot).getStorageSpace();
  }

  /** Returns whether only these figures differ, with HDFS's higher by an amount in the range. */
  private static boolean differOnlyIn(
      String figures, Fields wanted, Fields found, long min, long max) {
    Set<String> names = wanted.differences(found);
    return !names.isEmpty() && names.stream().allMatch(name -> name.matches(figures))
        && names.stream()
            .mapToLong(name -> Long.parseLong(wanted.get(name)) - Long.parseLong(found.get(name)))
            .allMatch(excess -> min <= excess && excess <= max);
  }

  private long inode(String path) {
    return hdfs.tree.entries().get(path).status().getFileId();
  }

  private static boolean contains(String directory, String path) {
    return (path + "/").startsWith(Tree.child(directory, ""));
  }
}
