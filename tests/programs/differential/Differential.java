import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.SortedSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;

/**
 * Runs the same random calls on Hadal and on Apache HDFS, through Hadoop's Java client, and
 * compares results, exception classes, and the whole namespace after each change.
 *
 * <p>Usage: {@code Differential GROUPS_FILE HDFS_URI WEBHDFS_URI [OPTION...]}. The URIs point to a
 * Hadal cluster with one DataNode. All files on that cluster are deleted. Options:
 *
 * <ul>
 *   <li>{@code --seeds FIRST..END,...}: run one sequence of calls per seed, excluding END
 *   <li>{@code --features acls,quotas}: use exactly these {@link Feature}s, or {@code none}
 *   <li>{@code --messages}: also compare the first lines of exception messages
 *   <li>{@code --trace}: print every call, followed by a count of each outcome
 *   <li>{@code --control}: compare HDFS with a second HDFS, to check that the test is deterministic
 * </ul>
 */
public final class Differential {
  private static final String UNKNOWN_POLICY = "Cannot find a block policy";
  private static final String NO_STORAGE = "could only be written to";

  private static final int CALLS_PER_SEED = 200;

  private final Cluster hdfs;
  private final Cluster hadal;
  private final List<String> options;
  private final Findings findings = new Findings();
  private long seed;

  /** Whether the namespaces have differed at any point in this sequence. */
  private boolean diverged;

  private Differential(Cluster hdfs, Cluster hadal, List<String> options) {
    this.hdfs = hdfs;
    this.hadal = hadal;
    this.options = options;
  }

  public static void main(String[] arguments) {
    // HDFS's threads would otherwise keep the JVM alive.
    try {
      System.exit(run(List.of(arguments)) ? 0 : 1);
    } catch (Exception e) {
      e.printStackTrace(System.out);
      System.exit(2);
    }
  }

  private static boolean run(List<String> arguments) throws Exception {
    List<String> options = arguments.subList(3, arguments.size());
    int at = options.lastIndexOf("--seeds");
    String[] ranges = (at < 0 ? "0..100" : options.get(at + 1)).split(",");

    Configuration conf = configuration(Path.of(arguments.get(0)));
    UserGroupInformation.setConfiguration(conf);
    Cluster hdfs = ApacheHdfs.start(conf, Files.createTempDirectory("hdfs"));
    Cluster hadal = options.contains("--control")
        ? ApacheHdfs.start(conf, Files.createTempDirectory("control"))
        : new Cluster(conf, URI.create(arguments.get(1)), URI.create(arguments.get(2)));

    Differential test = new Differential(hdfs, hadal, options);
    try {
      test.compareEvents();
      test.compareAclOfSnapshotDirectory();
      for (String range : ranges) {
        String[] seeds = range.split("\\.\\.");
        for (long seed = Long.parseLong(seeds[0]); seed < Long.parseLong(seeds[1]); seed++) {
          test.runSequence(seed);
        }
      }
    } finally {
      if (options.contains("--trace")) {
        test.findings.printCoverage();
      }
      test.findings.print();
    }
    return test.findings.isEmpty();
  }

  /** The configuration shared by both clusters' clients and the HDFS servers. */
  private static Configuration configuration(Path groupsFile) throws Exception {
    Configuration conf = new HdfsConfiguration();
    conf.set("hadoop.user.group.static.mapping.overrides", ApacheHdfs.groupMapping(groupsFile));
    conf.set("fs.permissions.umask-mode", "002");
    conf.setInt("dfs.replication", 1);
    conf.set("dfs.client.block.write.replace-datanode-on-failure.policy", "NEVER");
    // With the default retry delays, the test would spend most of its time waiting.
    conf.setInt("dfs.client.block.write.locateFollowingBlock.initial.delay.ms", 2);
    conf.setInt("dfs.client.block.write.locateFollowingBlock.retries", 13);
    conf.setInt("dfs.client.retry.window.base", 10);
    conf.setInt("dfs.client.retry.interval-ms.get-last-block-length", 10);
    return conf;
  }

  private void runSequence(long newSeed) throws Exception {
    seed = newSeed;
    Arguments random = new Arguments(seed, hdfs);
    int at = options.lastIndexOf("--features");
    reset(at < 0 ? random.features() : parseFeatures(options.get(at + 1)));
    if (random.uses(Feature.EVENTS)) {
      compare(Events.subscribe(Cluster.SUPERUSER));
    }
    Calls calls = new Calls(random, hdfs);
    boolean inSync = compare(calls.populate());
    for (int i = 0; inSync && i < CALLS_PER_SEED; i++) {
      inSync = compare(calls.next());
    }
    if (inSync) {
      compare(calls.readEverything());
    }
    if (!diverged && random.uses(Feature.EVENTS)) {
      compare(Events.structural());
    }
  }

  private void compareEvents() throws Exception {
    reset(Set.of(Feature.EVENTS));
    compare(Events.subscribe("alice"));
    compare(Events.subscribe(Cluster.SUPERUSER));
    compare(Events.everyKind());
  }

  private void compareAclOfSnapshotDirectory() throws Exception {
    String user = Cluster.SUPERUSER;
    Target target = Target.of("/.snapshot");
    compare(new Call(Call.Route.DFS, "getAclStatus", false, user, List.of(target),
        cluster -> cluster.dfs(user).getAclStatus(target.path(cluster))));
    compare(new Call(Call.Route.WEB, "getAclStatus", false, user, List.of(target),
        cluster -> cluster.web(user).getAclStatus(target.path(cluster))));
  }

  private void reset(Set<Feature> features) throws Exception {
    diverged = false;
    for (Cluster cluster : List.of(hdfs, hadal)) {
      cluster.clear();
      cluster.features = features;
      cluster.refresh();
    }
  }

  private static Set<Feature> parseFeatures(String names) {
    return names.equals("none") ? Set.of()
        : Stream.of(names.toUpperCase().split(",")).map(Feature::valueOf).collect(Collectors.toSet());
  }

  /** Runs a call on both clusters. Returns false if their namespaces have diverged for good. */
  private boolean compare(Call call) throws Exception {
    hadal.step = ++hdfs.step;
    if (call.mutates()) {
      // Let the server's clock advance, so that no two steps get the same timestamp.
      Thread.sleep(1);
    }
    Tree before = hdfs.tree;
    Outcome expected = Outcome.of(call, hdfs);
    Outcome actual = Outcome.of(call, hadal);
    findings.countCall(call, expected);
    if (options.contains("--trace")) {
      System.out.printf(
          "seed %d step %d: %s -> %s, %s%n", seed, hdfs.step, call, expected.kind(), actual.kind());
    }
    boolean lostFile = losesOverwrittenFile(call, before, expected, actual);
    boolean deliberate = lostFile && !actual.denied() || isDeliberate(call, expected, actual)
        || new QuotaDifferences(hdfs, hadal).explain(call, expected, actual);
    String difference = deliberate ? null : difference(expected, actual);
    if (difference != null) {
      report(call, before, difference, expected.contrast(actual), actual.contrast(expected));
    }
    if (rejectsBlockSizeFirst(call, expected, actual) || refusesWholeUpload(call, expected, actual)) {
      return resynchronize(refreshTrees());
    }
    // Reading the trees is slow. If a denied call changed a tree, the next comparison will catch it.
    // These two can update access times in HDFS before they are denied, which the next call cannot explain.
    if (!call.mutates()
        || expected.denied() && actual.denied() && !call.name().matches("web.(append|listLocatedStatus)")) {
      return true;
    }

    SortedSet<String> paths = refreshTrees();
    findings.countTree();
    if (call.method().equals("createSnapshot")) {
      hdfs.recordNewSnapshots();
    }
    boolean explained = deliberate
        ? lostFile || expected.failed() != actual.failed()
        : difference != null && !expected.kind().equals(actual.kind());
    explained |= new QuotaDifferences(hdfs, hadal).explainTrees(paths);
    if (!paths.isEmpty() && !explained && !isLookupCountedAsAccess(call, before, paths)
        && !touchesParentInFailedRename(call, before, expected, paths)
        && !isChargeForMovedInode(call, paths) && !leavesParentsBehind(call, before, actual, paths)) {
      String path = paths.last();
      Fields wanted = hdfs.tree.fields(path);
      Fields found = hadal.tree.fields(path);
      Set<String> names = wanted.differences(found);
      report(call, before, expected.kind() + ", then trees differ in " + wanted.kindsOfDifference(found),
          path + " " + wanted.show(names), path + " " + found.show(names));
    }
    return resynchronize(paths);
  }

  /** Names the kind of difference between two outcomes, or returns null if they match. */
  private String difference(Outcome expected, Outcome actual) {
    if (expected.crashed() && (actual.failed() || actual.kind().equals("false"))) {
      // HDFS hit a bug. Hadal must reject the call too, but does not have to fail the same way.
      return null;
    }
    if (!Objects.equals(expected.exception(), actual.exception())
        || !expected.kind().equals(actual.kind())) {
      return "HDFS " + expected.kind() + ", Hadal " + actual.kind();
    }
    if (expected.failed()) {
      boolean same = expected.comparableMessage().equals(actual.comparableMessage());
      return same || !options.contains("--messages") ? null : "messages of " + expected.kind();
    }
    Set<String> kinds = expected.fields().kindsOfDifference(actual.fields());
    return kinds.isEmpty() ? null : "results differ in " + kinds;
  }

  /** Recognizes the differences from HDFS that nodes/docs/handbook/differences.md lists. */
  private boolean isDeliberate(Call call, Outcome expected, Outcome actual) throws Exception {
    if (hidesName(call, expected, actual) || rejectsBlockSizeFirst(call, expected, actual)
        || refusesWholeUpload(call, expected, actual) || treatsRootAsSnapshottable(expected, actual)
        || countsLiveChildren(call, expected, actual) || rejectsRelativeRawPath(expected, actual)) {
      return true;
    }
    return switch (call.method()) {
      // Hadal waits briefly for the recovery. The files must still be equal once both are closed.
      case "recoverLease" -> expected.kind().equals("false") && actual.kind().equals("true");
      // For a path in a snapshot, HDFS answers for the live file.
      case "isFileClosed" ->
          call.involvesSnapshot() && expected.kind().equals("false") && actual.kind().equals("true");
      // HDFS hands out block tokens to a user who may not read the file.
      case "getLocatedFileInfo" ->
          call.arguments().contains("token=true") && !expected.failed() && actual.denied();
      // HDFS ignores the sticky bit for the files that these two calls remove.
      case "concat", "rename2" -> !expected.denied() && actual.denied()
          && call.paths().stream().skip(1).anyMatch(path -> actual.message().contains(
              "sticky bit: user=" + call.user() + ", path=\"" + path + '"'));
      // HDFS fails to create a missing parent before it looks up the storage policy.
      case "create" -> actual.says(UNKNOWN_POLICY)
          && (expected.says("The NameSpace quota") || expected.says("path component name limit")
              || expected.says("is a reserved name"));
      // HDFS cannot append to a block that was written with a different checksum chunk size.
      case "append" -> expected.failed() && expected.message().startsWith("All datanodes")
          && !actual.failed();
      // HDFS's error reveals what exists in a directory that the user cannot enter.
      case "read", "pread", "getBlockLocations", "getFileChecksum" ->
          expected.kind().equals("FileNotFoundException") && actual.says("access=EXECUTE");
      case "getSnapshotListing" ->
          expected.kind().equals("ParentNotDirectoryException") && actual.says("access=EXECUTE");
      case "getContentSummary" -> missesInheritedEcPolicy(call, expected, actual);
      // HDFS reports the sources of a concat with any extra slashes that the client sent.
      case "events" -> !expected.failed() && !actual.failed() && expected.fields().items().stream()
          .map(line -> line.startsWith("unlink ") ? line.replaceAll("/+(?=/|$)", "") : line)
          .toList().equals(actual.fields().items());
      // HDFS reuses the check for a recursive delete, so it applies the sticky bit to a read.
      case "getQuotaUsage" -> expected.says("denied by sticky bit") && !actual.failed();
      case "getSnapshotDiffReport", "getSnapshotDiffReportListing" ->
          expected.says("denied by sticky bit") || revealsNothingUnreadable(call, expected, actual)
              || skipsCheckOfCurrentState(call, expected, actual)
              || comparesForbiddenDirectory(call, expected, actual)
              || comparesWithCurrentInode(call, expected, actual)
              || listsRenameToMissingPath(call, expected, actual)
              // HDFS compares a directory with a state in which it did not exist.
              || !expected.failed() && actual.says("Directory does not exist in snapshot");
      default -> false;
    };
  }

  /** HDFS's WebHDFS checks the block size only after it has created the file. */
  private static boolean rejectsBlockSizeFirst(Call call, Outcome expected, Outcome actual) {
    return call.name().equals("web.create") && expected.failed()
        && actual.says("must divide block size");
  }

  /**
   * Hadal's WebHDFS keeps the old file until the new one is complete, which takes quota for both and
   * permission to delete it. If an upload fails, HDFS keeps its parents and the bytes that fit.
   */
  private static boolean refusesWholeUpload(Call call, Outcome expected, Outcome actual) {
    return call.name().matches("web.(create|append)")
        && (actual.says("is exceeded") || actual.says("sticky bit")
            || expected.says(NO_STORAGE) && actual.says(NO_STORAGE))
        || call.name().equals("web.create")
            && (actual.says("path component name limit") || actual.says("is a reserved name"));
  }

  /** Both reject the relative path {@code .reserved/raw}, but HDFS objects to the raw attribute first. */
  private static boolean rejectsRelativeRawPath(Outcome expected, Outcome actual) {
    return expected.says("permission for xattr: raw.") && actual.says("Absolute path required");
  }

  /** HDFS sees nesting in a rename into the root, even if the root does not allow snapshots. */
  private boolean treatsRootAsSnapshottable(Outcome expected, Outcome actual) {
    return expected.says(" and / is a descent of a snapshottable directory")
        && !hdfs.tree.snapshots().containsKey("/") && !actual.failed();
  }

  /** In a listing of {@code .snapshot}, HDFS gives every snapshot the live directory's count. */
  private boolean countsLiveChildren(Call call, Outcome expected, Outcome actual) {
    if (!call.hasPath(".*/\\.snapshot/*") || expected.failed() || actual.failed()
        || !expected.fields().kindsOfDifference(actual.fields()).equals(Set.of("children"))) {
      return false;
    }
    List<String> live = call.paths().stream()
        .map(path -> path.replaceFirst("(?<=^/)\\.snapshot$|(?<=.)/\\.snapshot$", ""))
        .map(path -> hdfs.tree.fields(path).get("children")).toList();
    return expected.fields().differences(actual.fields()).stream()
        .allMatch(name -> live.contains(expected.fields().get(name)));
  }

  /**
   * HDFS notices a reserved name only after it has removed the source. Putting the source back
   * copies its modification time to the parent.
   */
  private boolean touchesParentInFailedRename(
      Call call, Tree before, Outcome expected, SortedSet<String> paths) {
    String parent = paths.first();
    return call.method().matches("rename2?") && paths.size() == 1
        && (expected.says("is a reserved name") || expected.says("is reserved and cannot"))
        && call.paths().get(0).startsWith(Tree.child(parent, ""))
        && before.fields(parent).differences(hdfs.tree.fields(parent)).equals(Set.of("mtime"))
        && before.fields(parent).differences(hadal.tree.fields(parent)).isEmpty();
  }

  /** HDFS reveals names in directories that the user may not list. */
  private static boolean hidesName(Call call, Outcome expected, Outcome actual) {
    if (call.user().equals(Cluster.SUPERUSER) || expected.denied()) {
      return false;
    }
    // HDFS also opens what is below them to anyone who guesses an inode ID.
    if (call.hasPath(".*/\\.inodes/.*")
        && (actual.says("use its full path") || deniesPartOfBatch(call, expected, actual))) {
      return true;
    }
    return switch (call.method()) {
      case "getSnapshottableDirListing" -> !expected.failed() && !actual.failed()
          && expected.fields().get("count").equals(actual.fields().get("count"))
          && expected.fields().differences(actual.fields()).stream()
              .anyMatch(name -> String.valueOf(actual.fields().get(name)).contains("/.reserved/.inodes/"));
      case "getSnapshotDiffReport", "getSnapshotDiffReportListing" -> actual.says("access=READ_EXECUTE");
      case "rename" -> actual.denied() && actual.says("details are withheld");
      default -> call.method().matches("(?i).*list.*") && call.hasPath(".*/\\.snapshot/*") && actual.says("access=READ,");
    };
  }

  private static boolean deniesPartOfBatch(Call call, Outcome expected, Outcome actual) {
    return call.method().equals("batchedListing") && !expected.failed() && !actual.failed()
        && expected.fields().differences(actual.fields()).stream()
            .anyMatch(name -> String.valueOf(actual.fields().get(name)).contains("AccessControlException"));
  }

  /** HDFS stops looking for an inherited policy at the first directory with any extended attribute. */
  private boolean missesInheritedEcPolicy(Call call, Outcome expected, Outcome actual) throws Exception {
    if (expected.failed() || actual.failed() || !"".equals(expected.fields().get("ecPolicy"))
        || !expected.fields().differences(actual.fields()).equals(Set.of("ecPolicy"))) {
      return false;
    }
    String path = call.paths().get(0) + "/";
    // HDFS reads the live directory's attributes even for a path in a snapshot.
    String live = Tree.livePath(path);
    return hdfs.tree.paths(this::hasXAttrs).stream()
        .anyMatch(directory -> path.startsWith(directory + "/") || live.startsWith(directory + "/"))
        && nearestEcPolicy(live).equals(actual.fields().get("ecPolicy"));
  }

  /** Includes the hidden attribute in which HDFS keeps a directory's storage policy. */
  private boolean hasXAttrs(Tree.Entry entry) {
    var inode = hdfs.inodes.getInode(entry.status().getFileId());
    return entry.fields().get("xattrs") != null || inode != null && inode.getXAttrFeature() != null;
  }

  /** The policy of the nearest directory along a path that has one in HDFS, or the empty string. */
  private String nearestEcPolicy(String path) throws Exception {
    String nearest = "";
    // Parents sort before their children.
    for (String directory : hdfs.tree.paths(entry -> entry.status().isDirectory())) {
      if (path.startsWith(Tree.child(directory, ""))) {
        // Unlike getErasureCodingPolicy, a summary also names the replication policy.
        String policy = hdfs.namenode(Cluster.SUPERUSER).getContentSummary(directory).getErasureCodingPolicy();
        nearest = policy.isEmpty() ? nearest : policy;
      }
    }
    return nearest;
  }

  /**
   * HDFS's WebHDFS updates the access time whenever it looks up blocks, even to redirect an append.
   */
  private boolean isLookupCountedAsAccess(Call call, Tree before, SortedSet<String> paths) {
    boolean looksUp = call.name().equals("web.listLocatedStatus")
        || Set.of("web.append", "web.getBlockLocations").contains(call.name()) && paths.size() == 1;
    return looksUp && paths.stream()
        .allMatch(path -> hdfs.tree.fields(path).differences(hadal.tree.fields(path)).equals(Set.of("atime"))
            && Objects.equals(before.fields(path).get("atime"), hadal.tree.fields(path).get("atime")));
  }

  /**
   * Hadal charges a moved inode's old parent under the policy at the time of the move. HDFS uses
   * the current one.
   */
  private boolean isChargeForMovedInode(Call call, SortedSet<String> paths) {
    return call.method().matches("(un)?setStoragePolicy|rename2?") && hdfs.tree.hasMovedSinceSnapshot()
        && paths.stream().flatMap(path -> hdfs.tree.fields(path).differences(hadal.tree.fields(path)).stream())
            .allMatch(StorageCalls.TYPES.stream().map(Enum::name).toList()::contains);
  }

  /**
   * HDFS deletes a file that it overwrites before it checks the name quota and the storage policy.
   * Hadal never loses the file.
   */
  private static boolean losesOverwrittenFile(Call call, Tree before, Outcome expected, Outcome actual) {
    return call.method().equals("create")
        && (expected.says("The NameSpace quota") || expected.says(UNKNOWN_POLICY) && actual.says(UNKNOWN_POLICY))
        && "file".equals(before.fields(call.paths().get(0)).get("type"));
  }

  /**
   * HDFS refuses a diff if any directory in the subtree is unreadable. Hadal checks only those that
   * it compares, so its answer may only say that the directory that HDFS objects to came or went.
   */
  private static boolean revealsNothingUnreadable(Call call, Outcome expected, Outcome actual) {
    Matcher denial = Pattern.compile("access=READ, inode=\"([^\"]*)\"").matcher(String.valueOf(expected.message()));
    if (!denial.find()) {
      return false;
    }
    if (actual.failed() || "0".equals(actual.fields().get("count"))) {
      return true;
    }
    String top = Tree.child(call.paths().get(0), "");
    if (!denial.group(1).startsWith(top) || denial.group(1).equals(top)) {
      return false;
    }
    String directory = "./" + denial.group(1).substring(top.length());
    return actual.fields().items().stream()
        .allMatch(line -> !line.contains(directory) || line.matches("[-+]\t" + Pattern.quote(directory)));
  }

  /** HDFS creates a file's missing parents before it looks up the storage policy. */
  private boolean leavesParentsBehind(Call call, Tree before, Outcome actual, SortedSet<String> paths) {
    return call.method().equals("create") && actual.says(UNKNOWN_POLICY)
        && paths.stream().anyMatch(path -> !before.entries().containsKey(path))
        && paths.stream().allMatch(path -> call.paths().get(0).startsWith(Tree.child(path, ""))
            && before.fields(path).differences(hadal.tree.fields(path)).isEmpty());
  }

  /**
   * For the current state, HDFS's RPC checks the path {@code .snapshot/}, which has no inode, so it
   * requires only EXECUTE, and takes the mode from the newest snapshot. Its WebHDFS checks the
   * directory itself, so it requires only READ.
   */
  private static boolean skipsCheckOfCurrentState(Call call, Outcome expected, Outcome actual) {
    boolean from = call.arguments().contains("from=");
    boolean to = call.arguments().contains("to=");
    String inode = ", inode=\"" + call.paths().get(0) + '"';
    boolean bothRejectFile = actual.says(call.paths().get(0) + " (is not a directory)")
        && (expected.says("Is not a directory") || expected.says("is neither snapshottable"));
    return call.route() == Call.Route.WEB
        ? from && to && !expected.denied()
            && (actual.says("access=EXECUTE" + inode) || bothRejectFile)
        : from != to && !expected.failed() && actual.says("access=READ" + inode);
  }

  /**
   * HDFS checks the tree under {@code PATH/.snapshot/NAME}, which does not exist for a subdirectory
   * or for the current state. It must agree that the user lacks the access that Hadal demands.
   */
  private boolean comparesForbiddenDirectory(Call call, Outcome expected, Outcome actual)
      throws Exception {
    Matcher denial = Pattern.compile("access=(READ|EXECUTE), inode=\"([^\"]*)\"")
        .matcher(String.valueOf(actual.message()));
    if (expected.denied() || !denial.find()) {
      return false;
    }
    String path = denial.group(2);
    Tree.Entry entry = hdfs.tree.entries().get(path);
    boolean unchecked = Tree.isInSnapshot(path)
        ? !hdfs.tree.snapshots().containsKey(call.paths().get(0))
        : call.route() != Call.Route.WEB
            && (call.named("from").isEmpty() || call.named("to").isEmpty());
    // Hadal does not enter a new directory, so it needs no access to it.
    if (!unchecked || entry == null
        || hdfs.tree.paths(it -> it.status().getFileId() == entry.status().getFileId()).stream()
            .noneMatch(Tree::isInSnapshot)) {
      return false;
    }
    try {
      hdfs.dfs(call.user()).getClient().checkAccess(path, FsAction.valueOf(denial.group(1)));
      return false;
    } catch (AccessControlException e) {
      return true;
    }
  }

  /**
   * If a directory's metadata was set between two snapshots, HDFS compares the earlier state with
   * the current inode. A later change then adds or removes an M entry in the diff between them.
   */
  private boolean comparesWithCurrentInode(Call call, Outcome expected, Outcome actual)
      throws Exception {
    if (expected.failed() || actual.failed()) {
      return false;
    }
    String top = call.paths().get(0);
    String from = call.named("from");
    String to = call.named("to");
    Set<String> unchanged = hdfs.tree.unchangedDirectories(top, from, to);
    Tree first = hdfs.treeAtSnapshot(top, from);
    Tree second = hdfs.treeAtSnapshot(top, to);
    Set<String> changed = first == null || second == null ? Set.of()
        : hdfs.tree.directoriesWithSameEntries(top, from, to,
            (a, b) -> !first.liveMetadata(a).equals(second.liveMetadata(b)));
    List<String> found = new ArrayList<>(actual.fields().items());
    List<String> wanted = new ArrayList<>(expected.fields().items());
    boolean adds = wanted.removeIf(line -> !found.contains(line) && line.startsWith("M\t")
        && unchanged.contains(line.substring(2)));
    boolean omits = found.removeIf(line -> !wanted.contains(line) && line.startsWith("M\t")
        && changed.contains(line.substring(2)));
    return (adds || omits) && wanted.equals(found);
  }

  /**
   * HDFS finds a rename's target by climbing through directories that may have arrived only after
   * both snapshots. The inode had left, so Hadal must list it on one side, without its contents.
   */
  private boolean listsRenameToMissingPath(Call call, Outcome expected, Outcome actual) {
    String from = call.named("from");
    String to = call.named("to");
    if (expected.failed() || actual.failed() || from.isEmpty() || to.isEmpty()) {
      return false;
    }
    String top = call.paths().get(0);
    List<String> wanted = new ArrayList<>();
    List<String> departed = new ArrayList<>();
    for (String line : expected.fields().items()) {
      String[] ends = line.substring(2).split(" -> ");
      boolean hasSource = hdfs.tree.snapshotContains(top, from, ends[0]);
      if (ends.length == 2 && hasSource != hdfs.tree.snapshotContains(top, to, ends[1])) {
        departed.add(ends[hasSource ? 0 : 1]);
        wanted.add(hasSource ? "-\t" + ends[0] : "+\t" + ends[1]);
      } else {
        wanted.add(line);
      }
    }
    for (String path : departed) {
      wanted.removeIf(line -> line.equals("M\t" + path) || line.startsWith(path + "/", 2));
    }
    return !departed.isEmpty() && wanted.stream().sorted().toList()
        .equals(actual.fields().items().stream().sorted().toList());
  }

  private void report(Call call, Tree before, String difference, String expected, String actual) {
    List<String> lines = new ArrayList<>();
    lines.add("seed " + seed + " " + hdfs.features + " step " + hdfs.step + ", " + call);
    before.along(call.paths()).forEach(entry -> lines.add("given " + entry));
    lines.add("HDFS:  " + expected);
    lines.add("Hadal: " + actual);
    findings.add(call.name() + ": " + difference, lines);
  }

  private SortedSet<String> refreshTrees() throws Exception {
    hdfs.refresh();
    hadal.refresh();
    return hdfs.tree.differences(hadal.tree);
  }

  /** Deletes the differing paths from both clusters, so that one finding does not cause others. */
  private boolean resynchronize(SortedSet<String> paths) throws Exception {
    if (paths.isEmpty()) {
      return true;
    }
    // The repair gets its own step, because it changes modification times.
    hadal.step = ++hdfs.step;
    Thread.sleep(1);
    diverged = true;
    // Snapshots would preserve the differences.
    hdfs.deleteSnapshots();
    hadal.deleteSnapshots();
    paths.removeIf(Tree::isInSnapshot);
    List<String> directories = new ArrayList<>();
    for (String path : paths) {
      if (Stream.of(hdfs, hadal).allMatch(it -> "directory".equals(it.tree.fields(path).get("type")))) {
        directories.add(path);
        continue;
      }
      for (Cluster cluster : List.of(hdfs, hadal)) {
        if (cluster.tree.entries().containsKey(path)) {
          cluster.namenode(Cluster.SUPERUSER).delete(path, true);
        }
      }
    }
    for (String path : directories) {
      hdfs.resetAttributes(path);
      hadal.resetAttributes(path);
    }
    return refreshTrees().isEmpty();
  }
}
