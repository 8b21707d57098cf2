import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Predicate;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.DirectoryListing;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;

/** A cluster's whole namespace at one moment, as the superuser sees it. */
record Tree(SortedMap<String, Tree.Entry> entries) {
  record Entry(HdfsFileStatus status, Fields fields) {
    boolean isOpen() {
      return "true".equals(fields.get("open"));
    }

    @Override
    public String toString() {
      String access = status.getPermission() + " " + status.getOwner() + ":" + status.getGroup();
      return status.isDirectory()
          ? "d" + access + " children=" + status.getChildrenNum()
          : "-" + access + " blockSize=" + status.getBlockSize() + " " + fields.get("blocks")
              + (isOpen() ? " open" : "");
    }
  }

  static Tree read(Cluster cluster) throws IOException {
    Tree tree = new Tree(new TreeMap<>());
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

  List<String> paths(Predicate<Entry> filter) {
    return entries.keySet().stream().filter(path -> filter.test(entries.get(path))).toList();
  }

  boolean isOpen(long inode) {
    return !paths(entry -> entry.status.getFileId() == inode && entry.isOpen()).isEmpty();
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
    entries.put(path, new Entry(status, Fields.of(cluster, status)));
    if (status.isDirectory() && status.getChildrenNum() != 0) {
      for (HdfsFileStatus child : children(cluster.namenode(Cluster.SUPERUSER), path)) {
        add(cluster, child(path, child.getLocalName()), child);
      }
    }
  }
}
