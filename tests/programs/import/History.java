import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
import java.util.Random;
import java.util.function.Predicate;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.StorageType;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.util.DataChecksum;

/**
 * Makes random changes under {@code /SEED}, where {@code a} and {@code b} allow snapshots and
 * {@code outside} does not. Unlike the differential test, which probes error handling, this aims
 * for calls that succeed and pile up in the image.
 */
final class History {
  private static final int BLOCK = 8192;

  private final DistributedFileSystem fs;
  private final List<String> ecPolicies;
  private final Random random;
  private final Path top;
  private final List<Case.Action> changes = new ArrayList<>();
  private final List<FileStatus> live = new ArrayList<>();
  private final List<Path> snapshots = new ArrayList<>();
  private int step;

  History(DistributedFileSystem fs, List<String> ecPolicies, int seed) {
    this.fs = fs;
    this.ecPolicies = ecPolicies;
    random = new Random(seed * 0x9e3779b97f4a7c15L);
    top = new Path("/" + seed);
    weigh(14, () -> fill(create(log("create", newPath()))).close());
    weigh(7, () -> fs.mkdirs(log("mkdirs", newPath())));
    weigh(renames(seed) ? oneOf(8, 16) : 0, () -> fs.rename(log("rename", movable()), log("to", newPath()), Options.Rename.OVERWRITE));
    weigh(5, () -> fs.delete(log("delete", movable()), true));
    weigh(6, () -> fill(append()).close(), this::truncate);
    weigh(9, () -> snapshots.add(log("snapshot", fs.createSnapshot(new Path(top, oneOf("a", "a", "b")), "s" + step))));
    weigh(3, this::deleteSnapshot);
    weigh(1, this::concat, this::renameSnapshot,
        () -> fs.setOwner(log("chown", any()), "user" + step, oneOf("staff", "analysts")),
        () -> fs.setPermission(log("chmod", any()), new FsPermission((short) random.nextInt(02000))),
        () -> fs.setTimes(log("touch", file()), random.nextLong(1L << 40), random.nextLong(1L << 40)),
        // An image has no access times for directories.
        () -> fs.setTimes(log("touch", directory()), random.nextLong(1L << 40), -1),
        () -> fs.setReplication(log("setrep", file()), (short) random.nextInt(1, 4)),
        () -> fs.modifyAclEntries(log("acl", any()), AclEntry.parseAclSpec("user:bob:r-x,group:g" + step + ":-w-", true)),
        () -> fs.modifyAclEntries(log("default acl", directory()), AclEntry.parseAclSpec("default:user:carol:rw-", true)),
        () -> fs.removeAcl(log("remove acl", any())),
        () -> fs.setXAttr(log("xattr", any()), oneOf("user.a", "user.b", "trusted.c"), bytes(random.nextInt(4))),
        () -> fs.setQuota(log("quota", directory()), 10_000 + step, (1L << 40) + step),
        () -> fs.setQuotaByStorageType(log("type quota", directory()), oneOf(StorageType.DISK, StorageType.SSD), 1L << 40),
        () -> fs.setStoragePolicy(log("policy", any()), oneOf("HOT", "WARM", "ONE_SSD")),
        () -> fs.setErasureCodingPolicy(log("ec policy", directory()), pick(ecPolicies)));
    if (leavesFilesOpen(seed)) {
      weigh(2, () -> leaveOpen(fs.create(log("create", newPath()), false, 4096, (short) 2, BLOCK)), () -> leaveOpen(append()));
    }
  }

  /** Only some seeds rename or leave files open, so that the others can be compared exactly. */
  static boolean renames(int seed) {
    return seed % 3 != 0;
  }

  static boolean leavesFilesOpen(int seed) {
    return seed % 4 == 0;
  }

  void run(int steps) throws Exception {
    for (String name : List.of("a", "b", "outside")) {
      fs.mkdirs(new Path(top, name));
    }
    fs.allowSnapshot(new Path(top, "a"));
    fs.allowSnapshot(new Path(top, "b"));
    for (step = 0; step < steps; step++) {
      live.clear();
      list(top);
      try {
        pick(changes).run();
        System.out.println();
      } catch (IOException | IllegalArgumentException e) {
        System.out.println("refused: " + e.toString().lines().findFirst().orElseThrow());
      }
    }
  }

  private FSDataOutputStream create(Path path) throws IOException {
    var checksum = new Options.ChecksumOpt(oneOf(DataChecksum.Type.CRC32, DataChecksum.Type.CRC32C), 512);
    var builder = fs.createFile(path).blockSize(BLOCK).checksumOpt(checksum).replication((short) random.nextInt(1, 4));
    return (random.nextInt(6) == 0 ? builder.ecPolicyName(pick(ecPolicies)) : builder).build();
  }

  private FSDataOutputStream append() throws IOException {
    var flags = EnumSet.of(CreateFlag.APPEND, oneOf(CreateFlag.APPEND, CreateFlag.APPEND, CreateFlag.NEW_BLOCK));
    return fs.append(log(flags.toString(), closedFile()), flags, 4096, null);
  }

  private FSDataOutputStream fill(FSDataOutputStream out) throws IOException {
    int length = oneOf(oneOf(0, 1, 1024, BLOCK), random.nextInt(BLOCK), random.nextInt(BLOCK), random.nextInt(4 * BLOCK));
    out.write(bytes(log("write", length)));
    return out;
  }

  private void leaveOpen(FSDataOutputStream out) throws IOException {
    // Striped files cannot be flushed, so it is undefined how much of their data would survive.
    if (log("leave open", out.hasCapability("hflush"))) {
      fill(out).hflush();
      fill(out).hflush();
    }
  }

  private void truncate() throws Exception {
    Path path = log("truncate", closedFile());
    long length = random.nextLong(fs.getFileStatus(path).getLen() + 1);
    Imported.truncate(fs, path, log("to", oneOf(length, length, length - length % BLOCK)));
  }

  private void concat() throws IOException {
    Path target = log("concat", closedFile());
    Path source = target.suffix(".part");
    fill(create(source)).close();
    fs.concat(target, new Path[] {source});
  }

  private void deleteSnapshot() throws IOException {
    Path snapshot = log("delete snapshot", pick(snapshots));
    fs.deleteSnapshot(snapshot.getParent().getParent(), snapshot.getName());
    snapshots.remove(snapshot);
  }

  private void renameSnapshot() throws IOException {
    Path snapshot = log("rename snapshot", pick(snapshots));
    fs.renameSnapshot(snapshot.getParent().getParent(), snapshot.getName(), snapshot.getName() + "r");
    snapshots.set(snapshots.indexOf(snapshot), snapshot.suffix("r"));
  }

  private void list(Path directory) throws IOException {
    for (FileStatus child : fs.listStatus(directory)) {
      live.add(child);
      if (child.isDirectory()) {
        list(child.getPath());
      }
    }
  }

  private Path find(Predicate<FileStatus> filter) throws IOException {
    return Path.getPathWithoutSchemeAndAuthority(pick(live.stream().filter(filter).toList()).getPath());
  }

  private Path any() throws IOException {
    return find(it -> true);
  }

  private Path file() throws IOException {
    return find(FileStatus::isFile);
  }

  private Path closedFile() throws IOException {
    Path path = file();
    if (!fs.isFileClosed(path)) {
      throw new IOException(path + " is open");
    }
    return path;
  }

  private Path directory() throws IOException {
    return find(FileStatus::isDirectory);
  }

  private Path movable() throws IOException {
    return find(it -> it.getPath().depth() > 2);
  }

  /** There are few names, so that they get reused. */
  private Path newPath() throws IOException {
    return new Path(directory(), oneOf("p", "q", "r", "s", "t", "\u00e9"));
  }

  private byte[] bytes(int length) {
    byte[] bytes = new byte[length];
    random.nextBytes(bytes);
    return bytes;
  }

  private void weigh(int weight, Case.Action... actions) {
    for (Case.Action action : actions) {
      changes.addAll(Collections.nCopies(weight, action));
    }
  }

  @SafeVarargs
  private <T> T oneOf(T... values) {
    return values[random.nextInt(values.length)];
  }

  private <T> T pick(List<T> values) throws IOException {
    if (values.isEmpty()) {
      throw new IOException("nothing to choose from");
    }
    return values.get(random.nextInt(values.size()));
  }

  private static <T> T log(String label, T value) {
    System.out.print(label + " " + value + " ");
    return value;
  }
}
