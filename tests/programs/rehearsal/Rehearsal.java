import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.io.IOException;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.FutureTask;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.SafeModeAction;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.hdfs.server.namenode.NameNode;
import org.apache.hadoop.metrics2.lib.DefaultMetricsSystem;

/**
 * Rehearses an import while Apache HDFS, which runs in this JVM, is being written to. Both systems then change the same files, and neither may
 * see the other's changes. The arguments are the hadal binary and the rehearsal's first port.
 */
public class Rehearsal {
  private static final int LENGTH = 150_001;
  private static final Random random = new Random();
  /** What HDFS must hold. */
  private static final Map<String, byte[]> expected = new TreeMap<>();
  private static DistributedFileSystem hdfs;
  private static String hadal;
  private static volatile boolean isBusy = true;

  public static void main(String[] args) {
    hadal = args[0];
    int status = 0;
    try {
      rehearse(startHdfs(), Integer.parseInt(args[1]));
    } catch (Throwable error) {
      error.printStackTrace();
      status = 1;
    }
    Runtime.getRuntime().halt(status);
  }

  private static void rehearse(String url, int port) throws Exception {
    populate();
    FSDataOutputStream open = hdfs.append(new Path("/d/open"));
    write(open, "/d/open", 700);
    hdfs.setSafeMode(SafeModeAction.ENTER);
    hdfs.saveNamespace();
    hdfs.setSafeMode(SafeModeAction.LEAVE);
    Map<String, byte[]> image = new TreeMap<>(expected);

    changeAfterImage();
    FutureTask<Void> load = new FutureTask<>(() -> {
      for (int round = 0; isBusy; round++) {
        write(open, "/d/open", 33);
        append("/d/busy", 77);
        create("/d/new" + round % 5);
      }
      open.close();
      return null;
    });
    new Thread(load).start();
    JsonNode report = run(0, "hdfs --keep --min-free 100m -D hadoop.enabled=true --hdfs-url " + url + " --port-base " + port);
    isBusy = false;
    load.get();
    expectPaths(report, "changed", "/d", "/d/acl", "/d/appended", "/d/busy", "/d/chmod", "/d/deleted", "/d/open", "/d/renamed", "/d/truncated",
        "/d/regrown", "/d/xattr", "/s/appended");
    check(report.get("checksums").asInt() >= 7, "the unchanged files have their checksums compared");
    check(report.get("files_verified").asInt() == 1 && hdfs.getFileStatus(new Path("/d/kept")).getAccessTime() == 1000, "the cold file stays cold");
    // This read causes an edit, which must not excuse the difference below.
    run(0, "report --update-access-times --hdfs-url " + url);
    check(hdfs.getFileStatus(new Path("/d/kept")).getAccessTime() > 1000, "the cold file is compared on request");

    // These replicas are linked by now.
    append("/d/appended-later", 999);
    truncate(hdfs, "/d/truncated-later");
    expected.compute("/d/truncated-later", (path, bytes) -> Arrays.copyOf(bytes, 1000));
    delete("/d/deleted-later");
    DistributedFileSystem trial = (DistributedFileSystem) FileSystem.get(URI.create("hdfs://127.0.0.1:" + (port + 1)), hdfs.getConf());
    byte[] recovered = read(trial, "/d/open");
    check(recovered.length >= image.get("/d/open").length, "the open file keeps what was flushed before the image");
    image.put("/d/open", Arrays.copyOf(expected.get("/d/open"), recovered.length));
    image.keySet().removeAll(Set.of("/d/deleted", "/d/truncated", "/d/regrown"));
    check(trial.getFileBlockLocations(new Path("/d/regrown"), 0, 1)[0].getHosts().length == 0, "the rewritten block is missing");
    expectContents(trial, image);

    trial.setOwner(new Path("/d/kept"), "mallory", null);
    report = run(1, "report --hdfs-url " + url);
    expectPaths(report, "different", "/d/kept");
    check(report.get("truncated_since_start").toString().equals("[\"/d/truncated-later\"]"), "the later truncation is listed");
    try (FSDataOutputStream out = trial.append(new Path("/d/kept"))) {
      out.write(new byte[LENGTH]);
    }
    truncate(trial, "/d/chmod");
    trial.delete(new Path("/ec"), true);
    run(0, "clean");
    check(new ProcessBuilder("sh", "-c", "! find . -name '*rehearsal*' -o -type f -links +1 | grep .").inheritIO().start().waitFor() == 0,
        "the cleanup leaves nothing behind");
    expectContents(hdfs, expected);
    check(hdfs.getCorruptBlocksCount() == 0, "HDFS has no corrupt replicas");
  }

  /** Returns the NameNode's HTTP address. */
  private static String startHdfs() throws Exception {
    String root = new File("hdfs").getAbsolutePath();
    Configuration conf = new Configuration();
    conf.set("fs.defaultFS", "hdfs://127.0.0.1:0");
    for (String key : List.of("namenode.http-address", "datanode.address", "datanode.ipc.address", "datanode.http.address")) {
      conf.set("dfs." + key, "127.0.0.1:0");
    }
    conf.set("dfs.datanode.hostname", "127.0.0.1");
    conf.set("dfs.namenode.name.dir", root + "/nn");
    conf.set("dfs.blocksize", "65536");
    conf.set("dfs.namenode.fs-limits.min-block-size", "1024");
    conf.set("dfs.heartbeat.interval", "1s");
    conf.set("dfs.namenode.redundancy.considerLoad", "false");
    DefaultMetricsSystem.setMiniClusterMode(true);
    NameNode.format(conf);
    NameNode namenode = NameNode.createNameNode(new String[0], conf);
    conf.set("fs.defaultFS", "hdfs://127.0.0.1:" + namenode.getNameNodeAddress().getPort());
    for (int n = 1; n <= 3; n++) {
      Configuration own = new Configuration(conf);
      own.set("dfs.datanode.data.dir", root + "/dn" + n + "/a," + root + "/dn" + n + "/b");
      DataNode.createDataNode(new String[0], own);
    }
    hdfs = (DistributedFileSystem) FileSystem.get(conf);
    while (Arrays.stream(hdfs.getDataNodeStats()).filter(node -> node.getCapacity() > 0).count() < 3) {
      Thread.sleep(100);
    }
    return "http://127.0.0.1:" + namenode.getHttpAddress().getPort();
  }

  private static void populate() throws IOException {
    for (String name : "kept,open,busy,appended,truncated,regrown,deleted,renamed,chmod,acl,xattr,appended-later,truncated-later,deleted-later,a+b %41;\u00e9".split(",")) {
      create("/d/" + name);
    }
    setAttributes("/d/kept", "/d/kept");
    hdfs.setTimes(new Path("/d/kept"), -1, 1000);
    hdfs.enableErasureCodingPolicy("XOR-2-1-1024k");
    hdfs.mkdirs(new Path("/ec"));
    hdfs.setErasureCodingPolicy(new Path("/ec"), "XOR-2-1-1024k");
    try (FSDataOutputStream out = hdfs.createFile(new Path("/ec/striped")).blockSize(1 << 20).build()) {
      write(out, "/ec/striped", 2_500_000);
    }
    create("/s/kept");
    create("/s/appended");
    hdfs.setStoragePolicy(new Path("/s"), "HOT");
    hdfs.setPermission(new Path("/s"), new FsPermission((short) 01777));
    hdfs.allowSnapshot(new Path("/s"));
    hdfs.createSnapshot(new Path("/s"), "first");
  }

  private static void changeAfterImage() throws Exception {
    delete("/d/deleted");
    append("/d/appended", 70_000);
    append("/s/appended", 10);
    truncate(hdfs, "/d/truncated");
    expected.compute("/d/truncated", (path, bytes) -> Arrays.copyOf(bytes, 1000));
    truncate(hdfs, "/d/regrown");
    expected.compute("/d/regrown", (path, bytes) -> Arrays.copyOf(bytes, 1000));
    append("/d/regrown", LENGTH);
    hdfs.rename(new Path("/d/renamed"), new Path("/d/moved"));
    expected.put("/d/moved", expected.remove("/d/renamed"));
    hdfs.setPermission(new Path("/d/chmod"), new FsPermission((short) 0600));
    setAttributes("/d/acl", "/d/xattr");
  }

  private static void setAttributes(String withAcl, String withXattrs) throws IOException {
    hdfs.modifyAclEntries(new Path(withAcl), AclEntry.parseAclSpec("user:alice:r--", true));
    hdfs.setXAttr(new Path(withXattrs), "user.color", new byte[] {0, -1});
    hdfs.setXAttr(new Path(withXattrs), "trusted.empty", null);
  }

  private static void create(String path) throws IOException {
    expected.remove(path);
    try (FSDataOutputStream out = hdfs.create(new Path(path))) {
      write(out, path, LENGTH);
    }
  }

  private static void append(String path, int length) throws IOException {
    try (FSDataOutputStream out = hdfs.append(new Path(path))) {
      write(out, path, length);
    }
  }

  private static void write(FSDataOutputStream out, String path, int length) throws IOException {
    byte[] old = expected.getOrDefault(path, new byte[0]);
    byte[] all = new byte[old.length + length];
    random.nextBytes(all);
    System.arraycopy(old, 0, all, 0, old.length);
    out.write(all, old.length, length);
    out.hflush();
    expected.put(path, all);
  }

  private static void delete(String path) throws IOException {
    hdfs.delete(new Path(path), false);
    expected.remove(path);
  }

  private static void truncate(DistributedFileSystem files, String path) throws Exception {
    files.truncate(new Path(path), 1000);
    while (!files.isFileClosed(new Path(path))) {
      Thread.sleep(100);
    }
  }

  private static byte[] read(FileSystem files, String path) throws IOException {
    try (FSDataInputStream in = files.open(new Path(path))) {
      return in.readAllBytes();
    }
  }

  private static void expectContents(FileSystem files, Map<String, byte[]> contents) throws IOException {
    for (Map.Entry<String, byte[]> file : contents.entrySet()) {
      check(Arrays.equals(read(files, file.getKey()), file.getValue()), files.getUri() + file.getKey() + " has the right bytes");
    }
  }

  private static void expectPaths(JsonNode report, String list, String... paths) {
    Set<String> found = new TreeSet<>(report.get(list).findValuesAsText("path"));
    check(found.equals(Set.of(paths)), "the " + list + " paths are " + List.of(paths) + ", not " + found);
  }

  private static JsonNode run(int status, String arguments) throws Exception {
    List<String> command = new ArrayList<>(List.of(hadal, "--json", "import", "rehearse"));
    command.addAll(List.of(arguments.split(" ")));
    Process process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
    JsonNode output = new ObjectMapper().readTree(process.getInputStream().readAllBytes());
    System.out.println(output.toPrettyString());
    check(process.waitFor() == status, command + " exits with " + status);
    return output;
  }

  private static void check(boolean holds, String claim) {
    if (!holds) {
      throw new AssertionError("expected that " + claim);
    }
  }
}
