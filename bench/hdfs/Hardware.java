import java.io.File;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.stream.Stream;
import org.apache.commons.lang3.reflect.FieldUtils;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hdfs.*;
import org.apache.hadoop.hdfs.protocol.*;
import org.apache.hadoop.hdfs.protocolPB.DatanodeProtocolClientSideTranslatorPB;
import org.apache.hadoop.hdfs.qjournal.client.QuorumJournalManager;
import org.apache.hadoop.hdfs.security.token.block.ExportedBlockKeys;
import org.apache.hadoop.hdfs.server.datanode.DataStorage;
import org.apache.hadoop.hdfs.server.namenode.*;
import org.apache.hadoop.hdfs.server.protocol.*;
import org.apache.hadoop.util.Time;
import org.apache.hadoop.util.VersionInfo;

/**
 * The loads of `hadal-bench hardware`: `Hardware edits JOURNALNODES RECORD_BYTES` or `Hardware reports PLACEMENT DATANODES`.
 * The operation "latency" removes and returns one recorded latency, or -1 if there are no more.
 */
public abstract class Hardware extends Program {
  private static final long START_TIMEOUT_MS = 300_000, RETRY_MS = 200;

  final Configuration conf = new HdfsConfiguration();
  final Queue<Double> latencies = new ConcurrentLinkedQueue<>();

  public static void main(String[] arguments) {
    int number = Integer.parseInt(arguments[2]);
    serve(() -> arguments[0].equals("edits") ? new Edits(arguments[1], number) : new Reports(arguments[1], number));
  }

  abstract void perform(Workload workload) throws Exception;

  @Override
  double run(Workload workload) throws Exception {
    if (workload.operation().equals("latency")) {
      return Objects.requireNonNullElse(latencies.poll(), -1.0);
    }
    return seconds(() -> {
      perform(workload);
      return null;
    });
  }

  /** Retries a call while a daemon is starting. */
  static <T> T retry(Callable<T> call) throws Exception {
    for (long deadline = Time.monotonicNow() + START_TIMEOUT_MS; ; Thread.sleep(RETRY_MS)) {
      try {
        return call.call();
      } catch (IOException failure) {
        if (Time.monotonicNow() > deadline) {
          throw failure;
        }
      }
    }
  }

  /**
   * Like the NameNode's FSEditLogAsync, one thread writes all waiting edits and then syncs them. For "edits", THREADS is the
   * number of callers, and COUNT is the duration in milliseconds.
   */
  static class Edits extends Hardware {
    /** A delete's timestamp, call ID and two lengths. */
    private static final int FIXED_BYTES = 16;

    private final FSEditLogOp edit = new FSEditLogOp.OpInstanceCache().get(FSEditLogOpCodes.OP_DELETE);
    private final QuorumJournalManager journal;
    private EditLogOutputStream segment;
    private long first, next = 1;

    Edits(String journalnodes, int recordBytes) throws Exception {
      FieldUtils.writeField(edit, "path", "/".repeat(recordBytes - FIXED_BYTES), true);
      NamespaceInfo info = new NamespaceInfo(1, "bench", "bench", 0);
      // HDFS has no certificates here, so a random name is what rules out an existing journal.
      journal = new QuorumJournalManager(conf, URI.create("qjournal://" + journalnodes + "/" + UUID.randomUUID()), info);
      retry(journal::hasSomeData);
      journal.format(info, false);
      journal.recoverUnfinalizedSegments();
      startSegment();
    }

    private void startSegment() throws IOException {
      first = next;
      segment = journal.startLogSegment(first, NameNodeLayoutVersion.CURRENT_LAYOUT_VERSION);
    }

    private Void sync(int edits) throws IOException {
      for (int i = 0; i < edits; i++) {
        edit.setTransactionId(next++);
        segment.write(edit);
      }
      segment.setReadyToFlush();
      segment.flush();
      return null;
    }

    @Override
    void perform(Workload workload) throws Exception {
      switch (workload.operation()) {
        case "edits" -> {
          long end = Time.monotonicNow() + workload.count();
          do {
            latencies.add(seconds(() -> sync(workload.threads())));
          } while (Time.monotonicNow() < end);
        }
        case "roll" -> {
          segment.close();
          journal.finalizeLogSegment(first, next - 1);
          journal.purgeLogsOlderThan(next);
          startSegment();
        }
        default -> throw new IllegalArgumentException(workload.operation());
      }
    }
  }

  /**
   * Writes the NameNode's image, and plays its DataNodes. PLACEMENT has a byte with the DataNode of each replica. For
   * "report", COUNT is the number of DataNodes, and BYTES is the first of them.
   */
  static class Reports extends Hardware {
    private record Datanode(DatanodeProtocol namenode, DatanodeRegistration registration) {}

    private final List<Datanode> datanodes = new ArrayList<>();
    private final List<BlockListAsLongs> replicas;
    private final int total;
    private String pool;

    Reports(String placement, int count) throws IOException {
      byte[] nodes = Files.readAllBytes(Path.of(placement));
      total = nodes.length;
      var lists = Stream.generate(BlockListAsLongs::builder).limit(count).toList();
      for (int i = 0; i < total; i++) {
        lists.get(Byte.toUnsignedInt(nodes[i])).add(new BlockListAsLongs.BlockReportReplica(Fleet.block(i / Fleet.REPLICATION)));
      }
      replicas = lists.stream().map(BlockListAsLongs.Builder::build).toList();
      NameNode.format(conf);
      Fleet.writeImage(new File(conf.get("dfs.namenode.name.dir"), "current"), total / Fleet.REPLICATION);
    }

    private Datanode register() throws IOException {
      int number = datanodes.size();
      // Hadoop shares a connection among all callers with the same settings, so make one of them unique.
      Configuration own = new Configuration(conf);
      own.setInt("ipc.client.connection.maxidletime", 3_600_000 + number);
      DatanodeProtocol namenode = new DatanodeProtocolClientSideTranslatorPB(DFSUtilClient.getNNAddress(conf), own);
      NamespaceInfo namespace = namenode.versionRequest();
      pool = namespace.getBlockPoolID();
      DatanodeID id = new DatanodeID("127.0.0.1", "localhost", "dn" + number, number + 1, 0, 0, 0);
      DatanodeRegistration registration = namenode.registerDatanode(
          new DatanodeRegistration(id, new DataStorage(namespace), new ExportedBlockKeys(), VersionInfo.getVersion()));
      registration.setNamespaceInfo(namespace);
      return new Datanode(namenode, registration);
    }

    private void report(int number) throws Exception {
      Datanode node = datanodes.get(number);
      StorageBlockReport[] report = {new StorageBlockReport(Fleet.storage(number), replicas.get(number))};
      BlockReportContext context = new BlockReportContext(1, 0, System.nanoTime(), 0);
      latencies.add(seconds(() -> node.namenode().blockReport(node.registration(), pool, report, context)));
    }

    @Override
    void perform(Workload workload) throws Exception {
      switch (workload.operation()) {
        case "register" -> {
          datanodes.clear();
          while (datanodes.size() < replicas.size()) {
            datanodes.add(retry(this::register));
          }
        }
        case "report" -> inParallel(workload, (thread, index) -> report((int) workload.bytes() + index));
        case "leave-safe-mode" -> {
          DFSClient client = new DFSClient(DFSUtilClient.getNNAddress(conf), conf);
          int known = Arrays.stream(client.datanodeReport(HdfsConstants.DatanodeReportType.LIVE)).mapToInt(DatanodeInfo::getNumBlocks).sum();
          boolean isInSafeMode = client.setSafeMode(HdfsConstants.SafeModeAction.SAFEMODE_LEAVE);
          if (isInSafeMode || known != total) {
            throw new IllegalStateException("the NameNode knows " + known + " of " + total + " replicas; safe mode: " + isInSafeMode);
          }
        }
        default -> throw new IllegalArgumentException(workload.operation());
      }
    }
  }
}
