import java.io.File;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.LocalHBaseCluster;
import org.apache.hadoop.hbase.PerformanceEvaluation;
import org.apache.hadoop.hbase.TableName;
import org.apache.hadoop.hbase.client.Admin;
import org.apache.hadoop.hbase.client.ConnectionFactory;
import org.apache.hadoop.hbase.zookeeper.MiniZooKeeperCluster;
import org.apache.hadoop.util.ToolRunner;

/** Runs HBase's PerformanceEvaluation against a master and a region server in this JVM. */
public class HBaseEvaluation extends Program {
  private static final TableName TABLE = TableName.valueOf(PerformanceEvaluation.TABLE_NAME);

  private final Configuration conf = HBaseConfiguration.create();
  private final Admin admin;

  HBaseEvaluation() throws Exception {
    conf.set("hbase.rootdir", conf.get("fs.defaultFS") + "/hbase");
    conf.set("hbase.tmp.dir", new File("hbase").getAbsolutePath());
    // The HBase instances for Hadal and HDFS share a host, so let them pick free ports.
    conf.setInt("hbase.zookeeper.property.clientPort", new MiniZooKeeperCluster(conf).startup(new File("zookeeper")));
    for (String server : new String[] {"master", "regionserver"}) {
      conf.setInt("hbase." + server + ".port", 0);
      conf.setInt("hbase." + server + ".info.port", -1);
    }
    // The table is much smaller than a real one, so with the default cache size no read would reach the file system.
    conf.setFloat("hfile.block.cache.size", 0.005f);
    new LocalHBaseCluster(conf).startup();
    admin = ConnectionFactory.createConnection(conf).getAdmin();
    admin.listTableNames();
  }

  public static void main(String[] arguments) {
    serve(HBaseEvaluation::new);
  }

  @Override
  double run(Workload workload) throws Exception {
    if (workload.operation().equals("clean")) {
      // Keep the table, because recreating it would add to the measured write time. Later rounds overwrite the same rows.
      return 0;
    }
    // Each put is sent immediately, so it waits for the write-ahead log.
    String[] arguments = {
      "--nomapred", "--autoFlush=true", "--rows=" + workload.count() / workload.threads(), "--valueSize=" + workload.bytes(),
      workload.operation(), String.valueOf(workload.threads())
    };
    double seconds = seconds(() -> {
      if (ToolRunner.run(new PerformanceEvaluation(conf), arguments) != 0) {
        throw new IllegalStateException("PerformanceEvaluation failed");
      }
      return null;
    });
    admin.flush(TABLE);
    return seconds;
  }
}
