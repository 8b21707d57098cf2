import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.BiPredicate;
import java.util.function.Predicate;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.DirectoryListing;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;

/**
 * A cluster's whole namespace at one moment, as the superuser sees it.
 *
 * @param entries every path, including those in snapshots
 * @param snapshots the snapshot names of each snapshottable directory
 */
record Tree(SortedMap<String, Tree.Entry> entries, Map<String, List<String>> snapshots) {
  record Entry(HdfsFileStatus status, Fields fields) {
    boolean isOpen() {
      return "true".equals(fields.get("open"));
    }

    @Override
    public String toString() {
      String access = status.getPermission() + " " + status.getOwner() + ":" + status.getGroup();
      String extras = fields.show(new TreeSet<>(List.of("acl", "xattrs", "quota", "spaceQuota", "snapshots")));
      access = (access + " " + extras).trim();
      return status.isDirectory()
          ? "d" + access + " children=" + status.getChildrenNum()
          : "-" + access + " blockSize=" + status.getBlockSize() + " " + fields.get("blocks")
              + (isOpen() ? " open" : "");
    }
  }

  static Tree read(Cluster cluster) throws IOException {
    Tree tree = new Tree(new TreeMap<>(), cluster.snapshots());
    tree.add(cluster, "/", cluster.namenode(Cluster.SUPERUSER).getFileInfo("/"));
    return tree;
  }

  static List<HdfsFileStatus> children(ClientProtocol namenode, String path) throws IOException {
    List<HdfsFileStatus> children = new ArrayList<>();
    DirectoryListing page = null;
    while (page == null || page.hasMore()) {
      byte[] after = page == null ? HdfsFileStatus.EMPTY_NAME : page.getLastName();
      page = namenode.getListing(path, after, true);
      children.addAll(List.of(page.getPartialListing()));
    }
    return children;
  }

  static String child(String parent, String name) {
    return (parent.equals("/") ? "" : parent) + "/" + name;
  }

  static boolean isInSnapshot(String path) {
    return (path + "/").contains("/.snapshot/");
  }

  /** Removes {@code .snapshot/NAME} from a path. */
  static String livePath(String path) {
    return path.replaceFirst("/\\.snapshot/[^/]+", "");
  }

  List<String> paths(Predicate<Entry> filter) {
    return entries.keySet().stream().filter(path -> filter.test(entries.get(path))).toList();
  }

  boolean isOpen(long inode) {
    return !paths(entry -> entry.status.getFileId() == inode && entry.isOpen()).isEmpty();
  }

  /** By how much each quota is exceeded, keyed by inode ID and kind of usage. */
  Map<String, Long> overdrafts() {
    Map<String, Long> overdrafts = new TreeMap<>();
    for (String path : paths(entry -> entry.fields.get("names") != null)) {
      Entry entry = entries.get(path);
      for (String kind : List.of("names", "space", "SSD", "DISK", "ARCHIVE")) {
        long quota = Long.parseLong(entry.fields.get(kind.equals("names") ? "quota" : kind + "Quota"));
        String used = entry.fields.get(kind);
        if (quota >= 0 && used != null) {
          overdrafts.put(entry.status.getFileId() + kind, Math.max(0, Long.parseLong(used) - quota));
        }
      }
    }
    return overdrafts;
  }

  /** Returns whether any inode appears at different locations in different states. */
  boolean hasMovedSinceSnapshot() {
    Map<Long, String> locations = new TreeMap<>();
    return entries.keySet().stream().anyMatch(path -> {
      String location = livePath(child(path, ""));
      return !locations.computeIfAbsent(entries.get(path).status.getFileId(), id -> location).equals(location);
    });
  }

  /**
   * The directories at or below {@code top} that have the same metadata and entries in two snapshots.
   * Paths are relative, as in a snapshot diff. A renamed directory appears under both of its paths.
   */
  Set<String> unchangedDirectories(String top, String from, String to) {
    return directoriesWithSameEntries(top, from, to,
        (a, b) -> Set.of("name", "mtime").containsAll(a.fields.differences(b.fields)));
  }

  /** The attributes that a snapshot diff compares, as an entry's inode has them in this tree. */
  List<String> liveMetadata(Entry entry) {
    List<String> names = List.of("owner", "group", "mode", "acl", "xattrs", "flags",
        "storagePolicy", "quota", "spaceQuota", "SSDQuota", "DISKQuota", "ARCHIVEQuota");
    return paths(it -> it.status.getFileId() == entry.status.getFileId()).stream()
        .filter(path -> !isInSnapshot(path))
        .flatMap(path -> names.stream().map(fields(path)::get))
        .toList();
  }

  /** Like {@link #unchangedDirectories}, but {@code filter} compares the metadata. */
  Set<String> directoriesWithSameEntries(
      String top, String from, String to, BiPredicate<Entry, Entry> filter) {
    Set<String> matches = new TreeSet<>();
    Map<Long, String> others = directoriesInSnapshot(top, to);
    directoriesInSnapshot(top, from).forEach((id, path) -> {
      String other = others.get(id);
      if (other != null && childIds(path).equals(childIds(other))
          && filter.test(entries.get(path), entries.get(other))) {
        matches.add("." + path.substring(inSnapshot(top, from).length()));
        matches.add("." + other.substring(inSnapshot(top, to).length()));
      }
    });
    return matches;
  }

  /** Returns whether a snapshot has a path, which is relative to {@code top} as in a diff. */
  boolean snapshotContains(String top, String snapshot, String relative) {
    return entries.containsKey(inSnapshot(top, snapshot).replaceFirst("/$", "")
        + relative.substring(1));
  }

  private Map<Long, String> directoriesInSnapshot(String top, String snapshot) {
    String prefix = inSnapshot(top, snapshot) + "/";
    Map<Long, String> directories = new TreeMap<>();
    paths(entry -> entry.status.isDirectory()).stream()
        .filter(path -> (path + "/").startsWith(prefix))
        .forEach(path -> directories.put(entries.get(path).status.getFileId(), path));
    return directories;
  }

  /** The location of a path in a snapshot of its nearest snapshottable directory. */
  private String inSnapshot(String path, String snapshot) {
    String root = path;
    while (!root.isEmpty() && !snapshots.containsKey(root)) {
      root = root.substring(0, root.lastIndexOf('/'));
    }
    return child(root, ".snapshot/" + snapshot) + path.substring(root.length());
  }

  private Map<String, Long> childIds(String directory) {
    Map<String, Long> ids = new TreeMap<>();
    entries.forEach((path, entry) -> {
      if (path.equals(child(directory, entry.status.getLocalName()))) {
        ids.put(entry.status.getLocalName(), entry.status.getFileId());
      }
    });
    return ids;
  }

  /** The entry at a path, or the value "absent". */
  Fields fields(String path) {
    Entry entry = entries.get(path);
    return entry == null ? new Fields().add("value", "absent") : entry.fields;
  }

  /** The paths at which two trees differ, parents before their children. */
  SortedSet<String> differences(Tree other) {
    SortedSet<String> paths = new TreeSet<>(entries.keySet());
    paths.addAll(other.entries.keySet());
    paths.removeIf(path -> fields(path).differences(other.fields(path)).isEmpty());
    return paths;
  }

  /** Describes the entries along these paths. A call's outcome depends on those entries. */
  List<String> along(List<String> paths) {
    Predicate<Map.Entry<String, Entry>> onTheWay =
        entry -> paths.stream().anyMatch(path -> (path + "/").startsWith(child(entry.getKey(), "")));
    return entries.entrySet().stream()
        .filter(onTheWay)
        .map(entry -> entry.getKey() + " " + entry.getValue())
        .toList();
  }

  private void add(Cluster cluster, String path, HdfsFileStatus status) throws IOException {
    ClientProtocol namenode = cluster.namenode(Cluster.SUPERUSER);
    Fields fields = Fields.of(cluster, status);
    if (status.hasAcl()) {
      fields.add("acl", namenode.getAclStatus(path).getEntries());
    }
    Map<String, byte[]> xattrs = cluster.features.contains(Feature.XATTRS) ? cluster.xattrs(path) : Map.of();
    if (!xattrs.isEmpty()) {
      fields.add("xattrs", Fields.describe(xattrs));
    }
    if (isInSnapshot(path)) {
      fields.inSnapshot();
      if (!path.matches(".*/\\.snapshot/[^/]+")) {
        fields.removeDirectoryTimes();
      }
    } else if (status.isDirectory() && cluster.features.contains(Feature.QUOTAS)) {
      fields.addUsage(namenode.getQuotaUsage(path));
    }
    entries.put(path, new Entry(status, fields));
    if (snapshots.containsKey(path)) {
      fields.add("snapshots", snapshots.get(path));
      for (String name : snapshots.get(path)) {
        String top = child(path, ".snapshot/" + name);
        add(cluster, top, namenode.getFileInfo(top));
      }
    }
    if (status.isDirectory() && status.getChildrenNum() != 0) {
      for (HdfsFileStatus child : children(namenode, path)) {
        add(cluster, child(path, child.getLocalName()), child);
      }
    }
  }
}
