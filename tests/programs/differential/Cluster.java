import java.io.IOException;
import java.lang.reflect.Method;
import java.net.URI;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.StorageType;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DFSInotifyEventInputStream;
import org.apache.hadoop.hdfs.DFSOutputStream;
import org.apache.hadoop.hdfs.DFSUtilClient;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.XAttrHelper;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.HdfsConstants;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;
import org.apache.hadoop.hdfs.protocol.SnapshottableDirectoryStatus;
import org.apache.hadoop.hdfs.server.namenode.FSDirectory;
import org.apache.hadoop.ipc.RemoteException;
import org.apache.hadoop.security.UserGroupInformation;

/** One of the two clusters: its clients, its open streams, and its namespace as last seen. */
final class Cluster {
  /** The user who started both clusters. */
  static final String SUPERUSER = loginUser();

  /** The users who make calls. All except the superuser are listed in the {@code groups} file. */
  static final List<String> USERS = List.of(SUPERUSER, "admin", "alice", "bob", "carol");

  /** Timestamps below this value were set with {@code setTimes}. Larger ones come from a server's clock. */
  static final long EXPLICIT_TIMES = 1_000_000;

  private static final long TIMEOUT_NANOS = 30_000_000_000L;

  /** Streams that were left open, keyed by the step that opened them. */
  final Map<Integer, FSDataOutputStream> streams = new TreeMap<>();

  final long rootId;

  /** The features that the current sequence uses. */
  Set<Feature> features = Set.of();

  /**
   * Recomputes the quota usage, as a restart would. HDFS's counters drift: they miss policy
   * changes, and appends and truncates charge DISK for files that have no policy. Hadal is never
   * recounted.
   */
  Callable<?> recount = () -> null;

  /** HDFS's inodes, for recognizing bugs whose cause no client can see. Null for Hadal. */
  FSDirectory inodes;

  DFSInotifyEventInputStream events;
  Tree tree;
  int step;

  private final Map<String, DistributedFileSystem> rpcClients = new HashMap<>();
  private final Map<String, FileSystem> webClients = new HashMap<>();
  private final Map<Long, Integer> stepByTime = new HashMap<>();
  private final Map<Integer, Tree> treeBySnapshotId = new HashMap<>();

  Cluster(Configuration conf, URI rpc, URI web) throws Exception {
    for (String user : USERS) {
      rpcClients.put(user, (DistributedFileSystem) FileSystem.newInstance(rpc, conf, user));
      webClients.put(user, FileSystem.newInstance(web, conf, user));
    }
    rootId = namenode(SUPERUSER).getFileInfo("/").getFileId();
  }

  DistributedFileSystem dfs(String user) {
    return rpcClients.get(user);
  }

  FileSystem web(String user) {
    return webClients.get(user);
  }

  ClientProtocol namenode(String user) {
    return dfs(user).getClient().getNamenode();
  }

  /** Makes timestamps comparable by replacing a clock reading with the step in which it first appeared. */
  String time(long millis) {
    return millis < EXPLICIT_TIMES
        ? Long.toString(millis)
        : "step" + stepByTime.computeIfAbsent(millis, key -> step);
  }

  /** Reads the namespace again, and abandons the streams whose file is no longer open. */
  void refresh() throws Exception {
    recount.call();
    tree = Tree.read(this);
    for (int key : List.copyOf(streams.keySet())) {
      if (!tree.isOpen(((DFSOutputStream) streams.get(key).getWrappedStream()).getFileId())) {
        // Further use of this stream would fail, but the error depends on when its DataNode learns that
        // the file is no longer open. The two clusters could then report different errors.
        abandon(key);
      }
    }
  }

  /** Drops a stream as a crashed writer would: the file stays open. */
  void abandon(int key) throws ReflectiveOperationException {
    Method abort = DFSOutputStream.class.getDeclaredMethod("abort");
    abort.setAccessible(true);
    abort.invoke(streams.remove(key).getWrappedStream());
  }

  /** Empties the namespace. */
  void clear() throws Exception {
    for (int key : List.copyOf(streams.keySet())) {
      abandon(key);
    }
    ClientProtocol namenode = namenode(SUPERUSER);
    deleteSnapshots();
    namenode.disallowSnapshot("/");
    for (HdfsFileStatus child : Tree.children(namenode, "/")) {
      namenode.delete("/" + child.getLocalName(), true);
    }
    try {
      namenode.unsetErasureCodingPolicy("/");
    } catch (RemoteException e) {
      // The root had no policy.
    }
    resetAttributes("/");
    stepByTime.clear();
    treeBySnapshotId.clear();
    step = 0;
  }

  /** Returns the snapshot names of each snapshottable directory. */
  Map<String, List<String>> snapshots() throws IOException {
    Map<String, List<String>> snapshots = new TreeMap<>();
    SnapshottableDirectoryStatus[] directories = namenode(SUPERUSER).getSnapshottableDirListing();
    if (directories != null) {
      for (SnapshottableDirectoryStatus directory : directories) {
        String parent = DFSUtilClient.bytes2String(directory.getParentFullPath());
        String path = Tree.child(parent, directory.getDirStatus().getLocalName());
        snapshots.put(path, Stream.of(namenode(SUPERUSER).getSnapshotListing(path))
            .map(snapshot -> snapshot.getDirStatus().getLocalName())
            .toList());
      }
    }
    return snapshots;
  }

  /** Keeps the current tree, because a snapshot does not show its storage policies and quotas. */
  void recordNewSnapshots() throws IOException {
    for (String directory : tree.snapshots().keySet()) {
      for (var snapshot : namenode(SUPERUSER).getSnapshotListing(directory)) {
        treeBySnapshotId.putIfAbsent(snapshot.getSnapshotID(), tree);
      }
    }
  }

  /** Returns the tree from when a snapshot at or above a path was taken, or null. */
  Tree treeAtSnapshot(String path, String name) throws IOException {
    for (String directory : tree.snapshots().keySet()) {
      for (var snapshot : namenode(SUPERUSER).getSnapshotListing(directory)) {
        if ((path + "/").startsWith(Tree.child(directory, ""))
            && snapshot.getDirStatus().getLocalName().equals(name)) {
          return treeBySnapshotId.get(snapshot.getSnapshotID());
        }
      }
    }
    return null;
  }

  void deleteSnapshots() throws IOException {
    for (var directory : snapshots().entrySet()) {
      for (String name : directory.getValue()) {
        namenode(SUPERUSER).deleteSnapshot(directory.getKey(), name);
      }
    }
  }

  /** Returns all extended attributes that the superuser can see, including the raw ones. */
  Map<String, byte[]> xattrs(String path) throws IOException {
    return dfs(SUPERUSER).getClient().getXAttrs(raw(path));
  }

  private static String raw(String path) {
    return "/.reserved/raw" + (path.equals("/") ? "" : path);
  }

  /** Gives a directory the same attributes on both clusters. */
  void resetAttributes(String path) throws IOException {
    ClientProtocol namenode = namenode(SUPERUSER);
    for (String name : xattrs(path).keySet()) {
      namenode.removeXAttr(raw(path), XAttrHelper.buildXAttr(name));
    }
    for (StorageType type : StorageCalls.TYPES) {
      namenode.setQuota(path, HdfsConstants.QUOTA_DONT_SET, HdfsConstants.QUOTA_RESET, type);
    }
    namenode.setQuota(path, HdfsConstants.QUOTA_RESET, HdfsConstants.QUOTA_RESET, null);
    namenode.unsetStoragePolicy(path);
    namenode.removeAcl(path);
    namenode.setOwner(path, SUPERUSER, "supergroup");
    namenode.setPermission(path, new FsPermission("777"));
    namenode.setTimes(path, 0, 0);
  }

  /** Waits for the block recovery that a call started, so that it cannot race with later calls. */
  boolean awaitClosed(String path) throws Exception {
    return await(() -> namenode(SUPERUSER).isFileClosed(path));
  }

  /** Polls until the condition holds. Returns false on timeout. */
  static boolean await(Callable<Boolean> condition) throws Exception {
    long start = System.nanoTime();
    while (!condition.call()) {
      if (System.nanoTime() - start > TIMEOUT_NANOS) {
        return false;
      }
      Thread.sleep(20);
    }
    return true;
  }

  private static String loginUser() {
    try {
      return UserGroupInformation.getLoginUser().getShortUserName();
    } catch (IOException e) {
      throw new IllegalStateException(e);
    }
  }
}
