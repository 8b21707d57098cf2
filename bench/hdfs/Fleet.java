import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.apache.commons.lang3.ArrayUtils;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.protocol.*;
import org.apache.hadoop.hdfs.protocolPB.DatanodeProtocolClientSideTranslatorPB;
import org.apache.hadoop.hdfs.protocolPB.PBHelperClient;
import org.apache.hadoop.hdfs.security.token.block.ExportedBlockKeys;
import org.apache.hadoop.hdfs.server.datanode.DataStorage;
import org.apache.hadoop.hdfs.server.protocol.*;
import org.apache.hadoop.hdfs.server.protocol.ReceivedDeletedBlockInfo.BlockStatus;
import org.apache.hadoop.ipc.RemoteException;
import org.apache.hadoop.net.DNSToSwitchMapping;
import org.apache.hadoop.util.Time;
import org.apache.hadoop.util.VersionInfo;

/**
 * The image and the diskless DataNodes of `large-cluster --hdfs`: `Fleet DATANODES RACK_NODES DISKS PLACEMENT NAME_DIR`.
 * The file PLACEMENT has the numbers of each block's three storages. The operations return counts instead of times.
 */
public class Fleet extends Program {
  static final int REPLICATION = 3;
  private static final int FILES_PER_DIRECTORY = 100, SUBSECTIONS = 12;
  private static final long HEARTBEAT_MS = 3000, COPY_MS = 1000, RECONNECT_MS = 250;
  private static final long DISK_BYTES = 1L << 44, FIRST_STAMP = ImageWriter.LEGACY_STAMP + 1;

  /** The NameNodes' topology mapping. The DataNodes share an address, so their names are `NODE.RACK`. */
  public static class Racks implements DNSToSwitchMapping {
    public List<String> resolve(List<String> names) {
      return names.stream().map(name -> "/" + name.substring(name.indexOf('.') + 1)).toList();
    }

    public void reloadCachedMappings() {}

    public void reloadCachedMappings(List<String> names) {}
  }

  private final Configuration conf = new HdfsConfiguration();
  private final int datanodes, rackNodes, disks;
  /** The block numbers on each storage. An array is replaced, and never modified. */
  private final List<int[]> replicas = Collections.synchronizedList(new ArrayList<>());
  private final List<Namenode> namenodes = new ArrayList<>();
  private final ScheduledExecutorService copier = Executors.newScheduledThreadPool(1);
  private final AtomicInteger commanded = new AtomicInteger(), copied = new AtomicInteger();
  private volatile int firstLive;

  public static void main(String[] arguments) {
    serve(() -> new Fleet(arguments));
  }

  private Fleet(String[] arguments) throws IOException {
    datanodes = Integer.parseInt(arguments[0]);
    rackNodes = Integer.parseInt(arguments[1]);
    disks = Integer.parseInt(arguments[2]);
    int blocks = (int) (new File(arguments[3]).length() / Integer.BYTES / REPLICATION);
    var storages = IntStream.range(0, datanodes * disks).mapToObj(storage -> IntStream.builder()).toList();
    try (var placement = new DataInputStream(new BufferedInputStream(new FileInputStream(arguments[3])))) {
      for (long replica = 0; replica < (long) blocks * REPLICATION; replica++) {
        storages.get(placement.readInt()).add((int) (replica / REPLICATION));
      }
    }
    storages.forEach(storage -> replicas.add(storage.build().toArray()));
    writeImage(new File(arguments[4], "current"), blocks);
    conf.setInt("ipc.client.connect.max.retries", 0);
    namenodes.addAll(List.of(new Namenode("nn1"), new Namenode("nn2")));
    namenodes.forEach(namenode -> namenode.actors.forEach(Actor::scheduleHeartbeat));
  }

  @Override
  double run(Workload workload) {
    return switch (workload.operation()) {
      case "unreported" -> namenodes.stream().flatMap(it -> it.actors.stream()).filter(it -> !it.hasReported).count();
      case "commanded" -> commanded.get();
      case "copied" -> copied.get();
      case "kill-rack" -> {
        firstLive = rackNodes;
        yield IntStream.range(0, rackNodes * disks).map(storage -> replicas.get(storage).length).sum();
      }
      default -> throw new IllegalArgumentException(workload.operation());
    };
  }

  static Block block(int number) {
    return new Block(ImageWriter.FIRST_BLOCK + number, Downtime.BLOCK_BYTES - number % 1000, FIRST_STAMP + number);
  }

  static DatanodeStorage storage(int number) {
    return new DatanodeStorage(Integer.toString(number));
  }

  static void writeImage(File current, int files) throws IOException {
    int directories = (files - 1) / FILES_PER_DIRECTORY + 1;
    long firstDirectory = ImageWriter.ROOT + 1, firstFile = firstDirectory + directories, end = firstFile + files;
    ImageWriter image = new ImageWriter(current, end, FIRST_STAMP, PBHelperClient.convert(block(files - 1)));
    for (int i = 0; i < directories; i++) {
      image.writeDirectory(firstDirectory + i, "directory-" + ImageWriter.padded(i, 6));
    }
    for (int i = 0; i < files; i++) {
      image.writeFile(firstFile + i, "part-" + ImageWriter.padded(i, 8), REPLICATION, List.of(PBHelperClient.convert(block(i))));
      if ((files - 1 - i) % (files / SUBSECTIONS + 1) == 0) {
        image.endSubsection("INODE");
      }
    }
    image.endSection("INODE");
    image.writeChildren(ImageWriter.ROOT, firstDirectory, firstFile);
    for (long i = 0; i < directories; i++) {
      long first = firstFile + i * FILES_PER_DIRECTORY;
      image.writeChildren(firstDirectory + i, first, Math.min(first + FILES_PER_DIRECTORY, end));
      if ((directories - 1 - i) % (directories / SUBSECTIONS + 1) == 0) {
        image.endSubsection("INODE_DIR");
      }
    }
    image.endSection("INODE_DIR");
    image.finish();
  }

  /** Exits if the task fails, because an executor would hide the exception. */
  private static void schedule(ScheduledExecutorService executor, long delayMs, Runnable task) {
    executor.schedule(() -> {
      try {
        task.run();
      } catch (Throwable failure) {
        failure.printStackTrace();
        Runtime.getRuntime().halt(1);
      }
    }, delayMs, MILLISECONDS);
  }

  private IntStream storagesOf(int node) {
    return IntStream.range(node * disks, (node + 1) * disks);
  }

  private void obey(int node, BlockCommand command) {
    for (int i = 0; i < command.getBlocks().length; i++) {
      int number = (int) (command.getBlocks()[i].getBlockId() - ImageWriter.FIRST_BLOCK);
      if (command.getAction() == DatanodeProtocol.DNA_TRANSFER) {
        Arrays.stream(command.getTargetStorageIDs()[i]).forEach(target -> change(Integer.parseInt(target), number, true));
      } else {
        storagesOf(node).forEach(storage -> change(storage, number, false));
      }
    }
  }

  private void change(int storage, int number, boolean isAdded) {
    int[] old = replicas.get(storage);
    int at = Arrays.binarySearch(old, number);
    if (storage / disks < firstLive || isAdded == (at >= 0)) {
      return;
    }
    replicas.set(storage, isAdded ? ArrayUtils.insert(~at, old, number) : ArrayUtils.remove(old, at));
    copied.addAndGet(isAdded ? 1 : 0);
    ReceivedDeletedBlockInfo[] change = {
        new ReceivedDeletedBlockInfo(block(number), isAdded ? BlockStatus.RECEIVED_BLOCK : BlockStatus.DELETED_BLOCK, null)};
    for (Namenode namenode : namenodes) {
      namenode.actors.get(storage / disks).changes.add(new StorageReceivedDeletedBlocks(storage(storage), change));
    }
  }

  /** One connection, with as many threads as the NameNode has handlers. More calls would only wait in its queue. */
  private class Namenode {
    final ScheduledExecutorService threads = Executors.newScheduledThreadPool(conf.getInt("dfs.namenode.service.handler.count", 0));
    final List<Actor> actors = IntStream.range(0, datanodes).mapToObj(node -> new Actor(this, node)).toList();
    final DatanodeProtocol rpc;
    /** Keeps thousands of failing calls from taking CPU time from a NameNode that is starting. */
    volatile long downUntil = Long.MIN_VALUE;

    Namenode(String id) throws IOException {
      rpc = new DatanodeProtocolClientSideTranslatorPB(conf.getSocketAddr("dfs.namenode.servicerpc-address.apache." + id, null, 0), conf);
    }
  }

  /** One DataNode's calls to one NameNode, like HDFS's BPServiceActor. */
  private class Actor {
    final Namenode namenode;
    final int node;
    final Queue<StorageReceivedDeletedBlocks> changes = new ConcurrentLinkedQueue<>();
    DatanodeRegistration registration;
    String pool;
    volatile boolean hasReported;

    Actor(Namenode namenode, int node) {
      this.namenode = namenode;
      this.node = node;
    }

    /** Heartbeats stay evenly spread, so that a free block report lease is taken at once. */
    void scheduleHeartbeat() {
      long delay = HEARTBEAT_MS - Math.floorMod(Time.monotonicNow() - node * HEARTBEAT_MS / datanodes, HEARTBEAT_MS);
      schedule(namenode.threads, delay, () -> {
        try {
          if (node >= firstLive && Time.monotonicNow() > namenode.downUntil) {
            heartbeat();
          }
        } catch (RemoteException refusal) {
          System.err.println(refusal);
        } catch (IOException down) {
          namenode.downUntil = Time.monotonicNow() + RECONNECT_MS;
        }
        scheduleHeartbeat();
      });
    }

    void register() throws IOException {
      hasReported = false;
      changes.clear();
      NamespaceInfo namespace = namenode.rpc.versionRequest();
      pool = namespace.getBlockPoolID();
      DatanodeID id = new DatanodeID("127.0.0.1", "dn" + node + ".rack" + node / rackNodes, "dn" + node, node + 1, 0, 0, 0);
      registration = namenode.rpc.registerDatanode(
          new DatanodeRegistration(id, new DataStorage(namespace), new ExportedBlockKeys(), VersionInfo.getVersion()));
      registration.setNamespaceInfo(namespace);
    }

    void heartbeat() throws IOException {
      if (registration == null) {
        register();
      }
      StorageReport[] usage = storagesOf(node).mapToObj(storage -> {
        long used = replicas.get(storage).length * Downtime.BLOCK_BYTES;
        return new StorageReport(storage(storage), false, DISK_BYTES, used, DISK_BYTES - used, used, 0);
      }).toArray(StorageReport[]::new);
      HeartbeatResponse response = namenode.rpc.sendHeartbeat(registration, usage, 0, 0, 0, 0, 0, null, !hasReported,
          SlowPeerReports.EMPTY_REPORT, SlowDiskReports.EMPTY_REPORT);
      for (DatanodeCommand command : response.getCommands()) {
        if (command instanceof RegisterCommand) {
          registration = null;
          heartbeat();
          return;
        } else if (command instanceof BlockCommand work) {
          commanded.addAndGet(work.getAction() == DatanodeProtocol.DNA_TRANSFER ? 1 : 0);
          schedule(copier, COPY_MS, () -> obey(node, work));
        }
      }
      var unsent = changes.toArray(StorageReceivedDeletedBlocks[]::new);
      if (unsent.length > 0) {
        namenode.rpc.blockReceivedAndDeleted(registration, pool, unsent);
        Arrays.stream(unsent).forEach(changes::remove);
      }
      if (response.getFullBlockReportLeaseId() != 0) {
        report(response.getFullBlockReportLeaseId());
      }
    }

    void report(long lease) throws IOException {
      StorageBlockReport[] reports = storagesOf(node).mapToObj(storage -> {
        BlockListAsLongs.Builder list = BlockListAsLongs.builder();
        for (int number : replicas.get(storage)) {
          list.add(new BlockListAsLongs.BlockReportReplica(block(number)));
        }
        return new StorageBlockReport(storage(storage), list.build());
      }).toArray(StorageBlockReport[]::new);
      namenode.rpc.blockReport(registration, pool, reports, new BlockReportContext(1, 0, System.nanoTime(), lease));
      hasReported = true;
    }
  }
}
