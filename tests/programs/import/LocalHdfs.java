import java.io.File;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.DatanodeReportType;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.hdfs.server.namenode.EditLogFileOutputStream;
import org.apache.hadoop.hdfs.server.namenode.NameNode;
import org.apache.hadoop.metrics2.lib.DefaultMetricsSystem;
import org.apache.hadoop.util.ExitUtil;

/**
 * Runs Apache HDFS in this JVM. This class also runs with the jars of Hadoop 2.10.
 *
 * <p>Usage: {@code LocalHdfs DIRECTORY DATANODES}, where the directory is empty or holds an export.
 * Prints the NameNode's URLs once it is ready, restarts it for each byte of input, and exits at the
 * end of the input.
 */
final class LocalHdfs extends Case {
  public static void main(String[] args) {
    run(new String[] {"serve"}, Map.of("serve", () -> serve(args[0], Integer.parseInt(args[1]))));
  }

  private static void serve(String directory, int datanodeCount) throws Exception {
    Configuration conf = configuration();
    // Hadoop 2 accepts only whole seconds.
    conf.setInt("dfs.heartbeat.interval", 1);
    conf.setBoolean("dfs.namenode.replication.considerLoad", false);
    conf.setInt("dfs.namenode.safemode.extension", 0);
    conf.setInt("dfs.namenode.safemode.threshold-pct", 1);
    // Reads must not change what is compared.
    conf.setInt("dfs.namenode.accesstime.precision", 0);
    NameNode namenode;
    if (new File(directory, "conf").exists()) {
      List<Configuration> datanodes = new ArrayList<>();
      for (int n = 1; n <= datanodeCount; n++) {
        datanodes.add(withSiteFiles(conf, directory + "/conf/dn" + n));
      }
      conf = withSiteFiles(conf, directory + "/conf/nn1");
      namenode = start(conf, datanodes);
    } else {
      conf.set("hadoop.security.key.provider.path", System.getenv("HADAL_KMS__URI"));
      conf.setBoolean("dfs.namenode.acls.enabled", true);
      conf.setLong("dfs.namenode.accesstime.precision", 3_600_000);
      namenode = start(conf, directory, datanodeCount);
    }
    while (true) {
      System.out.println("ready " + conf.get("fs.defaultFS") + " http://127.0.0.1:" + namenode.getHttpAddress().getPort());
      if (System.in.read() < 0) {
        return;
      }
      namenode.stop();
      namenode.join();
      namenode = NameNode.createNameNode(new String[0], conf);
      awaitDatanodes(namenode, datanodeCount);
    }
  }

  /** What has been set on {@code conf} overrides the files. */
  private static Configuration withSiteFiles(Configuration conf, String directory) {
    Configuration own = new Configuration(conf);
    own.addResource(new Path(directory, "core-site.xml"));
    own.addResource(new Path(directory, "hdfs-site.xml"));
    own.set("dfs.namenode.rpc-address", "127.0.0.1:0");
    return own;
  }

  static Configuration configuration() {
    return configure(new HdfsConfiguration());
  }

  /** Adds the settings for running HDFS in this JVM to {@code conf}, and returns it. */
  static Configuration configure(Configuration conf) {
    DefaultMetricsSystem.setMiniClusterMode(true);
    EditLogFileOutputStream.setShouldSkipFsyncForTesting(true);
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
    conf.set("dfs.namenode.name.dir", "file://" + directory + "/nn");
    NameNode.format(conf);
    List<Configuration> datanodes = new ArrayList<>();
    for (int n = 1; n <= datanodeCount; n++) {
      Configuration own = new Configuration(conf);
      own.set("dfs.datanode.data.dir", "%1$s/dn%2$d/1,%1$s/dn%2$d/2".formatted(directory, n));
      datanodes.add(own);
    }
    return start(conf, datanodes);
  }

  private static NameNode start(Configuration conf, List<Configuration> datanodes) throws Exception {
    // The NameNode would exit if a history has corrupted its image. This makes the call fail instead.
    ExitUtil.disableSystemExit();
    NameNode namenode = NameNode.createNameNode(new String[0], conf);
    pointAt(namenode, conf);
    for (Configuration own : datanodes) {
      pointAt(namenode, own);
      await("the DataNode to start", DataNode.createDataNode(new String[0], own)::isDatanodeFullyStarted);
    }
    awaitDatanodes(namenode, datanodes.size());
    return namenode;
  }

  private static void pointAt(NameNode namenode, Configuration conf) {
    String address = "127.0.0.1:" + namenode.getNameNodeAddress().getPort();
    conf.set("fs.defaultFS", "hdfs://" + address);
    conf.set("dfs.namenode.rpc-address", address);
  }

  private static void awaitDatanodes(NameNode namenode, int count) throws Exception {
    var datanodes = namenode.getNamesystem().getBlockManager().getDatanodeManager();
    await("the first heartbeats and block reports", () -> count == datanodes.getDatanodeListForReport(DatanodeReportType.LIVE).stream()
        .filter(it -> it.getRemaining() > 0 && it.checkBlockReportReceived()).count());
    await("the end of safe mode", () -> !namenode.isInSafeMode());
  }
}
