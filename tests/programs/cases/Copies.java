import java.io.IOException;
import java.net.URI;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Options.ChecksumOpt;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;
import org.apache.hadoop.io.MD5Hash;
import org.apache.hadoop.tools.DistCp;
import org.apache.hadoop.util.DataChecksum;
import org.apache.hadoop.util.ToolRunner;

/** Tests DistCp in both directions between Hadal and the Apache HDFS cluster at {@code $APACHE_HDFS}. */
public final class Copies extends Case {
  private interface Description {
    Object of(FileSystem fs, FileStatus status) throws IOException;
  }

  public static void main(String[] arguments) throws Exception {
    // The HDFS cluster has only one DataNode.
    DistributedFileSystem hadal = connect("dfs.client.block.write.replace-datanode-on-failure.policy", "NEVER");
    URI uri = URI.create(System.getenv("APACHE_HDFS"));
    DistributedFileSystem hdfs = (DistributedFileSystem) FileSystem.newInstance(uri, hadal.getConf());
    run(arguments, Map.of(
        "preserve-in", () -> preservesEveryAttribute(hdfs, hadal),
        "preserve-out", () -> preservesEveryAttribute(hadal, hdfs),
        "diff-in", () -> appliesSnapshotDiffs(hdfs, hadal),
        "diff-out", () -> appliesSnapshotDiffs(hadal, hdfs)));
  }

  private static void preservesEveryAttribute(FileSystem from, FileSystem to) throws Exception {
    // DistCp copies raw attributes only between raw paths.
    Path source = from.makeQualified(new Path("/.reserved/raw/preserve-source"));
    Path target = to.makeQualified(new Path("/.reserved/raw/preserve-target"));
    populate(from, source);
    from.setXAttr(new Path(source, "shared/file"), "raw.key", content(0, 16));
    from.setTimes(new Path(source, "shared/file"), 1_000_000, 2_000_000);
    from.setTimes(new Path(source, "shared"), 3_000_000, 4_000_000);

    // Reading a file changes its access time, so look at each side's times before it is read.
    Description times = (fs, status) -> List.of(status.getModificationTime(), status.getAccessTime());
    Map<String, Object> expected = describe(from, source, times);
    distcp("-prbugpcaxte", source, target);
    checkSame(expected, describe(to, target, times));
    checkSame(describe(from, source, Copies::state), describe(to, target, Copies::state));
  }

  private static void appliesSnapshotDiffs(DistributedFileSystem from, DistributedFileSystem to) throws Exception {
    Path source = from.makeQualified(new Path("/diff-source"));
    Path target = to.makeQualified(new Path("/diff-target"));
    populate(from, source);
    from.allowSnapshot(source);
    from.createSnapshot(source, "s1");
    Map<String, Object> first = describe(from, source, Copies::state);
    to.mkdirs(target);
    distcp("-update -prbugpcax", new Path(source, ".snapshot/s1"), target);
    to.allowSnapshot(target);
    to.createSnapshot(target, "s1");
    long movedId = inodeId(to, new Path(target, "moved/file"));

    change(from, source);
    from.createSnapshot(source, "s2");
    Map<String, Object> second = describe(from, source, Copies::state);
    // These changes come after the snapshot, so they must not be copied.
    append(from, new Path(source, "appended"));
    from.delete(new Path(source, "new"), true);

    distcp("-update -prbugpcax -diff s1 s2", source, target);
    checkSame(second, describe(to, target, Copies::state));
    checkEquals(movedId, inodeId(to, new Path(target, "renamed/file")), "inode of a file that was only moved");

    to.createSnapshot(target, "s2");
    distcp("-update -prbugpcax -rdiff s2 s1", source, target);
    checkSame(first, describe(to, target, Copies::state));
  }

  private static void populate(FileSystem fs, Path root) throws IOException {
    int length = MIB;
    for (String name : List.of("appended", "truncated", "replaced", "left", "right", "moved/file", "deleted/file")) {
      write(fs, new Path(root, name), ++length);
    }
    Path shared = new Path(root, "shared");
    Path file = new Path(shared, "file");
    try (var out = fs.create(file, new FsPermission("640"), EnumSet.of(CreateFlag.CREATE), 4096, (short) 2,
        2 * MIB, null, new ChecksumOpt(DataChecksum.Type.CRC32, 512))) {
      extend(out, 3 * MIB);
    }
    fs.setPermission(shared, new FsPermission("1770"));
    fs.modifyAclEntries(shared, AclEntry.parseAclSpec("group:eng:r-x,default:user:bob:rwx", true));
    fs.modifyAclEntries(file, AclEntry.parseAclSpec("user:carol:rw-,mask::r--", true));
    write(fs, new Path(shared, "inheriting"), 0);
    for (Path path : List.of(shared, file)) {
      fs.setOwner(path, "alice", "staff");
      fs.setXAttr(path, "user.binary", content(0, 300));
      fs.setXAttr(path, "user.empty", new byte[0]);
      fs.setXAttr(path, "trusted.origin", content(1, 5));
    }
  }

  private static void change(DistributedFileSystem fs, Path root) throws Exception {
    append(fs, new Path(root, "appended"));
    Path truncated = new Path(root, "truncated");
    fs.truncate(truncated, 1000);
    await("the truncation", () -> fs.isFileClosed(truncated));
    write(fs, new Path(root, "replaced"), 10);
    write(fs, new Path(root, "new/nested/file"), 20);
    fs.delete(new Path(root, "deleted"), true);
    String[][] renames = {{"moved", "renamed"}, {"left", "swap"}, {"right", "left"}, {"swap", "right"}};
    for (String[] rename : renames) {
      fs.rename(new Path(root, rename[0]), new Path(root, rename[1]), Rename.NONE);
    }
    Path file = new Path(root, "shared/file");
    fs.modifyAclEntries(file, AclEntry.parseAclSpec("user:dave:r--", true));
    fs.setXAttr(file, "user.binary", content(2, 30));
  }

  private static void append(FileSystem fs, Path path) throws IOException {
    try (var out = fs.append(path)) {
      extend(out, 700);
    }
  }

  private static void distcp(String options, Path source, Path target) throws Exception {
    Configuration conf = new HdfsConfiguration();
    String command = options + " " + source + " " + target;
    int exitCode = ToolRunner.run(conf, new DistCp(conf, null), command.split(" "));
    checkEquals(0, exitCode, "exit code of `distcp " + command + "`");
  }

  /** Returns everything that DistCp can preserve, except for the times. */
  private static Object state(FileSystem fs, FileStatus status) throws IOException {
    Path path = status.getPath();
    Map<String, MD5Hash> xattrs = new TreeMap<>();
    fs.getXAttrs(path).forEach((name, value) -> xattrs.put(name, MD5Hash.digest(value)));
    String data = status.isFile() ? MD5Hash.digest(read(fs, path)) + " " + fs.getFileChecksum(path) : "directory";
    return List.of(status.getOwner(), status.getGroup(), status.getPermission().toString(),
        status.getReplication(), status.getBlockSize(), fs.getAclStatus(path).getEntries(), xattrs, data);
  }

  /** Describes everything under a directory, keyed by relative path. */
  private static Map<String, Object> describe(FileSystem fs, Path directory, Description description)
      throws IOException {
    Map<String, Object> entries = new TreeMap<>();
    for (FileStatus child : fs.listStatus(directory)) {
      String name = child.getPath().getName();
      entries.put(name, description.of(fs, child));
      if (child.isDirectory()) {
        describe(fs, child.getPath(), description).forEach((path, value) -> entries.put(name + "/" + path, value));
      }
    }
    return entries;
  }

  private static void checkSame(Map<String, Object> expected, Map<String, Object> found) {
    checkEquals(expected.keySet(), found.keySet(), "paths");
    expected.forEach((path, value) -> checkEquals(value, found.get(path), path));
  }

  private static long inodeId(FileSystem fs, Path path) throws IOException {
    return ((HdfsFileStatus) fs.getFileStatus(path)).getFileId();
  }
}
