import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.Arrays;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.ha.HAServiceProtocol.RequestSource;
import org.apache.hadoop.ha.HAServiceProtocol.StateChangeRequestInfo;
import org.apache.hadoop.ha.protocolPB.HAServiceProtocolClientSideTranslatorPB;
import org.apache.hadoop.hdfs.DFSUtilClient;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocol.DatanodeInfo;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.DatanodeReportType;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.SafeModeAction;
import org.apache.hadoop.net.NetUtils;

/** The client for `hadal-bench import`. It starts before the cluster, so that its own startup does not count as downtime. */
public class Downtime extends Program {
  static final long BLOCK_BYTES = 128 << 20;
  static final int SMALL_BYTES = 4096;

  private final Configuration conf = new Configuration();
  private final InetSocketAddress namenode;
  private final DistributedFileSystem fs;
  private final byte[] buffer = new byte[1 << 20];

  Downtime() throws IOException {
    conf.addResource("hdfs-site.xml");
    // Bypass the client's failover and retries, whose backoff would add to the measured time.
    conf.setInt("ipc.client.connect.max.retries", 0);
    String address = conf.get("dfs.namenode.rpc-address." + conf.get("dfs.nameservices") + ".nn1");
    namenode = NetUtils.createSocketAddr(address);
    fs = (DistributedFileSystem) FileSystem.get(URI.create("hdfs://" + address), conf);
  }

  public static void main(String[] arguments) {
    serve(Downtime::new);
  }

  @Override
  double run(Workload workload) throws Exception {
    long bytes = workload.bytes();
    return seconds(() -> {
      switch (workload.operation()) {
        case "activate" -> await(this::activate);
        case "await-active" -> await(() -> fs.exists(new Path("/")));
        case "await-replicas" -> await(() -> !fs.getClient().setSafeMode(SafeModeAction.SAFEMODE_GET, true)
            && Arrays.stream(datanodes()).mapToLong(DatanodeInfo::getNumBlocks).sum() >= workload.count());
        case "await-service" -> await(this::readAndWrite);
        case "save" -> {
          fs.getClient().setSafeMode(SafeModeAction.SAFEMODE_ENTER, true);
          fs.saveNamespace();
        }
        case "shut-down-datanodes" -> {
          for (DatanodeInfo node : datanodes()) {
            DFSUtilClient.createClientDatanodeProtocolProxy(node, conf, 60_000, false).shutdownDatanode(false);
          }
        }
        case "write-own" -> write("/own", bytes);
        case "own", "adopted", "legacy" -> FileSystemCalls.read(fs, new Path("/" + workload.operation()), bytes, buffer);
        default -> throw new IllegalArgumentException(workload.operation());
      }
      return null;
    });
  }

  private DatanodeInfo[] datanodes() throws IOException {
    return fs.getDataNodeStats(DatanodeReportType.LIVE);
  }

  private boolean activate() throws IOException {
    try (var service = new HAServiceProtocolClientSideTranslatorPB(namenode, conf)) {
      service.transitionToActive(new StateChangeRequestInfo(RequestSource.REQUEST_BY_USER_FORCED));
    }
    return true;
  }

  private boolean readAndWrite() throws IOException {
    try (var in = fs.open(new Path("/d0000000000/part-0000000000.parquet"))) {
      FileSystemCalls.check(Arrays.equals(in.readAllBytes(), new byte[SMALL_BYTES]), "wrong data");
    }
    write("/probe-" + System.nanoTime(), SMALL_BYTES);
    return true;
  }

  private void write(String path, long bytes) throws IOException {
    FileSystemCalls.fill(fs.create(new Path(path), false, buffer.length, (short) 1, BLOCK_BYTES), bytes);
  }

  private static void await(Callable<Boolean> condition) throws Exception {
    long deadline = System.nanoTime() + TimeUnit.MINUTES.toNanos(20);
    IOException lastFailure = null;
    while (System.nanoTime() < deadline) {
      try {
        if (condition.call()) {
          return;
        }
      } catch (IOException failure) {
        lastFailure = failure;
      }
      Thread.sleep(100);
    }
    throw new IOException("timed out waiting for the cluster", lastFailure);
  }
}
