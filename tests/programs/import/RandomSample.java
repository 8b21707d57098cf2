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
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.protocol.ErasureCodingPolicy;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.hdfs.server.namenode.EditLogFileOutputStream;
import org.apache.hadoop.hdfs.server.namenode.FSDirectory;
import org.apache.hadoop.hdfs.server.namenode.NameNode;
import org.apache.hadoop.io.erasurecode.ECSchema;
import org.apache.hadoop.metrics2.lib.DefaultMetricsSystem;

/**
 * Runs Apache HDFS in this JVM to make a sample that holds one {@link History} per seed.
 *
 * <p>Usage: {@code RandomSample DIRECTORY MANIFEST FIRST_SEED LAST_SEED STEPS}
 */
final class RandomSample extends Case {
  private static final int DATANODES = 5;

  public static void main(String[] args) {
    run(new String[] {"make"}, Map.of("make", () -> make(args)));
  }

  private static void make(String[] args) throws Exception {
    Configuration conf = configuration();
    NameNode namenode = start(conf, args[0], DATANODES);
    var fs = (DistributedFileSystem) FileSystem.get(conf);
    List<String> policies = new ArrayList<>();
    for (var added : fs.addErasureCodingPolicies(new ErasureCodingPolicy[] {
        new ErasureCodingPolicy(new ECSchema("rs", 3, 2), 1024), new ErasureCodingPolicy(new ECSchema("xor", 2, 1), 4096)})) {
      policies.add(added.getPolicy().getName());
      fs.enableErasureCodingPolicy(added.getPolicy().getName());
    }
    for (int seed = Integer.parseInt(args[2]); seed <= Integer.parseInt(args[3]); seed++) {
      new History(fs, policies, seed).run(Integer.parseInt(args[4]));
    }
    fs.setSafeMode(SafeModeAction.ENTER);
    // HDFS's usage counters drift until it restarts, and the image does not store them.
    var recount = FSDirectory.class.getDeclaredMethod("updateCountForQuota");
    recount.setAccessible(true);
    recount.invoke(namenode.getNamesystem().getFSDirectory());
    Map<String, JsonObject> manifest = Manifest.of(fs);
    Set<Long> live = manifest.keySet().stream().filter(it -> !Manifest.isInSnapshot(it))
        .map(it -> manifest.get(it).get("inode").getAsLong()).collect(Collectors.toSet());
    manifest.forEach((path, entry) -> entry.add("unreliable", new Gson().toJsonTree(unreliableFields(path, entry, live))));
    Manifest.save(manifest, args[1]);
    fs.saveNamespace();
    // The DataNodes die with the JVM, in the middle of writing the open files.
    namenode.stop();
  }

  /** Returns the fields that depend on HDFS's bugs or on lease recovery, and are therefore not compared. */
  private static List<String> unreliableFields(String path, JsonObject entry, Set<Long> liveInodes) {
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
    if (Manifest.isInSnapshot(path) && entry.has("read_error")) {
      // HDFS loses a snapshot's blocks if the file is moved out of the directory and truncated.
      fields.addAll(List.of("length", "blocks", "read", "readable", "sha256", "checksum", "composite_checksum"));
    } else if (Manifest.isInSnapshot(path) && entry.get("length").getAsLong() == 0
        && entry.has("blocks") && !entry.getAsJsonArray("blocks").isEmpty()) {
      // In HDFS, a later append changes the checksum of an empty file in a snapshot.
      fields.addAll(List.of("checksum", "composite_checksum"));
    }
    return fields;
  }

  static Configuration configuration() {
    Configuration conf = new HdfsConfiguration();
    conf.set("fs.defaultFS", "hdfs://127.0.0.1:0");
    for (String key : List.of("namenode.http-address", "datanode.address", "datanode.ipc.address", "datanode.http.address")) {
      conf.set("dfs." + key, "127.0.0.1:0");
    }
    conf.set("dfs.datanode.hostname", "127.0.0.1");
    conf.set("dfs.heartbeat.interval", "50ms");
    conf.setInt("dfs.client.block.write.locateFollowingBlock.initial.delay.ms", 5);
    conf.setInt("dfs.client.block.write.locateFollowingBlock.retries", 14);
    conf.set("dfs.client.block.write.replace-datanode-on-failure.policy", "NEVER");
    conf.setLong("dfs.namenode.fs-limits.min-block-size", 1024);
    conf.setBoolean("dfs.namenode.redundancy.considerLoad", false);
    conf.setBoolean("fs.automatic.close", false);
    return conf;
  }

  /** Formats and starts HDFS, laid out for {@code hadal dev --import-hdfs}, and points {@code conf} at it. */
  static NameNode start(Configuration conf, String directory, int datanodeCount) throws Exception {
    DefaultMetricsSystem.setMiniClusterMode(true);
    EditLogFileOutputStream.setShouldSkipFsyncForTesting(true);
    conf.set("dfs.namenode.name.dir", "file://" + directory + "/nn");
    NameNode.format(conf);
    NameNode namenode = NameNode.createNameNode(new String[0], conf);
    conf.set("fs.defaultFS", "hdfs://127.0.0.1:" + namenode.getNameNodeAddress().getPort());
    for (int n = 1; n <= datanodeCount; n++) {
      Configuration own = new Configuration(conf);
      own.set("dfs.datanode.data.dir", "%1$s/dn%2$d/1,%1$s/dn%2$d/2".formatted(directory, n));
      await("the DataNode to start", DataNode.createDataNode(new String[0], own)::isDatanodeFullyStarted);
    }
    var datanodes = namenode.getNamesystem().getBlockManager().getDatanodeManager();
    await("the first heartbeats", () -> datanodes.getDatanodes().stream().allMatch(it -> it.getRemaining() > 0));
    return namenode;
  }
}
