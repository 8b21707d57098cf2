import java.io.IOException;
import java.util.Arrays;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.protocol.LocatedBlock;

/** Shared helpers for the test cases that use Hadoop's Java client. Each case asserts the behavior of Apache HDFS. */
abstract class Case {
  static final int MIB = 1 << 20;

  /** Long enough for a busy machine, and well below the 630 s after which a DataNode is declared dead. */
  private static final long TIMEOUT_SECONDS = Long.getLong("timeout", 300);

  interface Action {
    void run() throws Exception;
  }

  /** Runs the named cases, and exits with 1 if any of them failed. */
  static void run(String[] names, Map<String, Action> cases) {
    int exitCode = 0;
    for (String name : names) {
      try {
        cases.get(name).run();
        System.out.println(name + ": passed");
      } catch (Exception | AssertionError e) {
        System.out.println(name + ": FAILED");
        e.printStackTrace();
        exitCode = 1;
      }
    }
    System.exit(exitCode);
  }

  /** Creates a client with its own leases. The settings are alternating keys and values. */
  static DistributedFileSystem connect(String... settings) throws Exception {
    return connectAs(null, settings);
  }

  /** If the user is null, the client has the current user's name and credentials. */
  static DistributedFileSystem connectAs(String user, String... settings) throws Exception {
    Configuration conf = new HdfsConfiguration();
    for (int i = 0; i < settings.length; i += 2) {
      conf.set(settings[i], settings[i + 1]);
    }
    return (DistributedFileSystem) FileSystem.newInstance(FileSystem.getDefaultUri(conf), conf, user);
  }

  /** Drops a client's streams without closing their files, as if its process had been killed. */
  static void crash(DistributedFileSystem fs) {
    fs.getClient().closeAllFilesBeingWritten(true);
  }

  /** Runs a shell command and returns its output. The command may use the functions that {@code run} exports. */
  static String shell(String command) throws Exception {
    Process process = new ProcessBuilder("bash", "-c", command)
        .redirectError(ProcessBuilder.Redirect.INHERIT)
        .start();
    String output = new String(process.getInputStream().readAllBytes()).trim();
    checkEquals(0, process.waitFor(), "exit code of `" + command + "`");
    return output;
  }

  /** The name of the first DataNode that holds a block, such as "dn2". */
  static String datanode(LocatedBlock block) throws Exception {
    return shell("datanode_at " + block.getLocations()[0].getXferAddr());
  }

  /** Returns the bytes that every test file contains at this offset. */
  static byte[] content(long offset, int length) {
    byte[] bytes = new byte[length];
    for (int i = 0; i < length; i++) {
      bytes[i] = (byte) ((offset + i) * 2654435761L >>> 13 ^ (offset + i) >>> 20);
    }
    return bytes;
  }

  /** Creates a file with blocks of 1 MiB. */
  static FSDataOutputStream create(FileSystem fs, Path path, int replication) throws IOException {
    return fs.create(path, true, 4096, (short) replication, MIB);
  }

  /** Writes the next bytes of {@link #content}. */
  static void extend(FSDataOutputStream out, int length) throws IOException {
    out.write(content(out.getPos(), length));
  }

  static void write(FileSystem fs, Path path, int length) throws IOException {
    try (FSDataOutputStream out = create(fs, path, 3)) {
      extend(out, length);
    }
  }

  static byte[] read(FileSystem fs, Path path) throws IOException {
    try (var in = fs.open(path)) {
      return in.readAllBytes();
    }
  }

  static void checkContent(FileSystem fs, Path path, int length) throws IOException {
    byte[] found = read(fs, path);
    checkEquals(length, found.length, "bytes read from " + path);
    check(Arrays.equals(content(0, length), found), path + " has the wrong content");
  }

  static void check(boolean condition, String failure) {
    if (!condition) {
      throw new AssertionError(failure);
    }
  }

  static void checkEquals(Object expected, Object found, String what) {
    check(Objects.equals(expected, found), what + ": expected " + expected + ", found " + found);
  }

  static IOException checkFails(String what, Action action) throws Exception {
    try {
      action.run();
    } catch (IOException e) {
      return e;
    }
    throw new AssertionError(what + " should have failed");
  }

  static void await(String what, Callable<Boolean> condition) throws Exception {
    long start = System.nanoTime();
    while (!condition.call()) {
      long seconds = TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - start);
      check(seconds < TIMEOUT_SECONDS, "timed out waiting for " + what);
      Thread.sleep(100);
    }
  }

  static <T> Future<T> inBackground(Callable<T> work) {
    FutureTask<T> task = new FutureTask<>(work);
    new Thread(task).start();
    return task;
  }
}
