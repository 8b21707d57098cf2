import java.net.InetSocketAddress;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.crypto.CryptoProtocolVersion;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocol.*;
import org.apache.hadoop.hdfs.protocolPB.DatanodeProtocolClientSideTranslatorPB;
import org.apache.hadoop.hdfs.security.token.block.ExportedBlockKeys;
import org.apache.hadoop.hdfs.server.datanode.DataStorage;
import org.apache.hadoop.hdfs.server.namenode.NotReplicatedYetException;
import org.apache.hadoop.hdfs.server.protocol.*;
import org.apache.hadoop.io.EnumSetWritable;
import org.apache.hadoop.ipc.RemoteException;
import org.apache.hadoop.util.VersionInfo;

/**
 * Diskless DataNodes that send full block reports to HDFS. This resembles NNThroughputBenchmark, but stays alive between
 * runs. THREADS is the number of DataNodes, BYTES is the number of blocks (each DataNode holds all of them), and COUNT
 * is the total number of reports.
 */
public class BlockReports extends Program {
  private static final int WRITERS = 32;
  private static final long DISK_BYTES = 1L << 50;

  private record Datanode(DatanodeProtocol namenode, DatanodeRegistration registration, DatanodeStorage storage) {}

  private final Configuration conf = new Configuration();
  private final List<Datanode> datanodes = new ArrayList<>();
  private String pool;
  private BlockListAsLongs replicas;

  public static void main(String[] arguments) {
    serve(BlockReports::new);
  }

  @Override
  double run(Workload workload) throws Exception {
    if (replicas == null) {
      populate(workload.threads(), (int) workload.bytes());
    }
    return inParallel(workload, (thread, index) -> report(datanodes.get(thread), replicas));
  }

  private void report(Datanode node, BlockListAsLongs blocks) throws Exception {
    StorageBlockReport[] report = {new StorageBlockReport(node.storage(), blocks)};
    node.namenode().blockReport(node.registration(), pool, report, new BlockReportContext(1, 0, System.nanoTime(), 0));
  }

  private void register(int number) throws Exception {
    InetSocketAddress address = conf.getSocketAddr("dfs.namenode.rpc-address.apache.nn1", null, 0);
    DatanodeProtocol namenode = new DatanodeProtocolClientSideTranslatorPB(address, conf);
    NamespaceInfo namespace = namenode.versionRequest();
    pool = namespace.getBlockPoolID();
    DatanodeID id = new DatanodeID("0.0.0.0", "fake", DatanodeStorage.generateUuid(), number + 1, 0, 0, 0);
    DatanodeRegistration registration = namenode.registerDatanode(
        new DatanodeRegistration(id, new DataStorage(namespace), new ExportedBlockKeys(), VersionInfo.getVersion()));
    registration.setNamespaceInfo(namespace);
    Datanode node = new Datanode(namenode, registration, new DatanodeStorage(DatanodeStorage.generateUuid()));
    datanodes.add(node);
    report(node, BlockListAsLongs.EMPTY);
  }

  private void heartbeat(Datanode node) throws Exception {
    StorageReport[] storages = {new StorageReport(node.storage(), false, DISK_BYTES, 0, DISK_BYTES, 0, 0)};
    node.namenode().sendHeartbeat(node.registration(), storages, 0, 0, 0, 0, 0, null, false,
        SlowPeerReports.EMPTY_REPORT, SlowDiskReports.EMPTY_REPORT);
  }

  /** The NameNode applies incremental reports in the background, and refuses a new block until it has caught up. */
  private static ExtendedBlock addBlock(ClientProtocol namenode, String path, long inode, ExtendedBlock last,
      DatanodeInfo[] excluded) throws Exception {
    Instant deadline = Instant.now().plusSeconds(60);
    while (true) {
      try {
        return namenode.addBlock(path, path, last, excluded, inode, null, null).getBlock();
      } catch (RemoteException error) {
        if (!error.getClassName().equals(NotReplicatedYetException.class.getName()) || Instant.now().isAfter(deadline)) {
          throw error;
        }
        Thread.sleep(10);
      }
    }
  }

  private void populate(int nodes, int count) throws Exception {
    ClientProtocol namenode = ((DistributedFileSystem) FileSystem.get(conf)).getClient().getNamenode();
    DatanodeInfo[] real = namenode.getDatanodeReport(HdfsConstants.DatanodeReportType.LIVE);
    for (int number = 0; number < nodes; number++) {
      register(number);
    }
    List<Block> blocks = Collections.synchronizedList(new ArrayList<>());
    inParallel(new Workload("populate", WRITERS, WRITERS, 0), (thread, file) -> {
      String path = "/reported/" + file;
      long inode = namenode.create(path, FsPermission.getFileDefault(), path, new EnumSetWritable<>(EnumSet.of(CreateFlag.CREATE)),
          true, (short) nodes, 1 << 20, CryptoProtocolVersion.supported(), null, null).getFileId();
      ExtendedBlock last = null;
      for (int index = 0; index < count / WRITERS; index++) {
        if (index % 100 == 0) {
          for (Datanode node : datanodes) {
            heartbeat(node);
          }
        }
        last = addBlock(namenode, path, inode, last, real);
        blocks.add(last.getLocalBlock());
        ReceivedDeletedBlockInfo[] received = {
            new ReceivedDeletedBlockInfo(last.getLocalBlock(), ReceivedDeletedBlockInfo.BlockStatus.RECEIVED_BLOCK, null)};
        // The NameNode learns about the other replicas from the first full reports.
        Datanode node = datanodes.get(0);
        node.namenode().blockReceivedAndDeleted(node.registration(), pool,
            new StorageReceivedDeletedBlocks[] {new StorageReceivedDeletedBlocks(node.storage(), received)});
      }
      namenode.complete(path, path, last, inode);
    });
    Collections.sort(blocks);
    replicas = BlockListAsLongs.encode(blocks.stream().map(BlockListAsLongs.BlockReportReplica::new).toList());
  }
}
