import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.security.PrivilegedExceptionAction;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.tools.federation.RouterAdmin;
import org.apache.hadoop.net.StandardSocketFactory;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.util.ToolRunner;

/**
 * Uses a Router that has /old on Apache HDFS, and /new mounted on Hadal's /moved. The superuser runs
 * the first three cases, and alice runs the others.
 */
public final class Routed extends Case {
  private static final String CLIENT_ADDRESS = "127.0.0.77";

  public static void main(String[] arguments) {
    run(arguments, Map.of(
        "ready", () -> awaitWritable("/ready"),
        "mount", Routed::mount,
        "reports", Routed::reportsCoverBothNameservices,
        "mount-points", Routed::filesReachTheirNameservice,
        "audit", Routed::auditLogNamesTheClient,
        "retry", Routed::retriedRenameSucceeds,
        "observer", Routed::observerServesOwnWrites,
        "failover", Routed::writerSurvivesFailover,
        "token", Routed::routersTokenReplacesTicket));
  }

  private static DistributedFileSystem hadal() throws Exception {
    return connect("fs.defaultFS", "hdfs://hadal-dev");
  }

  private static DistributedFileSystem apache() throws Exception {
    return connect("fs.defaultFS", System.getProperty("apache"));
  }

  /** The Router listens before it has found the NameNodes. */
  private static void awaitWritable(String name) throws Exception {
    var fs = connect();
    await("the Router to write " + name, () -> {
      try {
        write(fs, new Path(name), 1);
        return fs.delete(new Path(name), false);
      } catch (IOException e) {
        System.out.println(e.toString().lines().findFirst().orElseThrow());
        return false;
      }
    });
  }

  private static void mount() throws Exception {
    giveToAlice(apache(), new Path("/old"));
    giveToAlice(hadal(), new Path("/moved"));
    String line = "-Ddfs.federation.router.admin-address=" + System.getProperty("admin") + " -add /new hadal-dev /moved";
    checkEquals(0, ToolRunner.run(new RouterAdmin(new HdfsConfiguration()), line.split(" ")), "exit code of dfsrouteradmin");
    var fs = connect();
    await("the mount point", () -> fs.listStatus(new Path("/")).length == 2);
    awaitWritable("/new/ready");
  }

  private static void giveToAlice(FileSystem fs, Path directory) throws IOException {
    fs.mkdirs(directory);
    fs.setOwner(directory, "alice", null);
  }

  private static void reportsCoverBothNameservices() throws Exception {
    var fs = connect();
    checkEquals(hadal().getDataNodeStats().length + apache().getDataNodeStats().length, fs.getDataNodeStats().length, "DataNodes");
    check(fs.getStatus().getCapacity() > apache().getStatus().getCapacity(), "the capacity omits Hadal");
  }

  private static void filesReachTheirNameservice() throws Exception {
    var fs = connect();
    var names = Arrays.stream(fs.listStatus(new Path("/"))).map(it -> it.getPath().getName()).toList();
    checkEquals(List.of("new", "old"), names, "the root directory");
    for (Path file : List.of(new Path("/old/file"), new Path("/new/file"))) {
      create(fs, file, 1).close();
      // The second append continues a block, which the Router finds by its block pool.
      for (int length : new int[] {MIB + 5, 10}) {
        try (var out = fs.append(file)) {
          extend(out, length);
          check(fs.getClient().renewLease(), "the lease was not renewed");
        }
      }
      checkContent(fs, file, MIB + 15);
      checkEquals("alice", fs.getFileStatus(file).getOwner(), "owner of " + file);
      var refusal = checkFails("using the Router's privileges", () -> fs.setOwner(file, "bob", null));
      check(refusal instanceof AccessControlException, "unexpected refusal: " + refusal);
    }
    checkContent(apache(), new Path("/old/file"), MIB + 15);
    checkContent(hadal(), new Path("/moved/file"), MIB + 15);
    checkEquals(fs.getFileChecksum(new Path("/old/file")), fs.getFileChecksum(new Path("/new/file")), "checksum");
  }

  /** Connects from an address that the Router does not use. */
  public static final class OtherHost extends StandardSocketFactory {
    @Override
    public Socket createSocket() throws IOException {
      Socket socket = super.createSocket();
      socket.bind(new InetSocketAddress(CLIENT_ADDRESS, 0));
      return socket;
    }
  }

  private static void auditLogNamesTheClient() throws Exception {
    connect("hadoop.rpc.socket.factory.class.default", OtherHost.class.getName()).mkdirs(new Path("/new/audited"));
    await("the audit line", () -> !auditLines("nn?", "/moved/audited").isEmpty());
    String line = auditLines("nn?", "/moved/audited");
    // HDFS has the address only in the caller context.
    check(line.contains("ugi=alice") && line.contains("ip=/" + CLIENT_ADDRESS), "unexpected audit line: " + line);
  }

  private static String auditLines(String namenodes, String path) throws Exception {
    return shell("sed -n '\\|src=" + path + "|p' cluster/logs/" + namenodes + "-audit.log");
  }

  /** The Router forwards a retry as a new call, so only the client's own IDs reveal it. */
  private static void retriedRenameSucceeds() throws Exception {
    Path from = new Path("/new/retried");
    connect().mkdirs(from);
    var lossy = connect("dfs.client.test.drop.namenode.response.number", "1");
    check(lossy.rename(from, from.suffix("-once")), "the rename ran twice");
  }

  private static void observerServesOwnWrites() throws Exception {
    var fs = connect();
    Path directory = new Path("/new/observed");
    fs.mkdirs(directory);
    await("20 reads from the observer", () -> {
      long time = System.currentTimeMillis();
      fs.setTimes(directory, time, -1);
      checkEquals(time, fs.getFileStatus(directory).getModificationTime(), "the time that was just set");
      return auditLines("nn3", "/moved/observed").lines().count() >= 20;
    });
  }

  private static void writerSurvivesFailover() throws Exception {
    var fs = connect();
    Path file = new Path("/new/open");
    try (var out = create(fs, file, 3)) {
      extend(out, 1000);
      out.hflush();
      shell("fail_over");
      extend(out, MIB);
    }
    checkContent(fs, file, MIB + 1000);
  }

  private static void routersTokenReplacesTicket() throws Exception {
    Path file = new Path("/new/by-token");
    var task = UserGroupInformation.createRemoteUser("task");
    task.addToken(connect().getDelegationToken("alice"));
    task.doAs((PrivilegedExceptionAction<Void>) () -> {
      var fs = FileSystem.get(new HdfsConfiguration());
      write(fs, file, 1000);
      checkContent(fs, file, 1000);
      checkEquals("alice", fs.getFileStatus(file).getOwner(), "owner");
      return null;
    });
  }
}
