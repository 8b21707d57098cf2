import java.util.ArrayList;
import java.util.EnumSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.hadoop.crypto.CryptoProtocolVersion;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsCreateModes;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.io.EnumSetWritable;

/**
 * Measures what quotas, ACLs, extended attributes and snapshots cost the NameNodes of Hadal and of
 * {@code $APACHE_HDFS}. Usage: {@code FeatureCosts FILES HADAL_PID HDFS_PID}.
 */
public final class FeatureCosts extends Case {
  private static final int THREADS = 32;
  private static final int DIRECTORIES = 50;

  /** One count takes less CPU time than the kernel's clock tick. */
  private static final int COUNTS = 100;

  private static final FsPermission MODE =
      FsCreateModes.applyUMask(FsPermission.getFileDefault(), new FsPermission((short) 022));

  private interface FileAction {
    void run(Path file) throws Exception;
  }

  private record Cost(double micros, double bytes) {}

  private final DistributedFileSystem fs;
  private final ProcessHandle namenode;
  private final String memoryCommand;
  private final Map<String, Cost> costs = new LinkedHashMap<>();

  private FeatureCosts(DistributedFileSystem fs, String pid, String memoryCommand) {
    this.fs = fs;
    this.namenode = ProcessHandle.of(Long.parseLong(pid)).orElseThrow();
    this.memoryCommand = memoryCommand.formatted(pid);
  }

  public static void main(String[] arguments) throws Exception {
    int files = Integer.parseInt(arguments[0]);
    var hadal = new FeatureCosts(connect(), arguments[1],
        "awk '/^VmRSS/ { print $2 * 1024 }' /proc/%s/status").measureAll(files);
    // Taking a histogram forces a full GC.
    var hdfs = new FeatureCosts(connect("fs.defaultFS", System.getenv("APACHE_HDFS")), arguments[2],
        "jcmd %s GC.class_histogram | awk '/^Total/ { print $3 }'").measureAll(files);
    System.out.printf("""
        NameNode costs per file, with %d empty files per phase and %d threads of Hadoop's client.
        CPU is the process's user and system time, including GC and JIT. HDFS writes its edits to a
        local disk, and Hadal to one JournalNode, which is not counted. Audit logs are off.
        Memory is the growth of Hadal's RSS, which hides memory that is freed or reused, and of
        HDFS's live heap after a full GC. The retry cache lasts 100 ms in Hadal and is off in HDFS.
        All phases except snapshot deletion are warmed up.

        | Phase | Hadal CPU (us) | HDFS CPU (us) | Hadal RSS (bytes) | HDFS heap (bytes) |
        |---|--:|--:|--:|--:|
        """, files, THREADS);
    hadal.forEach((phase, cost) -> System.out.printf("| %s | %.3f | %.3f | %d | %d |%n",
        phase, cost.micros, hdfs.get(phase).micros,
        Math.round(cost.bytes), Math.round(hdfs.get(phase).bytes)));
  }

  private Map<String, Cost> measureAll(int files) throws Exception {
    // The warm-up keeps its snapshots, because reusing their memory would understate RSS growth.
    measurePhases("/warm-up", Math.max(1, files / 5));
    Path snapshotted = measurePhases("/measured", files);
    measure("snapshot deletion", files, () -> {
      fs.deleteSnapshot(snapshotted, "before");
      fs.deleteSnapshot(snapshotted, "after");
      // Hadal frees the files in the background.
      await("the files to be freed", () -> fs.getContentSummary(snapshotted).getFileCount() == 0);
    });
    return costs;
  }

  /** Returns a directory whose files remain only in the snapshots "before" and "after". */
  private Path measurePhases(String root, int files) throws Exception {
    Path plain = new Path(root, "plain");
    Path quota = new Path(root, "quota");
    Path acl = new Path(root, "acl");
    fs.mkdirs(quota);
    fs.setQuota(quota, 1L << 40, 1L << 50);
    fs.mkdirs(acl);
    fs.modifyAclEntries(acl, AclEntry.parseAclSpec("default:user:alice:rwx", true));

    measureEach("create", plain, files, this::createEmpty);
    measureEach("create under a quota", quota, files, this::createEmpty);
    measureEach("create under a default ACL", acl, files, this::createEmpty);
    // Each file gets its own value, so that neither system can share them.
    measureEach("setXAttr (13-byte value)", quota, files,
        file -> fs.setXAttr(file, "user.origin", file.getName().getBytes()));
    measure("count", (long) files * COUNTS, () -> {
      for (int i = 0; i < COUNTS; i++) {
        checkEquals((long) files, fs.getContentSummary(quota).getFileCount(), "files counted");
      }
    });

    fs.allowSnapshot(plain);
    fs.createSnapshot(plain, "before");
    measureEach("setPermission under a snapshot", plain, files,
        file -> fs.setPermission(file, new FsPermission((short) 0600)));
    fs.createSnapshot(plain, "after");
    measure("snapshot diff", files, () -> check(
        fs.getSnapshotDiffReport(plain, "before", "after").getDiffList().size() >= files,
        "the diff is incomplete"));
    measureEach("delete under a snapshot", plain, files,
        file -> check(fs.delete(file, false), "cannot delete " + file));
    return plain;
  }

  /** Makes the same calls as {@code fs.create(file).close()}, without starting a thread. */
  private void createEmpty(Path file) throws Exception {
    ClientProtocol rpc = fs.getClient().getNamenode();
    String client = fs.getClient().getClientName();
    var flags = new EnumSetWritable<>(EnumSet.of(CreateFlag.CREATE));
    long id = rpc.create(file.toString(), MODE, client, flags, true, (short) 1, 128 * MIB,
        CryptoProtocolVersion.supported(), null, null).getFileId();
    check(rpc.complete(file.toString(), client, null, id), "cannot close " + file);
  }

  private void measureEach(String phase, Path dir, int files, FileAction action) throws Exception {
    measure(phase, files, () -> {
      List<Future<?>> workers = new ArrayList<>();
      for (int thread = 0; thread < THREADS; thread++) {
        int first = thread;
        workers.add(inBackground(() -> {
          for (int i = first; i < files; i += THREADS) {
            action.run(new Path(dir, "d%d/part-%08d".formatted(i % DIRECTORIES, i)));
          }
          return null;
        }));
      }
      for (Future<?> worker : workers) {
        worker.get();
      }
    });
  }

  private void measure(String phase, long files, Action action) throws Exception {
    double bytes = memoryBytes();
    double start = cpuMicros();
    action.run();
    // Read the CPU time first, so that it excludes the forced GC.
    double micros = cpuMicros() - start;
    costs.put(phase, new Cost(micros / files, (memoryBytes() - bytes) / files));
    System.err.println(fs.getUri() + ": " + phase + ": " + costs.get(phase));
  }

  private double cpuMicros() {
    return namenode.info().totalCpuDuration().orElseThrow().toNanos() / 1e3;
  }

  private double memoryBytes() throws Exception {
    return Double.parseDouble(shell(memoryCommand));
  }
}
