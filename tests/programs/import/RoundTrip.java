import com.google.common.collect.Iterables;
import com.google.common.collect.Maps;
import com.google.gson.Gson;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.commons.codec.digest.DigestUtils;
import org.apache.commons.lang3.ArrayUtils;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;
import org.apache.hadoop.hdfs.protocol.HdfsLocatedFileStatus;
import org.apache.hadoop.hdfs.protocol.OpenFileEntry;
import org.apache.hadoop.hdfs.protocol.OpenFilesIterator.OpenFilesType;
import org.apache.hadoop.ipc.RemoteException;
import org.apache.hadoop.util.functional.FunctionRaisingIOE;
import org.apache.hadoop.util.functional.RemoteIterators;

/** The stages of a round trip from Apache HDFS to Hadal and back, with one {@link History} per seed. */
final class RoundTrip extends Case {
  private static final String ORIGINAL_MANIFEST = "logs/original.manifest.jsonl";
  private static final String MANIFEST = "logs/hadal.manifest.jsonl";
  private static final boolean IS_HADOOP_3 = System.getProperty("release").startsWith("3.");
  private static final String[] HISTORIES = System.getProperty("histories").split(" ");
  private static final List<Integer> SEEDS =
      IntStream.rangeClosed(Integer.parseInt(HISTORIES[0]), Integer.parseInt(HISTORIES[1])).boxed().toList();
  private static final int STEPS = Integer.parseInt(HISTORIES[2]);

  public static void main(String[] names) {
    run(names, Map.of(
        "write-to-hdfs", () -> Manifest.ofOwnHistory(RoundTrip::writeToHdfs),
        "compare-import", RoundTrip::compareImport,
        "write-to-hadal", RoundTrip::writeToHadal,
        "describe-hadal", RoundTrip::describeHadal,
        "delete-snapshots", RoundTrip::deleteSnapshots,
        "reorganize", RoundTrip::reorganize));
  }

  static DistributedFileSystem client(String... settings) throws Exception {
    return connect(ArrayUtils.addAll(settings, "fs.automatic.close", "false", "dfs.client.read.shortcircuit", "false",
        "dfs.client.block.write.replace-datanode-on-failure.policy", "NEVER",
        "dfs.client.block.write.locateFollowingBlock.initial.delay.ms", "20",
        "dfs.client.block.write.locateFollowingBlock.retries", "12"));
  }

  private static void writeToHdfs() throws Exception {
    try (var hdfs = new HdfsProcess("sample")) {
      List<String> policies = IS_HADOOP_3 ? History.addEcPolicies(hdfs.fs) : List.of();
      History.rollKeys(hdfs.fs);
      runHistories(STEPS, seed -> new History(hdfs.fs, policies, seed, 0).withZones());
      hdfs.save();
      Manifest.save(describe(hdfs.fs), ORIGINAL_MANIFEST);
    }
  }

  private static void compareImport() throws Exception {
    DistributedFileSystem fs = client();
    await("the open files to be recovered", () -> openFiles(fs).isEmpty());
    Map<String, JsonObject> hdfs = Manifest.load(ORIGINAL_MANIFEST);
    RandomSample.markUnreliableFields(hdfs);
    // HDFS's usage counters drift until it restarts.
    hdfs.values().forEach(it -> it.remove("usage"));
    checkNoDifferences(hdfs, describe(fs));
    for (Path snapshot : snapshotsWithLaterBlocks(Manifest.load(ORIGINAL_MANIFEST))) {
      System.out.println("delete snapshot that HDFS corrupted " + snapshot);
      fs.deleteSnapshot(snapshot.getParent().getParent(), snapshot.getName());
    }
  }

  /**
   * If a file is moved out of a snapshot's directory, truncated and appended to, HDFS shows the new
   * blocks in that snapshot. Returns the snapshots for which a version in between lacks such a
   * block. The export refuses those, because HDFS could free the block too early.
   */
  private static Set<Path> snapshotsWithLaterBlocks(Map<String, JsonObject> manifest) {
    List<String> files = new ArrayList<>(pathsWith("blocks", manifest));
    files.sort(Comparator.comparing(RoundTrip::stepOf).reversed());
    Set<Path> corrupt = new TreeSet<>();
    Set<Long> seen = new HashSet<>();
    Map<Long, Set<Long>> newerBlocks = new HashMap<>();
    for (String path : files) {
      JsonObject file = manifest.get(path);
      Set<Long> blocks = blocksWithinLength(file);
      Set<Long> newer = newerBlocks.getOrDefault(inode(file), blocks);
      if (blocks.stream().anyMatch(it -> seen.contains(it) && !newer.contains(it))) {
        corrupt.add(new Path(path.replaceFirst("(/\\.snapshot/[^/]+).*", "$1")));
      } else {
        seen.addAll(blocks);
        newerBlocks.put(inode(file), blocks);
      }
    }
    return corrupt;
  }

  /** Returns the step of the {@link History} at which a path's snapshot was taken. */
  private static int stepOf(String path) {
    String step = path.replaceFirst(".*/\\.snapshot/s(\\d+).*", "$1");
    return Manifest.isInSnapshot(path) ? Integer.parseInt(step) : Integer.MAX_VALUE;
  }

  private static Set<Long> blocksWithinLength(JsonObject file) {
    Set<Long> ids = new HashSet<>();
    long remaining = file.get("length").getAsLong();
    for (var block : file.getAsJsonArray("blocks")) {
      if (remaining > 0) {
        ids.add(block.getAsJsonArray().get(0).getAsLong());
        remaining -= block.getAsJsonArray().get(2).getAsLong();
      }
    }
    return ids;
  }

  private static void writeToHadal() throws Exception {
    DistributedFileSystem writer = client();
    DistributedFileSystem fs = client();
    List<String> policies = History.addEcPolicies(fs);
    History.rollKeys(fs);
    runHistories(STEPS, seed -> {
      History history = new History(writer, IS_HADOOP_3 ? policies : List.of(), seed, STEPS).withZones().withNativeWrites();
      return seed % 3 == 2 ? history.tangled() : history;
    });
    crash(writer);
    // Open files are obstacles only if they are deleted or striped.
    await("the deleted files to be recovered", () -> openFiles(fs).stream().noneMatch(Manifest::isInSnapshot));
    for (String path : openFiles(fs)) {
      if (fs.getFileStatus(new Path(path)).isErasureCoded()) {
        recover(fs, List.of(path));
      }
    }
  }

  private static void describeHadal() throws Exception {
    Map<String, JsonObject> manifest = describe(client());
    manifest.forEach((path, entry) -> check(!RandomSample.isUnreadable(entry), "Hadal cannot read " + path));
    Manifest.save(manifest, MANIFEST);
  }

  /** Returns a {@link Manifest} that also has the keys of zones and files, and the states of the erasure coding policies. */
  private static Map<String, JsonObject> describe(DistributedFileSystem fs) throws Exception {
    Map<String, JsonObject> manifest = Manifest.of(fs, IS_HADOOP_3);
    for (String path : manifest.keySet()) {
      JsonObject entry = manifest.get(path);
      var zone = fs.getEZForPath(new Path(path));
      if (zone != null && entry.has("block_size")) {
        entry.addProperty("file_key", fs.getFileEncryptionInfo(new Path(path)).toStringStable());
      } else if (zone != null) {
        entry.addProperty(zone.getId() == inode(entry) ? "zone_key" : "inherited_key", zone.getKeyName());
      }
    }
    if (IS_HADOOP_3) {
      fs.getAllErasureCodingPolicies().forEach(it -> manifest.get("/").addProperty(it.getPolicy().getName(), it.toString()));
    }
    return manifest;
  }

  /** Each truncate waits for a heartbeat, so the histories run in parallel. */
  private static void runHistories(int steps, FunctionRaisingIOE<Integer, History> history) throws Exception {
    // These create the first zones. Hadoop 2 can fail if its first calls to the KMS are concurrent.
    List<History> histories = new ArrayList<>();
    for (int seed : SEEDS) {
      histories.add(history.apply(seed));
    }
    var tasks = histories.stream().map(it -> inBackground(() -> {
      it.run(steps);
      return null;
    }));
    for (var task : tasks.toList()) {
      task.get();
    }
  }

  private static Set<String> openFiles(DistributedFileSystem fs) throws IOException {
    var files = RemoteIterators.toList(fs.listOpenFiles(EnumSet.of(OpenFilesType.ALL_OPEN_FILES), "/"));
    return files.stream().map(OpenFileEntry::getFilePath).collect(Collectors.toSet());
  }

  private static void recover(DistributedFileSystem fs, Collection<String> paths) throws Exception {
    for (String path : paths) {
      fs.recoverLease(new Path(path));
    }
    for (String path : paths) {
      await("the recovery of " + path, () -> fs.isFileClosed(new Path(path)));
    }
  }

  /** HDFS shows what Hadal showed, and deletes the snapshots in any order without a loss or a leak. */
  private static void deleteSnapshots() throws Exception {
    Map<String, JsonObject> expected = Manifest.load(MANIFEST);
    try (var hdfs = new HdfsProcess("exported")) {
      checkEquals(pathsWith("open", expected), openFiles(hdfs.fs), "open files");
      // After any restart, HDFS counts the last block of an open file as missing from its snapshots.
      recover(hdfs.fs, openFiles(hdfs.fs));
      hdfs.checkHealthy();
      compare(describe(hdfs.fs), Manifest.load(MANIFEST));
      List<String> snapshots = snapshots(expected);
      Collections.shuffle(snapshots, new Random(SEEDS.get(0)));
      for (int remaining : List.of(snapshots.size() / 2, 0)) {
        while (snapshots.size() > remaining) {
          String deleted = deleteFirst(hdfs.fs, snapshots);
          expected.keySet().removeIf(it -> it.equals(deleted) || it.startsWith(deleted + "/"));
        }
        hdfs.saveAndRestart();
        hdfs.checkHealthy();
        checkContents(hdfs.fs, expected);
      }
      long blocks = expected.values().stream().filter(it -> it.has("blocks")).mapToLong(it -> it.getAsJsonArray("blocks").size()).sum();
      checkEquals((long) expected.size(), hdfs.metric("FilesTotal"), "inodes without snapshots");
      checkEquals(blocks, hdfs.metric("BlocksTotal"), "blocks without snapshots");
      checkZones(hdfs.fs, pathsWith("zone_key", expected));
    }
  }

  /** HDFS lists exactly these zones, and encrypts new files in them with the KMS from the exported site files. */
  private static void checkZones(DistributedFileSystem fs, Set<String> zones) throws IOException {
    checkEquals(zones, RemoteIterators.toList(fs.listEncryptionZones()).stream().map(it -> it.getPath()).collect(Collectors.toSet()), "zones");
    for (String zone : zones) {
      Path path = new Path(zone, "new");
      write(fs, path, 100);
      check(fs.getFileEncryptionInfo(path) != null, path + " is not encrypted");
      checkContent(fs, path, 100);
    }
  }

  /** HDFS keeps the exported snapshots intact while their files are moved and deleted. */
  private static void reorganize() throws Exception {
    List<String> snapshots = snapshots(Manifest.load(MANIFEST));
    try (var hdfs = new HdfsProcess("exported")) {
      // HDFS can also checkpoint the open files before it recovers them.
      hdfs.saveAndRestart();
      recover(hdfs.fs, openFiles(hdfs.fs));
      Map<String, String> before = list(hdfs.fs, snapshots);
      runHistories(STEPS / 8, seed -> new History(hdfs.fs, List.of(), seed, 2 * STEPS).reorganizing());
      checkSame(before, list(hdfs.fs, snapshots), "moving and deleting files");
      // When Hadoop 2 loads its own image, it can lose the replicas of a truncated file that it has deleted.
      if (IS_HADOOP_3) {
        hdfs.saveAndRestart();
        checkSame(before, list(hdfs.fs, snapshots), "the restart");
      }
      Collections.shuffle(snapshots, new Random(-SEEDS.get(0)));
      while (!snapshots.isEmpty()) {
        deleteFirst(hdfs.fs, snapshots);
      }
      hdfs.saveAndRestart();
      hdfs.checkHealthy();
    }
  }

  private static void compare(Map<String, JsonObject> hdfs, Map<String, JsonObject> hadal) throws IOException {
    Manifest.save(hdfs, "logs/exported.manifest.jsonl");
    Set<Long> known = hadal.values().stream().map(RoundTrip::inode).collect(Collectors.toSet());
    Set<String> copies = Maps.filterEntries(hdfs,
        it -> Manifest.isInSnapshot(it.getKey()) && !it.getValue().has("block_size") && !known.contains(inode(it.getValue()))).keySet();
    Set<String> withCopies = copies.stream().map(RoundTrip::historyOf).collect(Collectors.toSet());
    Set<String> open = pathsWith("open", hadal);
    // In this direction, Hadal shows the files before their recovery.
    open.forEach(new Comparison(hadal, hdfs)::recover);
    Set<Long> live = RandomSample.liveInodes(hdfs);
    hdfs.forEach((path, entry) -> {
      check(!RandomSample.isUnreadable(entry), "HDFS cannot read " + path);
      List<String> fields = new ArrayList<>(RandomSample.unreliableFields(path, entry, live));
      // When HDFS loads a directory that has only type quotas, it adds the highest name quota.
      if (!path.equals("/") && entry.has("name_quota") && entry.get("name_quota").getAsLong() == Long.MAX_VALUE) {
        entry.remove("name_quota");
      }
      if (!IS_HADOOP_3) {
        // Files that were truncated and deleted are exported with a final length of 0.
        fields.add("count");
      }
      if (open.contains(path)) {
        // HDFS sets it when it closes the file.
        fields.add("mtime");
      }
      if (copies.contains(path)) {
        fields.add("inode");
      }
      if (withCopies.contains(historyOf(path))) {
        fields.add("diff_to_now");
      }
      entry.add("unreliable", new Gson().toJsonTree(fields));
    });
    checkNoDifferences(hdfs, hadal);
    System.out.printf("HDFS recovered %d open files; %d histories needed copies%n", open.size(), withCopies.size());
  }

  private static void checkNoDifferences(Map<String, JsonObject> hdfs, Map<String, JsonObject> hadal) {
    for (String path : pathsWith("diff_to_now", hdfs)) {
      dropUnreliableModifications(hdfs.get(path).getAsJsonObject("diff_to_now"), hadal.get(path).getAsJsonObject("diff_to_now"));
    }
    List<String> differences = new Comparison(hdfs, hadal).differences();
    differences.forEach(System.out::println);
    checkEquals(0, differences.size(), "differences between HDFS (expected) and Hadal (found)");
    System.out.printf("compared %d paths, including %d snapshots, %d zones and %d encrypted files%n",
        hdfs.size(), snapshots(hdfs).size(), pathsWith("zone_key", hdfs).size(), pathsWith("file_key", hdfs).size());
  }

  /** HDFS compares extended attributes by identity, so it can report equal ones as modified. */
  private static void dropUnreliableModifications(JsonObject hdfs, JsonObject hadal) {
    for (String name : hdfs.keySet()) {
      Iterables.removeIf(hdfs.getAsJsonArray(name), it -> it.getAsString().startsWith("M") && !hadal.getAsJsonArray(name).contains(it));
      // Hadoop 2 keeps no quota for a snapshot's root, so it overlooks the removal of one.
      var root = new JsonPrimitive("M\t.");
      if (!IS_HADOOP_3 && !hdfs.getAsJsonArray(name).contains(root)) {
        hadal.getAsJsonArray(name).remove(root);
      }
    }
  }

  /** Deletes and returns the first snapshot, and checks that the rest of its history is unchanged. */
  private static String deleteFirst(DistributedFileSystem fs, List<String> snapshots) throws IOException {
    String name = snapshots.remove(0);
    List<String> rest = new ArrayList<>(List.of(historyOf(name)));
    snapshots.stream().filter(it -> historyOf(it).equals(historyOf(name))).forEach(rest::add);
    Map<String, String> before = list(fs, rest);
    Map<String, String> shown = list(fs, List.of(name));
    System.out.println("delete exported snapshot " + name);
    try {
      fs.deleteSnapshot(new Path(name).getParent().getParent(), new Path(name).getName());
    } catch (RemoteException e) {
      // HDFS also fails on its own history: mkdir d, snapshot, create d/f, snapshot s, truncate
      // d/f, delete d, delete s. It lowers the replication of blocks that it has just freed. By
      // then the snapshot is gone from memory, and the callers' checkpoints make that permanent.
      boolean hitFreedBlock = e.getMessage().contains("\"bc\" is null")
          && e.getMessage().contains("FSDirectory.updateReplicationFactor");
      if (!hitFreedBlock || !freesChildOfDeletedDirectory(shown, before)) {
        throw e;
      }
      check(!fs.exists(new Path(name)), name + " still exists");
      System.out.println("HDFS threw a NullPointerException after deleting " + name);
    }
    checkSame(before, list(fs, rest), "deleting " + name);
    return name;
  }

  /** Whether only {@code snapshot} has some child of a deleted directory that others still show. */
  private static boolean freesChildOfDeletedDirectory(
      Map<String, String> snapshot, Map<String, String> rest) {
    Set<Long> kept = inodes(rest);
    Set<Long> live = inodes(Maps.filterKeys(rest, it -> !Manifest.isInSnapshot(it)));
    return snapshot.entrySet().stream()
        .filter(it -> !kept.contains(inode(it.getValue())))
        .map(it -> snapshot.get(new Path(it.getKey()).getParent().toString()))
        .anyMatch(it -> it != null && kept.contains(inode(it)) && !live.contains(inode(it)));
  }

  /** Describes everything under some directories. This is much faster than a {@link Manifest}. */
  private static Map<String, String> list(DistributedFileSystem fs, List<String> directories) throws IOException {
    Map<String, String> entries = new TreeMap<>();
    for (String directory : directories) {
      for (HdfsFileStatus it : fs.getClient().listPaths(directory, HdfsFileStatus.EMPTY_NAME, true).getPartialListing()) {
        // In HDFS, a new entry can change the modification time that snapshots show for its directory.
        long modified = it.isDirectory() ? 0 : it.getModificationTime();
        List<Object> fields = new ArrayList<>(List.of(it.getFileId(), it.getLen(), modified, it.getOwner(), it.getPermission(), it.getReplication()));
        if (it.isDirectory() && it.getChildrenNum() > 0) {
          entries.putAll(list(fs, List.of(it.getFullName(directory))));
        } else if (it.getLen() > 0) {
          ((HdfsLocatedFileStatus) it).getLocatedBlocks().getLocatedBlocks()
              .forEach(block -> fields.add(block.getBlock().getBlockName() + (block.getLocations().length == 0 ? " is missing" : "")));
        }
        entries.put(it.getFullName(directory), fields.toString());
      }
    }
    return entries;
  }

  private static void checkSame(Map<String, String> before, Map<String, String> after, String action) {
    check(before.equals(after), "before and after " + action + ": " + Maps.difference(before, after));
  }

  private static void checkContents(DistributedFileSystem fs, Map<String, JsonObject> expected) throws IOException {
    for (String name : pathsWith("sha256", expected)) {
      checkEquals(expected.get(name).get("sha256").getAsString(), DigestUtils.sha256Hex(read(fs, new Path(name))), "SHA-256 of " + name);
    }
  }

  private static Set<String> pathsWith(String field, Map<String, JsonObject> manifest) {
    return Set.copyOf(Maps.filterValues(manifest, it -> it.has(field)).keySet());
  }

  private static List<String> snapshots(Map<String, JsonObject> manifest) {
    return new ArrayList<>(manifest.keySet().stream().filter(it -> it.matches(".*/\\.snapshot/[^/]+")).toList());
  }

  /** Returns the top directory of the history that a path belongs to. */
  private static String historyOf(String path) {
    return path.replaceFirst("^(/[^/]*).*", "$1");
  }

  private static long inode(JsonObject entry) {
    return entry.get("inode").getAsLong();
  }

  /** Returns the inode ID in a value from {@link #list}. */
  private static long inode(String fields) {
    return Long.parseLong(fields.substring(1, fields.indexOf(',')));
  }

  private static Set<Long> inodes(Map<String, String> listing) {
    return listing.values().stream().map(RoundTrip::inode).collect(Collectors.toSet());
  }
}
