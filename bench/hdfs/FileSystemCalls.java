import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.io.nativeio.NativeIO;

/** Benchmarks individual Hadoop FileSystem calls. Read workloads use the files that earlier write workloads created. */
public class FileSystemCalls extends Program {
  /** The number of clients that the threads share. Each client has its own connection. */
  private static final int CLIENTS = 8;
  private static final int ENTRIES_PER_DIRECTORY = 1000;
  private static final Path ROOT = new Path("/calls");

  /** Every file consists of this pattern, repeated. */
  static final byte[] PATTERN = new byte[1 << 20];

  static {
    new Random(1).nextBytes(PATTERN);
  }

  private final List<FileSystem> clients = new ArrayList<>();
  /** The size of the largest file written in this round. The "pread" workload reads from that file. */
  private long largest;

  FileSystemCalls() throws IOException {
    check(NativeIO.isAvailable(), "NativeIO is unavailable");
    while (clients.size() < CLIENTS) {
      clients.add(FileSystem.newInstance(new Configuration()));
    }
  }

  public static void main(String[] arguments) {
    serve(FileSystemCalls::new);
  }

  @Override
  double run(Workload workload) throws Exception {
    long bytes = workload.bytes();
    byte[][] buffers = new byte[workload.threads()][(int) Math.min(bytes, PATTERN.length)];
    return switch (workload.operation()) {
      case "write" -> {
        largest = Math.max(largest, bytes);
        yield inParallel(workload, (thread, index) -> fill(fs(thread).create(file(bytes, index)), bytes));
      }
      case "read" -> inParallel(workload, (thread, index) -> read(fs(thread), file(bytes, index), bytes, buffers[thread]));
      case "pread" -> readAtRandom(workload, buffers);
      case "hflush", "hsync" -> appendToLogs(workload);
      case "mkdirs" -> inParallel(workload, (thread, index) -> fs(thread).mkdirs(entry("dirs", index)));
      case "create" -> inParallel(workload, (thread, index) -> fs(thread).create(entry("empty", index)).close());
      case "stat" ->
          inParallel(workload, (thread, index) -> fs(thread).getFileStatus(entry("dirs", index % ENTRIES_PER_DIRECTORY)));
      case "list" -> inParallel(workload, (thread, index) ->
          check(fs(thread).listStatus(entry("dirs", 0).getParent()).length == ENTRIES_PER_DIRECTORY, "incomplete listing"));
      case "use-archive" -> seconds(() -> {
        fs(0).mkdirs(ROOT);
        fs(0).setStoragePolicy(ROOT, "COLD");
        return null;
      });
      case "clean" -> {
        largest = 0;
        yield seconds(() -> fs(0).delete(ROOT, true));
      }
      default -> throw new IllegalArgumentException(workload.operation());
    };
  }

  private FileSystem fs(int thread) {
    return clients.get(thread % CLIENTS);
  }

  private static Path file(long bytes, int index) {
    return new Path(ROOT, bytes + "/" + index);
  }

  private static Path entry(String kind, int index) {
    return new Path(ROOT, kind + "/" + index / ENTRIES_PER_DIRECTORY + "/" + index);
  }

  static void check(boolean condition, String message) throws IOException {
    if (!condition) {
      throw new IOException(message);
    }
  }

  /** Writes a new file's content and closes it. */
  static void fill(FSDataOutputStream out, long bytes) throws IOException {
    try (out) {
      while (out.getPos() < bytes) {
        out.write(PATTERN, 0, (int) Math.min(PATTERN.length, bytes - out.getPos()));
      }
    }
  }

  /** Checks only the first byte of each read, because the client is CPU-bound and already verifies checksums. */
  static void read(FileSystem fs, Path path, long bytes, byte[] buffer) throws IOException {
    try (FSDataInputStream in = fs.open(path)) {
      for (long at = 0; at < bytes; at = in.getPos()) {
        check(in.read(buffer) > 0 && buffer[0] == expected(at), "wrong data");
      }
    }
  }

  private static byte expected(long position) {
    return PATTERN[(int) (position % PATTERN.length)];
  }

  private double readAtRandom(Workload workload, byte[][] buffers) throws Exception {
    List<FSDataInputStream> streams = new ArrayList<>();
    while (streams.size() < workload.threads()) {
      streams.add(fs(streams.size()).open(file(largest, 0)));
    }
    double seconds = inParallel(workload, (thread, index) -> {
      long at = ThreadLocalRandom.current().nextLong(largest - workload.bytes());
      streams.get(thread).readFully(at, buffers[thread]);
      check(buffers[thread][0] == expected(at), "wrong data");
    });
    for (FSDataInputStream stream : streams) {
      stream.close();
    }
    return seconds;
  }

  private double appendToLogs(Workload workload) throws Exception {
    List<FSDataOutputStream> logs = new ArrayList<>();
    while (logs.size() < workload.threads()) {
      logs.add(fs(logs.size()).create(entry("logs", logs.size())));
    }
    boolean sync = workload.operation().equals("hsync");
    double seconds = inParallel(workload, (thread, index) -> {
      FSDataOutputStream log = logs.get(thread);
      log.write(PATTERN, 0, (int) workload.bytes());
      if (sync) {
        log.hsync();
      } else {
        log.hflush();
      }
    });
    for (FSDataOutputStream log : logs) {
      log.close();
    }
    return seconds;
  }
}
