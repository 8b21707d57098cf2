import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.io.Writer;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.Channels;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.util.Arrays;
import java.util.Base64;
import java.util.stream.Collectors;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.DFSOutputStream;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.client.HdfsDataInputStream;
import org.apache.hadoop.hdfs.protocol.DatanodeInfo;
import org.apache.hadoop.io.IOUtils;

/**
 * Makes calls with Hadoop's client on behalf of the harness, which connects to the Unix socket given as the first argument.
 * Further arguments are properties, as KEY=VALUE.
 *
 * <p>Each connection has its own file system client and at most one open file. A request is a line of words, with data in Base64. The
 * response is a line with "ok" and the result, "absent" if the path does not exist, or "error" and the exception.
 */
public final class HadoopClient {
  private final FileSystem fs;
  private FSDataOutputStream out;
  private long shortCircuitBytes;

  private HadoopClient(FileSystem fs) {
    this.fs = fs;
  }

  public static void main(String[] arguments) throws IOException {
    Configuration conf = new HdfsConfiguration();
    Arrays.stream(arguments).skip(1).map(it -> it.split("=", 2)).forEach(it -> conf.set(it[0], it[1]));
    ServerSocketChannel listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX);
    listener.bind(UnixDomainSocketAddress.of(arguments[0]));
    System.out.println("listening");
    while (true) {
      SocketChannel connection = listener.accept();
      HadoopClient client = new HadoopClient(FileSystem.newInstance(conf));
      new Thread(() -> client.serve(connection)).start();
    }
  }

  private void serve(SocketChannel connection) {
    try (connection; fs) {
      BufferedReader requests = new BufferedReader(Channels.newReader(connection, UTF_8));
      Writer responses = Channels.newWriter(connection, UTF_8);
      for (String request; (request = requests.readLine()) != null; ) {
        responses.write(respond(request.split(" ")) + "\n");
        responses.flush();
      }
    } catch (IOException e) {
      e.printStackTrace();
    }
  }

  private String respond(String[] words) {
    try {
      return "ok " + call(words[0], new Path(words[1]), words.length > 2 ? words[2] : "");
    } catch (FileNotFoundException e) {
      return "absent";
    } catch (IOException | RuntimeException e) {
      e.printStackTrace();
      IOUtils.closeStream(out);
      out = null;
      return "error " + e.toString().lines().findFirst().orElse("");
    }
  }

  private String call(String operation, Path path, String argument) throws IOException {
    switch (operation) {
      case "create" -> out = fs.create(path, false);
      case "create-unreplicated" -> out = fs.create(path, (short) 1);
      case "append" -> out = fs.append(path);
      case "write" -> write(argument);
      case "hflush" -> write(argument).hflush();
      case "hsync" -> write(argument).hsync();
      case "close" -> write(argument).close();
      case "stat" -> fs.getFileStatus(path);
      // The harness never renames to an existing name, so false can only mean that the source is missing.
      case "rename" -> requireFound(fs.rename(path, new Path(argument)));
      case "delete" -> requireFound(fs.delete(path, argument.equals("recursive")));
      case "list" -> {
        return Arrays.stream(fs.listStatus(path)).map(entry -> entry.getPath().getName()).collect(Collectors.joining(" "));
      }
      case "read" -> {
        try (InputStream in = fs.open(path)) {
          return Base64.getEncoder().encodeToString(in.readAllBytes());
        }
      }
      case "range" -> {
        String[] range = argument.split("\\+");
        return readRange(path, Long.parseLong(range[0]), Integer.parseInt(range[1]));
      }
      case "short-circuited" -> {
        return Long.toString(shortCircuitBytes);
      }
      case "pipeline" -> {
        DatanodeInfo[] nodes = ((DFSOutputStream) out.getWrappedStream()).getPipeline();
        return nodes == null ? "" : addresses(nodes);
      }
      case "locate" -> {
        return hdfs().getClient().getLocatedBlocks(path.toString(), 0).getLocatedBlocks().stream()
            .map(block -> addresses(block.getLocations())).collect(Collectors.joining(","));
      }
      case "recover" -> {
        return Boolean.toString(hdfs().recoverLease(path));
      }
      case "closed" -> {
        return Boolean.toString(hdfs().isFileClosed(path));
      }
      default -> throw new IllegalArgumentException("unknown operation " + operation);
    }
    return "";
  }

  private String readRange(Path path, long offset, int length) throws IOException {
    try (HdfsDataInputStream in = (HdfsDataInputStream) fs.open(path)) {
      long visible = in.getVisibleLength();
      byte[] data = new byte[(int) Math.max(0, Math.min(length, visible - offset))];
      if (data.length > 0) {
        in.seek(offset);
        in.readFully(data);
      }
      shortCircuitBytes += in.getReadStatistics().getTotalShortCircuitBytesRead();
      return visible + " " + Base64.getEncoder().encodeToString(data);
    }
  }

  private DistributedFileSystem hdfs() {
    return (DistributedFileSystem) fs;
  }

  private static String addresses(DatanodeInfo[] nodes) {
    return Arrays.stream(nodes).map(DatanodeInfo::getIpAddr).collect(Collectors.joining(" "));
  }

  private FSDataOutputStream write(String base64) throws IOException {
    out.write(Base64.getDecoder().decode(base64));
    return out;
  }

  private static void requireFound(boolean found) throws FileNotFoundException {
    if (!found) {
      throw new FileNotFoundException();
    }
  }
}
