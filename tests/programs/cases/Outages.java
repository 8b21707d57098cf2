import java.io.IOException;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.DFSClient;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;

/** Tests open files while nodes are down. Each case needs a fresh cluster with production timeouts. */
public final class Outages extends Case {
  private static final Path FILE = new Path("/file");
  private static final int SYNCED = 10_000;

  public static void main(String[] arguments) {
    run(arguments, Map.of(
        "pause-4", () -> readerAndWriterOutlivePause(4),
        "pause-15", () -> readerAndWriterOutlivePause(15),
        "away", Outages::unknownLengthIsAnError,
        "unwritten", Outages::leaseOfUnwrittenBlockIsRecoveredAfterRestart,
        "no-replacement", Outages::writerContinuesWithTheRemainingDatanodes));
  }

  private static void readerAndWriterOutlivePause(int seconds) throws Exception {
    // Only Hadoop's default timeout outlasts a long pause of a file's only DataNode.
    String[] settings = seconds < 10 ? new String[0] : new String[] {"dfs.client.socket-timeout", "60000"};
    DistributedFileSystem reader = connect(settings);
    try (FSDataOutputStream out = createAndSync(connect(settings), 1)) {
      String datanode = datanodeOfFile(reader);
      shell("signal STOP " + datanode);
      Future<?> resumed = inBackground(() -> shell("sleep " + seconds + " && signal CONT " + datanode));
      try {
        checkContent(reader, FILE, SYNCED);
      } finally {
        resumed.get();
      }
      extend(out, 10);
    }
    checkContent(reader, FILE, SYNCED + 10);
  }

  private static void unknownLengthIsAnError() throws Exception {
    DistributedFileSystem writer = connect();
    createAndSync(writer, 1);
    String datanode = datanodeOfFile(writer);
    shell("dev kill " + datanode);
    crash(writer);

    // After the second failover, the active NameNode has been restarted and does not know about the replica.
    DistributedFileSystem reader = connect("dfs.client.retry.window.base", "100");
    for (int i = 0; i < 2; i++) {
      shell("fail_over");
      checkFails("opening a file of unknown length", () -> reader.open(FILE).close());
    }

    shell("dev start " + datanode);
    awaitRecovery(reader);
    checkContent(reader, FILE, SYNCED);
  }

  /** HBase waits for this recovery when a region server dies just after rolling its log. */
  private static void leaseOfUnwrittenBlockIsRecoveredAfterRestart() throws Exception {
    DistributedFileSystem writer = connect();
    create(writer, FILE, 3);
    DFSClient client = writer.getClient();
    long inode = ((HdfsFileStatus) writer.getFileStatus(FILE)).getFileId();
    client.getNamenode().addBlock(FILE.toString(), client.getClientName(), null, null, inode, null, null);
    crash(writer);
    shell("dev kill nn1 && dev kill nn2 && dev --detach");

    DistributedFileSystem fs = connect();
    awaitRecovery(fs);
    checkContent(fs, FILE, 0);
  }

  private static void writerContinuesWithTheRemainingDatanodes() throws Exception {
    FileSystem fs = connect("dfs.client.block.write.replace-datanode-on-failure.best-effort", "false");
    try (FSDataOutputStream out = createAndSync(fs, 3)) {
      shell("dev kill dn2");
      extend(out, 100);
      out.hsync();
    }
    checkContent(fs, FILE, SYNCED + 100);
  }

  /** Creates the file and syncs it twice. Only the first 100 bytes are reported to the NameNode. */
  private static FSDataOutputStream createAndSync(FileSystem fs, int replication) throws IOException {
    FSDataOutputStream out = create(fs, FILE, replication);
    for (int length : new int[] {100, SYNCED - 100}) {
      extend(out, length);
      out.hsync();
    }
    return out;
  }

  private static String datanodeOfFile(DistributedFileSystem fs) throws Exception {
    return datanode(fs.getClient().getLocatedBlocks(FILE.toString(), 0).get(0));
  }

  /** Polls the way HBase does: every few seconds, retrying after errors such as safe mode. */
  private static void awaitRecovery(DistributedFileSystem fs) throws Exception {
    await("lease recovery", () -> {
      try {
        if (fs.recoverLease(FILE)) {
          return true;
        }
      } catch (IOException e) {
        System.err.println("recoverLease: " + e.getMessage());
      }
      Thread.sleep(4000);
      return false;
    });
  }
}
