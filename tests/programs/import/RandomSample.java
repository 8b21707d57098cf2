import com.google.gson.Gson;
import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.SafeModeAction;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.server.namenode.FSDirectory;
import org.apache.hadoop.hdfs.server.namenode.NameNode;

/**
 * Runs Apache HDFS in this JVM to make a sample that holds one {@link History} per seed.
 *
 * <p>Usage: {@code RandomSample DIRECTORY MANIFEST FIRST_SEED LAST_SEED STEPS}
 */
final class RandomSample extends Case {
  public static void main(String[] args) {
    run(new String[] {"make"}, Map.of("make", () -> Manifest.ofOwnHistory(() -> make(args))));
  }

  private static void make(String[] args) throws Exception {
    Configuration conf = LocalHdfs.configuration();
    NameNode namenode = LocalHdfs.start(conf, args[0], History.DATANODES);
    var fs = (DistributedFileSystem) FileSystem.get(conf);
    List<String> policies = History.addEcPolicies(fs);
    for (int seed = Integer.parseInt(args[2]); seed <= Integer.parseInt(args[3]); seed++) {
      new History(fs, policies, seed, 0).run(Integer.parseInt(args[4]));
    }
    // Named like an unused seed for which all fields are compared.
    EqualXAttrs.addExamples(fs, Manifest.path("/-3"), policies.get(0));
    fs.setSafeMode(SafeModeAction.ENTER);
    fs.saveNamespace();
    EqualXAttrs.intern(namenode.getNamesystem().getFSDirectory());
    // HDFS's usage counters drift until it restarts, and the image does not store them.
    var recount = FSDirectory.class.getDeclaredMethod("updateCountForQuota");
    recount.setAccessible(true);
    recount.invoke(namenode.getNamesystem().getFSDirectory());
    Map<String, JsonObject> manifest = Manifest.of(fs);
    markUnreliableFields(manifest);
    Manifest.save(manifest, args[1]);
    // The DataNodes die with the JVM, in the middle of writing the open files.
    namenode.stop();
  }

  static void markUnreliableFields(Map<String, JsonObject> manifest) {
    Set<Long> live = liveInodes(manifest);
    manifest.forEach((path, entry) -> entry.add("unreliable", new Gson().toJsonTree(unreliableFields(path, entry, live))));
  }

  static Set<Long> liveInodes(Map<String, JsonObject> manifest) {
    return manifest.keySet().stream().filter(it -> !Manifest.isInSnapshot(it))
        .map(it -> manifest.get(it).get("inode").getAsLong()).collect(Collectors.toSet());
  }

  /** If a file has lost all of its blocks, reading it returns nothing instead of failing. */
  static boolean isUnreadable(JsonObject entry) {
    return entry.has("read_error") || entry.has("readable") && entry.get("readable").getAsLong() < entry.get("length").getAsLong();
  }

  /** Returns the fields that depend on HDFS's bugs or on lease recovery, and are therefore not compared. */
  static List<String> unreliableFields(String path, JsonObject entry, Set<Long> liveInodes) {
    if (path.equals("/")) {
      return List.of("count", "usage");
    }
    int seed = Integer.parseInt(path.split("/")[1]);
    boolean isDeleted = !liveInodes.contains(entry.get("inode").getAsLong());
    List<String> fields = new ArrayList<>();
    if (History.renames(seed)) {
      // HDFS charges for a moved inode as of a snapshot that may be gone, and does not count what
      // was deleted from it. Once the inode is deleted, it has no parent to inherit a policy from.
      fields.addAll(isDeleted ? List.of("storage_policy") : List.of("count", "usage"));
    }
    if (History.leavesFilesOpen(seed)) {
      // Recovery adds the flushed bytes, and also runs for files that only snapshots contain.
      fields.addAll(isDeleted ? List.of("blocks") : List.of("count", "usage", "diff_to_now"));
    }
    if (Manifest.isInSnapshot(path) && isUnreadable(entry)) {
      // HDFS loses a snapshot's blocks if the file is moved out of the directory and truncated.
      fields.addAll(List.of("length", "blocks", "read", "readable", "sha256", "checksum", "composite_checksum"));
    } else if (Manifest.isInSnapshot(path) && entry.get("length").getAsLong() == 0
        && entry.has("blocks") && !entry.getAsJsonArray("blocks").isEmpty()) {
      // In HDFS, a later append changes the checksum of an empty file in a snapshot.
      fields.addAll(List.of("checksum", "composite_checksum"));
    }
    return fields;
  }
}
