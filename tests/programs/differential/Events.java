import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.inotify.Event;
import org.apache.hadoop.hdfs.inotify.EventBatch;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.HdfsConstants;

/** Compares inotify events. Transaction IDs differ between the clusters, so only the order counts. */
final class Events {
  private static final String END = "/end-of-events";

  private Events() {}

  /** Starts reading a cluster's events. */
  static Call subscribe(String user) {
    return new Call(Call.Route.DFS, "subscribe", false, user, List.of(), cluster -> {
      // HDFS rereads the whole edit log segment on each poll.
      cluster.dfs(Cluster.SUPERUSER).rollEdits();
      cluster.events = cluster.dfs(user).getInotifyEventStream();
      return "done";
    });
  }

  /** Causes every kind of event, and returns the events with all their fields. */
  static Call everyKind() {
    return new Call(Call.Route.DFS, "everyEvent", true, Cluster.SUPERUSER, List.of(), cluster -> {
      DistributedFileSystem fs = cluster.dfs(Cluster.SUPERUSER);
      Path file = new Path("/d/e/file");
      Path other = new Path("/d/e/other");
      for (Path path : List.of(file, other, other)) {
        try (var out = fs.create(path, true, 4096, (short) 1, 1024)) {
          out.write(new byte[2048]);
        }
      }
      fs.append(file).close();
      fs.concat(file, new Path[] {other});
      fs.truncate(file, 1024);
      fs.setReplication(file, (short) 2);
      fs.setTimes(file, 1, 2);
      fs.setOwner(file, "alice", "staff");
      fs.setPermission(file, new FsPermission("640"));
      fs.modifyAclEntries(file, AclEntry.parseAclSpec("user:bob:rw-", true));
      fs.removeAcl(file);
      fs.setXAttr(file, "user.a", new byte[] {1});
      fs.removeXAttr(file, "user.a");
      fs.rename(file, new Path("/d"));
      fs.rename(new Path("/d"), new Path("/f"), Rename.OVERWRITE);
      fs.delete(new Path("/f"), true);
      return read(cluster).stream().map(event -> event.toString().replaceAll("\\d{13}", "TIME")).toList();
    });
  }

  /**
   * Returns the events that added, moved or removed a path. Other events are left out because the
   * clusters need not agree on whether to log a call that changes nothing.
   */
  static Call structural() {
    return new Call(Call.Route.DFS, "events", false, Cluster.SUPERUSER, List.of(), cluster -> {
      List<String> lines = new ArrayList<>();
      for (Event event : read(cluster)) {
        if (event instanceof Event.CreateEvent create) {
          lines.add("create " + create.getiNodeType() + " " + create.getPath());
        } else if (event instanceof Event.RenameEvent rename && !rename.getSrcPath().equals(rename.getDstPath())) {
          lines.add("rename " + rename.getSrcPath() + " " + rename.getDstPath());
        } else if (event instanceof Event.UnlinkEvent unlink) {
          lines.add("unlink " + unlink.getPath());
        }
      }
      return lines;
    });
  }

  /** Returns the events since the subscription. Creates a directory to mark their end. */
  private static List<Event> read(Cluster cluster) throws Exception {
    ClientProtocol namenode = cluster.namenode(Cluster.SUPERUSER);
    namenode.setQuota("/", HdfsConstants.QUOTA_RESET, HdfsConstants.QUOTA_RESET, null);
    namenode.mkdirs(END, FsPermission.getDirDefault(), false);
    List<Event> events = new ArrayList<>();
    while (true) {
      EventBatch batch = cluster.events.poll(30, TimeUnit.SECONDS);
      if (batch == null) {
        throw new IOException("timed out after " + events.size() + " events");
      }
      for (Event event : batch.getEvents()) {
        if (event instanceof Event.CreateEvent create && create.getPath().equals(END)) {
          return events;
        }
        events.add(event);
      }
    }
  }
}
