import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.SafeModeAction;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.DatanodeReportType;
import org.apache.hadoop.hdfs.protocol.LocatedStripedBlock;

/**
 * The steps of the comparison of striped files. There are `count` files, and each is one full block
 * group of `bytes` bytes. Some steps are queries, which print their answer in place of a duration.
 */
public class StripedFiles extends Program {
  private static final String POLICY = "RS-3-2-1024k";
  private static final int DATA_BLOCKS = 3;
  private static final int WIDTH = 5;
  private static final int DATANODES = 6;
  private static final Path ROOT = new Path("/striped");

  private final DistributedFileSystem fs = (DistributedFileSystem) FileSystem.get(new Configuration());
  private final byte[] buffer = new byte[1 << 20];
  /** The files that have a block on the DataNode that will fail. */
  private List<Path> damaged;
  /** The files that have a data block there, which a reader will have to decode. */
  private List<Path> degraded;

  StripedFiles() throws IOException {
    fs.enableErasureCodingPolicy(POLICY);
    fs.setErasureCodingPolicy(new Path("/"), POLICY);
  }

  public static void main(String[] arguments) {
    serve(StripedFiles::new);
  }

  @Override
  double run(Workload workload) throws Exception {
    long bytes = workload.bytes();
    List<Path> files = new ArrayList<>();
    while (files.size() < workload.count()) {
      files.add(new Path(ROOT, "file" + files.size()));
    }
    return switch (workload.operation()) {
      case "write" -> forEach(files,
          file -> FileSystemCalls.fill(fs.create(file, true, 4096, (short) 1, bytes / DATA_BLOCKS), bytes));
      case "read" -> forEach(files, file -> FileSystemCalls.read(fs, file, bytes, buffer));
      case "read-degraded" -> forEach(degraded, file -> FileSystemCalls.read(fs, file, bytes, buffer));
      case "enter-safe-mode" -> seconds(() -> fs.setSafeMode(SafeModeAction.ENTER));
      case "leave-safe-mode" -> seconds(() -> fs.setSafeMode(SafeModeAction.LEAVE));
      case "choose-victim" -> chooseVictim(files);
      case "count-damaged" -> damaged.size();
      case "count-degraded" -> degraded.size();
      case "await-loss" -> awaitBlocks(damaged, WIDTH - 1);
      case "await-whole" -> awaitBlocks(files, WIDTH);
      case "await-datanodes" ->
          await("all DataNodes", () -> fs.getDataNodeStats(DatanodeReportType.LIVE).length == DATANODES);
      case "clean" -> seconds(() -> fs.delete(ROOT, true));
      default -> throw new IllegalArgumentException(workload.operation());
    };
  }

  /**
   * Chooses the DataNode with the most data blocks, and returns the last byte of its IP address.
   */
  private int chooseVictim(List<Path> files) throws IOException {
    Map<String, List<Path>> withAnyBlock = new HashMap<>(), withDataBlock = new HashMap<>();
    for (Path file : files) {
      LocatedStripedBlock group = group(file);
      for (int i = 0; i < group.getLocations().length; i++) {
        String ip = group.getLocations()[i].getIpAddr();
        withAnyBlock.computeIfAbsent(ip, unused -> new ArrayList<>()).add(file);
        if (group.getBlockIndices()[i] < DATA_BLOCKS) {
          withDataBlock.computeIfAbsent(ip, unused -> new ArrayList<>()).add(file);
        }
      }
    }
    String victim = Collections.max(withDataBlock.keySet(), Comparator.comparing(ip -> withDataBlock.get(ip).size()));
    damaged = withAnyBlock.get(victim);
    degraded = withDataBlock.get(victim);
    return Integer.parseInt(victim.substring(victim.lastIndexOf('.') + 1));
  }

  private LocatedStripedBlock group(Path file) throws IOException {
    return (LocatedStripedBlock) fs.getClient().getLocatedBlocks(file.toString(), 0).get(0);
  }

  private double awaitBlocks(List<Path> files, int blocks) throws Exception {
    return forEach(files, file -> await(blocks + " blocks of " + file, () -> group(file).getLocations().length == blocks));
  }

  private interface FileAction {
    void run(Path file) throws Exception;
  }

  private static double forEach(List<Path> files, FileAction action) throws Exception {
    return seconds(() -> {
      for (Path file : files) {
        action.run(file);
      }
      return null;
    });
  }

  private static double await(String what, Callable<Boolean> condition) throws Exception {
    long deadline = System.nanoTime() + TimeUnit.MINUTES.toNanos(2);
    return seconds(() -> {
      while (!condition.call()) {
        FileSystemCalls.check(System.nanoTime() < deadline, "timed out waiting for " + what);
        Thread.sleep(50);
      }
      return null;
    });
  }
}
