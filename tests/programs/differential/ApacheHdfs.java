import java.io.IOException;
import java.lang.reflect.Method;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.hdfs.server.namenode.FSDirectory;
import org.apache.hadoop.hdfs.server.namenode.NameNode;

/** Runs Apache HDFS inside this JVM, with one NameNode and one DataNode on ephemeral ports. */
final class ApacheHdfs {
  private ApacheHdfs() {}

  /** Formats {@code directory}, starts the nodes, and connects to them. */
  static Cluster start(Configuration common, Path directory) throws Exception {
    Configuration conf = LocalHdfs.configure(new Configuration(common));
    conf.set("hadoop.tmp.dir", directory.toAbsolutePath().toString());
    conf.setInt("dfs.namenode.quota.init-threads", 1);
    // Block recovery starts on a heartbeat.
    conf.set("dfs.heartbeat.interval", "100ms");
    // Hadal always captures the length of open files and accepts satisfyStoragePolicy.
    conf.setBoolean("dfs.namenode.snapshot.capture.openfiles", true);
    conf.set("dfs.storage.policy.satisfier.mode", "external");

    NameNode.format(conf);
    NameNode namenode = NameNode.createNameNode(new String[0], conf);
    URI rpc = URI.create("hdfs://127.0.0.1:" + namenode.getNameNodeAddress().getPort());
    URI web = URI.create("webhdfs://127.0.0.1:" + namenode.getHttpAddress().getPort());
    conf.set("fs.defaultFS", rpc.toString());
    DataNode datanode = DataNode.createDataNode(new String[0], conf);
    if (!Cluster.await(datanode::isDatanodeFullyStarted)) {
      throw new IOException("the Apache HDFS DataNode did not start");
    }
    Cluster cluster = new Cluster(common, rpc, web);
    Method recount = FSDirectory.class.getDeclaredMethod("updateCountForQuota");
    recount.setAccessible(true);
    cluster.inodes = namenode.getNamesystem().getFSDirectory();
    cluster.recount = () -> recount.invoke(cluster.inodes);
    return cluster;
  }

  /** Translates Hadal's groups file into {@code hadoop.user.group.static.mapping.overrides}. */
  static String groupMapping(Path groupsFile) throws IOException {
    Map<String, List<String>> groupsByUser = new TreeMap<>();
    for (String line : Files.readAllLines(groupsFile)) {
      String[] parts = line.split(": ");
      for (String user : parts[1].split(", ")) {
        groupsByUser.computeIfAbsent(user, key -> new ArrayList<>()).add(parts[0]);
      }
    }
    return groupsByUser.entrySet().stream()
        .map(entry -> entry.getKey() + "=" + String.join(",", entry.getValue()))
        .collect(Collectors.joining(";"));
  }
}
