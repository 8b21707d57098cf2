import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/**
 * Makes the calls that `hadal-bench interfaces` has written to calls.txt, one "NAME PATH NUMBER" per line. A workload's
 * operation is the URI of the file system, or "/" for the default one.
 */
public class CallList extends Program {
  private static final byte[] ZEROS = new byte[1 << 20];
  private static final int POSITIONED_BYTES = 4096;

  public static void main(String[] arguments) {
    serve(CallList::new);
  }

  @Override
  double run(Workload workload) throws Exception {
    FileSystem fs = FileSystem.get(URI.create(workload.operation()), new Configuration());
    List<String[]> calls = Files.readAllLines(java.nio.file.Path.of("calls.txt")).stream().map(line -> line.split(" ")).toList();
    byte[][] buffers = new byte[workload.threads()][ZEROS.length];
    FSDataInputStream[] streams = new FSDataInputStream[workload.threads()];
    double seconds = inParallel(workload, (thread, index) -> {
      String[] call = calls.get(index);
      Path path = new Path(call[1]);
      long number = Long.parseLong(call[2]);
      boolean isRight = switch (call[0]) {
        case "Stat" -> fs.getFileStatus(path).getLen() == number;
        case "List" -> fs.listStatus(path).length == number;
        case "Write" -> write(fs.create(path), number) == number;
        case "Read" -> read(fs.open(path), buffers[thread]) == number;
        case "ReadAt" -> {
          if (streams[thread] == null) {
            streams[thread] = fs.open(path);
          }
          streams[thread].readFully(number, buffers[thread], 0, POSITIONED_BYTES);
          yield true;
        }
        case "Rename" -> fs.rename(path, path.suffix("-renamed"));
        case "Delete" -> fs.delete(path, false);
        default -> throw new IllegalArgumentException(call[0]);
      };
      if (!isRight) {
        throw new IOException("wrong result: " + String.join(" ", call));
      }
    });
    for (FSDataInputStream stream : streams) {
      if (stream != null) {
        stream.close();
      }
    }
    return seconds;
  }

  private static long write(FSDataOutputStream out, long bytes) throws IOException {
    try (out) {
      while (out.getPos() < bytes) {
        out.write(ZEROS, 0, (int) Math.min(ZEROS.length, bytes - out.getPos()));
      }
      return out.getPos();
    }
  }

  private static long read(FSDataInputStream in, byte[] buffer) throws IOException {
    try (in) {
      long total = 0;
      for (int length = in.read(buffer); length >= 0; length = in.read(buffer)) {
        total += length;
      }
      return total;
    }
  }
}
