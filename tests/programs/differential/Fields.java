import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.stream.Collectors;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.ContentSummary;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.QuotaUsage;
import org.apache.hadoop.fs.StorageType;
import org.apache.hadoop.fs.permission.AclStatus;
import org.apache.hadoop.hdfs.protocol.DirectoryListing;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;
import org.apache.hadoop.hdfs.protocol.HdfsLocatedFileStatus;
import org.apache.hadoop.hdfs.protocol.LocatedBlock;
import org.apache.hadoop.hdfs.protocol.LocatedBlocks;
import org.apache.hadoop.hdfs.protocol.SnapshotStatus;
import org.apache.hadoop.hdfs.protocol.SnapshottableDirectoryStatus;

/** A result as a set of named values, excluding those that always differ between clusters: IDs, ports and clocks. */
final class Fields {
  private final Map<String, String> values = new LinkedHashMap<>();

  /** Converts any return value to fields. */
  static Fields of(Cluster cluster, Object result) throws IOException {
    Fields fields = new Fields();
    if (result instanceof Fields given) {
      return given;
    } else if (result instanceof FileStatus status) {
      fields.addStatus(cluster, status);
    } else if (result instanceof DirectoryListing listing) {
      return of(cluster, listing.getPartialListing()).add("more", listing.hasMore());
    } else if (result instanceof LocatedBlocks blocks) {
      fields.addBlocks(blocks);
    } else if (result instanceof BlockLocation[] locations) {
      fields.addLocations(locations);
    } else if (result instanceof QuotaUsage usage) {
      fields.addUsage(usage);
    } else if (result instanceof AclStatus acl) {
      fields.add("acl", acl).add("mode", acl.getPermission());
    } else if (result instanceof SnapshottableDirectoryStatus directory) {
      return of(cluster, directory.getDirStatus()).add("path", directory.getFullPath())
          .add("snapshots", directory.getSnapshotNumber()).add("limit", directory.getSnapshotQuota());
    } else if (result instanceof SnapshotStatus snapshot) {
      fields.addStatus(cluster, (FileStatus) snapshot.getDirStatus());
      fields.add("deleted", snapshot.isDeleted());
      // HDFS counts the children of the live directory here.
      fields.values.remove("children");
    } else if (result instanceof Object[] array) {
      return of(cluster, Arrays.asList(array));
    } else if (result instanceof List<?> list) {
      fields.add("count", list.size());
      for (int i = 0; i < list.size(); i++) {
        String prefix = i + ".";
        of(cluster, list.get(i)).values.forEach((name, value) -> fields.add(prefix + name, value));
      }
    } else {
      fields.add("value", result);
    }
    return fields;
  }

  Fields add(String name, Object value) {
    values.put(name, String.valueOf(value).replaceAll("\\.inodes/\\d+", ".inodes/ID"));
    return this;
  }

  /**
   * Removes the fields that HDFS takes from the live inode even for a path in a snapshot: block
   * lengths and the storage policy. Hadal reports them as they were when the snapshot was taken.
   */
  Fields inSnapshot() {
    values.keySet().removeIf(name -> name.matches("(.*\\.)?(blocks|lastBlock.*|locations|storagePolicy)"));
    return this;
  }

  /**
   * For directories in a snapshot. HDFS does not save a directory's modification time when it adds
   * an entry, so the snapshot shows the new time. Hadal's snapshots never change.
   */
  void removeDirectoryTimes() {
    values.keySet().removeIf(name -> name.endsWith("mtime") && "directory".equals(get(name.replace("mtime", "type"))));
  }

  String get(String name) {
    return values.get(name);
  }

  /** For a list of plain values, returns them in order. */
  List<String> items() {
    return values.keySet().stream().filter(name -> name.endsWith(".value")).map(this::get).toList();
  }

  /** Returns the names of the fields whose values differ. */
  Set<String> differences(Fields other) {
    Set<String> names = new LinkedHashSet<>(values.keySet());
    names.addAll(other.values.keySet());
    names.removeIf(name -> Objects.equals(get(name), other.get(name)));
    return names;
  }

  /** Like {@link #differences}, but without list indexes, so that similar findings are grouped together. */
  Set<String> kindsOfDifference(Fields other) {
    Set<String> kinds = new TreeSet<>();
    differences(other).forEach(name -> kinds.add(name.substring(name.lastIndexOf('.') + 1)));
    // A difference in one of these fields explains all the others, so report only that field.
    for (String cause : List.of("value", "count", "type")) {
      if (kinds.contains(cause)) {
        return Set.of(cause);
      }
    }
    return kinds;
  }

  /** Formats the first few of the named fields, skipping any that do not exist. */
  String show(Set<String> names) {
    return names.stream()
        .filter(values::containsKey)
        .limit(8)
        .map(name -> name + "=" + get(name))
        .collect(Collectors.joining(" "));
  }

  @Override
  public String toString() {
    return show(values.keySet());
  }

  private void addStatus(Cluster cluster, FileStatus status) throws IOException {
    add("type", status.isDirectory() ? "directory" : "file");
    add("owner", status.getOwner());
    add("group", status.getGroup());
    add("mode", status.getPermission());
    add("length", status.getLen());
    add("replication", status.getReplication());
    add("blockSize", status.getBlockSize());
    add("mtime", cluster.time(status.getModificationTime()));
    add("atime", cluster.time(status.getAccessTime()));
    add("flags", List.of(status.hasAcl(), status.isEncrypted(), status.isErasureCoded()));
    if (status.getPath() != null) {
      add("path", status.getPath().toUri().getPath());
    }
    if (status instanceof HdfsFileStatus hdfs) {
      add("name", hdfs.getLocalName());
      add("children", hdfs.getChildrenNum());
      add("storagePolicy", hdfs.getStoragePolicy());
      // HDFS sets this flag on the root even while the root does not allow snapshots.
      add("snapshottable", status.isSnapshotEnabled() && hdfs.getFileId() != cluster.rootId);
    }
    if (status instanceof HdfsLocatedFileStatus located && located.getLocatedBlocks() != null) {
      addBlocks(located.getLocatedBlocks());
    } else if (status instanceof LocatedFileStatus located && located.getBlockLocations() != null) {
      addLocations(located.getBlockLocations());
    }
  }

  private void addBlocks(LocatedBlocks blocks) {
    add("fileLength", blocks.getFileLength());
    add("open", blocks.isUnderConstruction());
    add("blocks", blocks.getLocatedBlocks().stream().map(Fields::describe).toList());
    add("lastBlock", describe(blocks.getLastLocatedBlock()));
    add("lastBlockComplete", blocks.isLastBlockComplete());
  }

  private void addLocations(BlockLocation[] locations) throws IOException {
    List<String> blocks = new ArrayList<>();
    for (BlockLocation at : locations) {
      blocks.add(describe(at.getOffset(), at.getLength(), at.getHosts().length, at.isCorrupt()));
    }
    add("locations", blocks);
  }

  void addUsage(QuotaUsage usage) {
    add("names", usage.getFileAndDirectoryCount());
    add("space", usage.getSpaceConsumed());
    add("quota", usage.getQuota());
    add("spaceQuota", usage.getSpaceQuota());
    // HDFS enforces a type quota of zero, but reports it only if some other figure is positive.
    boolean reportsTypes = usage.isTypeQuotaSet() || usage.isTypeConsumedAvailable();
    for (StorageType type : StorageCalls.TYPES) {
      add(type.name(), usage.getTypeConsumed(type));
      add(type + "Quota", reportsTypes ? usage.getTypeQuota(type) : -1);
    }
    if (usage instanceof ContentSummary summary) {
      add("length", summary.getLength());
      add("files", summary.getFileCount());
      add("directories", summary.getDirectoryCount());
      add("snapshotLength", summary.getSnapshotLength());
      add("snapshotFiles", summary.getSnapshotFileCount());
      add("snapshotDirectories", summary.getSnapshotDirectoryCount());
      add("snapshotSpace", summary.getSnapshotSpaceConsumed());
      add("ecPolicy", String.valueOf(summary.getErasureCodingPolicy()));
    }
  }

  /** Describes extended attributes by the length and hash of each value. */
  static String describe(Map<String, byte[]> xattrs) {
    Map<String, String> sorted = new TreeMap<>();
    xattrs.forEach((name, value) ->
        sorted.put(name, value == null ? "null" : value.length + "#" + Arrays.hashCode(value)));
    return sorted.toString();
  }

  static String describe(LocatedBlock block) {
    if (block == null) {
      return "none";
    }
    int replicas = block.getLocations().length;
    return describe(block.getStartOffset(), block.getBlockSize(), replicas, block.isCorrupt());
  }

  private static String describe(long offset, long length, int replicas, boolean corrupt) {
    return offset + "+" + length + "x" + replicas + (corrupt ? " corrupt" : "");
  }
}
