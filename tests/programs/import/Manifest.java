import com.google.gson.Gson;
import com.google.gson.JsonObject;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.apache.commons.codec.digest.DigestUtils;
import org.apache.hadoop.fs.ContentSummary;
import org.apache.hadoop.fs.FileChecksum;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.QuotaUsage;
import org.apache.hadoop.fs.StorageType;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocol.ErasureCodingPolicy;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;
import org.apache.hadoop.hdfs.protocol.LocatedBlock;
import org.apache.hadoop.hdfs.protocol.LocatedBlocks;
import org.apache.hadoop.ipc.RemoteException;

/** Describes every path of a running cluster, in the format of {@code tests/hdfs-samples}. */
final class Manifest {
  private static final Gson GSON = new Gson();

  private final DistributedFileSystem fs;
  private final DistributedFileSystem composite;
  private final boolean isHadoop3;
  private final List<String> snapshottable = new ArrayList<>();
  private final Map<String, JsonObject> entries = new LinkedHashMap<>();

  private Manifest(DistributedFileSystem fs, DistributedFileSystem composite, boolean isHadoop3) throws IOException {
    this.fs = fs;
    this.composite = composite;
    this.isHadoop3 = isHadoop3;
    Stream.ofNullable(fs.getSnapshottableDirListing()).flatMap(Stream::of)
        .forEach(it -> snapshottable.add(it.getFullPath().toUri().getPath()));
  }

  /** Returns the entries by path, in listing order. */
  static Map<String, JsonObject> of(DistributedFileSystem fs) throws Exception {
    return of(fs, true);
  }

  /**
   * Runs an action in which only Apache HDFS takes part. If its NameNode throws an unchecked exception, that history cannot
   * be described, so this leaves a file that tells {@code with_other_seeds} to try another.
   */
  static void ofOwnHistory(Case.Action action) throws Exception {
    try {
      action.run();
    } catch (RemoteException e) {
      if (RuntimeException.class.isAssignableFrom(Class.forName(e.getClassName()))) {
        Files.writeString(Paths.get("sample/hdfs-threw"), e.getClassName());
      }
      throw e;
    }
  }

  /** Unless {@code isHadoop3} is set, leaves out the fields that Hadoop 2 does not have. */
  static Map<String, JsonObject> of(DistributedFileSystem fs, boolean isHadoop3) throws Exception {
    try (var composite = Case.connect("fs.defaultFS", fs.getUri().toString(), "dfs.checksum.combine.mode", "COMPOSITE_CRC")) {
      Manifest manifest = new Manifest(fs, composite, isHadoop3);
      manifest.visit(fs.getFileStatus(path("/")));
      return manifest.entries;
    }
  }

  static Map<String, JsonObject> load(String file) throws IOException {
    Map<String, JsonObject> entries = new LinkedHashMap<>();
    for (String line : Files.readAllLines(Paths.get(file))) {
      JsonObject entry = GSON.fromJson(line, JsonObject.class);
      entries.put(entry.get("path").getAsString(), entry);
    }
    return entries;
  }

  static void save(Map<String, JsonObject> entries, String file) throws IOException {
    Files.write(Paths.get(file), strings(entries.values().stream()));
  }

  /** Unlike {@code new Path(text)}, this does not parse the text as a URI. */
  static Path path(String text) {
    return new Path(null, null, text);
  }

  static boolean isInSnapshot(String path) {
    return path.contains("/.snapshot/");
  }

  private void visit(FileStatus status) throws IOException {
    String name = status.getPath().toUri().getPath();
    Path path = path(name);
    // Gson leaves out the fields that are null.
    Map<String, Object> fields = attributes(name, status);
    List<FileStatus> children = new ArrayList<>();
    if (status.isFile()) {
      addData(fields, name, status);
    } else {
      children.addAll(List.of(fs.listStatus(path)));
      if (!isInSnapshot(name)) {
        addUsage(fields, path);
      }
    }
    if (snapshottable.contains(name)) {
      List<FileStatus> snapshots = List.of(fs.listStatus(new Path(path, ".snapshot")));
      addSnapshots(fields, path, snapshots.stream().map(it -> it.getPath().getName()).toList());
      children.addAll(snapshots);
    }
    entries.put(name, GSON.toJsonTree(fields).getAsJsonObject());
    for (FileStatus child : children) {
      visit(child);
    }
  }

  private Map<String, Object> attributes(String name, FileStatus status) throws IOException {
    HdfsFileStatus hdfs = fs.getClient().getFileLinkInfo(name);
    Map<String, Object> fields = new LinkedHashMap<>();
    fields.put("path", name);
    fields.put("type", status.isFile() ? "file" : "directory");
    fields.put("inode", hdfs.getFileId());
    fields.put("owner", status.getOwner());
    fields.put("group", status.getGroup());
    fields.put("mode", "%04o".formatted(status.getPermission().toShort() & 01777));
    fields.put("mtime", status.getModificationTime());
    fields.put("atime", status.getAccessTime());
    fields.put("length", status.getLen());
    fields.put("storage_policy", hdfs.getStoragePolicy());
    List<String> acl = strings(fs.getAclStatus(path(name)).getEntries().stream());
    fields.put("acl", acl.isEmpty() ? null : acl);
    Map<String, String> xattrs = new TreeMap<>();
    for (String prefix : List.of("", "/.reserved/raw")) {
      fs.getXAttrs(path(prefix + name)).forEach((key, value) -> xattrs.put(key, hex(value)));
    }
    fields.put("xattrs_hex", xattrs.isEmpty() ? null : xattrs);
    ErasureCodingPolicy policy = isHadoop3 ? fs.getErasureCodingPolicy(path(name)) : null;
    fields.put("ec_policy", policy == null ? null : policy.getName());
    return fields;
  }

  private void addData(Map<String, Object> fields, String name, FileStatus status) {
    fields.put("replication", status.getReplication());
    fields.put("block_size", status.getBlockSize());
    try {
      LocatedBlocks blocks = fs.getClient().getLocatedBlocks(name, 0, Long.MAX_VALUE);
      fields.put("open", blocks.isUnderConstruction() ? true : null);
      fields.put("blocks", blocks.getLocatedBlocks().stream().map(LocatedBlock::getBlock)
          .map(it -> List.of(it.getBlockId(), it.getGenerationStamp(), it.getNumBytes())).toList());
      byte[] bytes = Case.read(fs, path(name));
      fields.put("readable", bytes.length);
      fields.put("sha256", DigestUtils.sha256Hex(bytes));
    } catch (IOException e) {
      fields.put("read_error", e.getClass().getSimpleName());
    }
    addChecksum(fields, "checksum", fs, name);
    if (isHadoop3) {
      addChecksum(fields, "composite_checksum", composite, name);
    }
  }

  private static void addChecksum(Map<String, Object> fields, String key, DistributedFileSystem fs, String name) {
    try {
      fields.put(key, text(fs.getFileChecksum(path(name))));
    } catch (IOException | RuntimeException e) {
      fields.put(key + "_error", e.getClass().getSimpleName());
    }
  }

  static String text(FileChecksum sum) {
    return sum == null ? null : sum.getAlgorithmName() + " " + hex(Arrays.copyOf(sum.getBytes(), sum.getLength()));
  }

  private void addUsage(Map<String, Object> fields, Path path) throws IOException {
    ContentSummary sum = fs.getContentSummary(path);
    fields.put("count", List.of(sum.getDirectoryCount(), sum.getFileCount(), sum.getLength(), sum.getSpaceConsumed()));
    fields.put("live_count", List.of(sum.getDirectoryCount() - sum.getSnapshotDirectoryCount(),
        sum.getFileCount() - sum.getSnapshotFileCount(), sum.getLength() - sum.getSnapshotLength()));
    fields.put("name_quota", limit(sum.getQuota()));
    fields.put("space_quota", limit(sum.getSpaceQuota()));
    for (StorageType type : StorageType.getTypesSupportingQuota()) {
      fields.put("quota_" + type, limit(sum.getTypeQuota(type)));
    }
    QuotaUsage usage = fs.getQuotaUsage(path);
    fields.put("usage", List.of(usage.getFileAndDirectoryCount(), usage.getSpaceConsumed()));
  }

  private void addSnapshots(Map<String, Object> fields, Path path, List<String> names) throws IOException {
    Map<String, Object> toNow = new LinkedHashMap<>();
    for (String name : names) {
      toNow.put(name, strings(fs.getSnapshotDiffReport(path, name, "").getDiffList().stream()));
    }
    fields.put("snapshots", names);
    fields.put("diff_to_now", toNow);
  }

  private static Long limit(long quota) {
    return quota < 0 ? null : quota;
  }

  private static List<String> strings(Stream<?> values) {
    return values.map(String::valueOf).toList();
  }

  private static String hex(byte[] bytes) {
    return bytes == null ? "" : HexFormat.of().formatHex(bytes);
  }
}
