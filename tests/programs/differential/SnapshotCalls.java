import java.util.List;
import java.util.stream.Stream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.SnapshotDiffReport;
import org.apache.hadoop.hdfs.web.WebHdfsFileSystem;

/** Generates calls that manage, list and compare snapshots. */
record SnapshotCalls(Calls calls, Arguments random, Cluster reference) {
  void register() {
    if (random.uses(Feature.SNAPSHOTS)) {
      calls.weigh(10, this::create, this::diff);
      calls.weigh(3, this::allow, this::rename, this::delete);
      calls.weigh(1, this::disallow, this::createUnnamed, this::list, this::listDirectories);
    }
  }

  private Call allow() {
    Target target = calls.target(Arguments.Kind.DIRECTORY);
    return calls.mutation("allowSnapshot", List.of(target), calls.command(target,
        either(DistributedFileSystem::allowSnapshot, WebHdfsFileSystem::allowSnapshot),
        ClientProtocol::allowSnapshot));
  }

  private Call disallow() {
    Target target = directory();
    return calls.mutation("disallowSnapshot", List.of(target), calls.command(target,
        either(DistributedFileSystem::disallowSnapshot, WebHdfsFileSystem::disallowSnapshot),
        ClientProtocol::disallowSnapshot));
  }

  private Call create() {
    Target target = directory();
    String name = newName();
    return calls.mutation("createSnapshot", List.of(target, name), calls.query(target,
        (fs, path) -> fs.createSnapshot(path, name),
        (namenode, path) -> namenode.createSnapshot(path, name)));
  }

  /** Deletes the snapshot right away, because its name comes from the server's clock. */
  private Call createUnnamed() {
    Target target = directory();
    return calls.route == Call.Route.RPC ? null : calls.mutation("createUnnamedSnapshot", List.of(target), cluster -> {
      String name = calls.fs(cluster).createSnapshot(target.path(cluster)).getName();
      calls.fs(cluster).deleteSnapshot(target.path(cluster), name);
      return name.replaceAll("\\d", "0");
    });
  }

  private Call rename() {
    Target target = directory();
    String from = name(target);
    String to = random.percent(5) ? "" : newName();
    return calls.mutation("renameSnapshot", List.of(target, from, to), calls.command(target,
        (fs, path) -> fs.renameSnapshot(path, from, to),
        (namenode, path) -> namenode.renameSnapshot(path, from, to)));
  }

  private Call delete() {
    Target target = directory();
    String name = name(target);
    return calls.mutation("deleteSnapshot", List.of(target, name), calls.command(target,
        (fs, path) -> fs.deleteSnapshot(path, name),
        (namenode, path) -> namenode.deleteSnapshot(path, name)));
  }

  private Call list() {
    Target target = directory();
    return calls.read("getSnapshotListing", List.of(target), calls.query(target,
        (fs, path) -> fs instanceof WebHdfsFileSystem web
            ? web.getSnapshotListing(path)
            : ((DistributedFileSystem) fs).getSnapshotListing(path),
        ClientProtocol::getSnapshotListing));
  }

  private Call listDirectories() {
    return calls.read("getSnapshottableDirListing", List.of(), cluster -> {
      Object[] directories = calls.fs(cluster) instanceof WebHdfsFileSystem web
          ? web.getSnapshottableDirectoryList()
          : cluster.namenode(calls.user).getSnapshottableDirListing();
      // If only other users have such directories, HDFS returns an empty array and Hadal returns null.
      return directories == null ? List.of() : directories;
    });
  }

  private Call diff() {
    Target directory = directory();
    Target target = random.percent(15) ? calls.target(Arguments.Kind.DIRECTORY) : directory;
    String from = name(directory);
    String to = random.percent(30) ? "" : name(directory);
    // The client sorts a paged listing by path. HDFS sorts a single report by each inode's current
    // position in the tree instead, whereas Hadal uses its position in the later state.
    boolean paged = calls.route != Call.Route.RPC && !from.isEmpty() && !to.isEmpty();
    Call.Body report = calls.query(target,
        (fs, path) -> fs instanceof WebHdfsFileSystem web
            ? web.getSnapshotDiffReport(path, from, to)
            : ((DistributedFileSystem) fs).getSnapshotDiffReport(path, from, to),
        (namenode, path) -> namenode.getSnapshotDiffReport(path, from, to));
    String method = paged ? "getSnapshotDiffReportListing" : "getSnapshotDiffReport";
    return calls.read(method, List.of(target, "from=" + from, "to=" + to), cluster -> {
      Stream<String> lines = ((SnapshotDiffReport) report.run(cluster)).getDiffList().stream().map(String::valueOf);
      return (paged ? lines : lines.sorted()).toList();
    });
  }

  private Target directory() {
    return calls.targetWith("snapshots", Arguments.Kind.DIRECTORY);
  }

  private String newName() {
    return random.percent(10)
        ? random.oneOf(".snapshot", "a/b", "a b&c", "\u00e9", "n".repeat(256))
        : random.oneOf("s", "t", "u", "v");
  }

  /** Usually returns the name of one of the directory's snapshots. */
  private String name(Target directory) {
    List<String> names = reference.tree.snapshots().getOrDefault(directory.plain(), List.of());
    return names.isEmpty() || random.percent(20) ? random.oneOf("", newName()) : random.pick(names);
  }

  /** Calls a method that both clients have, but that FileSystem does not declare. */
  private static Calls.Command<FileSystem, Path> either(
      Calls.Command<DistributedFileSystem, Path> onDfs, Calls.Command<WebHdfsFileSystem, Path> onWeb) {
    return (fs, path) -> {
      if (fs instanceof WebHdfsFileSystem web) {
        onWeb.run(web, path);
      } else {
        onDfs.run((DistributedFileSystem) fs, path);
      }
    };
  }
}
