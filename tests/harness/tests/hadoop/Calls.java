import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.io.IOUtils;

/** Runs each line of standard input, "USER PATH CALL ARGUMENT...", and prints "ok RESULT" or "error EXCEPTION". */
public class Calls {
  private static final Map<String, FSDataOutputStream> streams = new HashMap<>();

  public static void main(String[] args) throws Exception {
    Configuration conf = new Configuration();
    var defaults = FileSystem.get(conf).getServerDefaults(new Path("/"));
    conf.setLong("dfs.blocksize", defaults.getBlockSize());
    conf.setInt("dfs.replication", defaults.getReplication());
    Map<String, FileSystem> users = new HashMap<>();
    BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = lines.readLine()) != null; ) {
      String[] words = line.split(" ", -1);
      if (!users.containsKey(words[0])) {
        users.put(words[0], FileSystem.newInstance(FileSystem.getDefaultUri(conf), conf, words[0]));
      }
      var files = (DistributedFileSystem) users.get(words[0]);
      try {
        System.out.println("ok " + call(files, new Path(words[1]), words[2], Arrays.copyOfRange(words, 3, words.length)));
      } catch (IOException e) {
        System.out.println("error " + e.toString().lines().findFirst().get());
      }
    }
  }

  private static String call(DistributedFileSystem files, Path path, String call, String[] args) throws IOException {
    switch (call) {
      case "read" -> {
        try (var in = files.open(path)) {
          return new String(in.readAllBytes(), UTF_8);
        }
      }
      case "list" -> {
        return Arrays.stream(files.listStatus(path))
            .map(it -> it.getPath().getName() + (it.isDirectory() ? "/" : ""))
            .collect(Collectors.joining(" "));
      }
      case "write" -> {
        try (var out = open(files, path, args[0])) {
          out.writeBytes(args[1]);
        }
      }
      case "open" -> streams.put(args[0], flush(open(files, path, args[1]), args[2]));
      case "flush" -> flush(streams.get(args[0]), args[1]);
      case "close" -> streams.remove(args[0]).close();
      case "access" -> files.access(path, FsAction.getFsAction(args[0]));
      case "mkdirs" -> require(files.mkdirs(path));
      case "delete" -> require(files.delete(path, Boolean.parseBoolean(args[0])));
      case "rename" -> files.rename(path, new Path(args[0]), Options.Rename.OVERWRITE);
      case "chmod" -> files.setPermission(path, new FsPermission(Short.parseShort(args[0], 8)));
      case "chown" -> files.setOwner(path, args[0], args[1]);
      case "modifyAcl" -> files.modifyAclEntries(path, AclEntry.parseAclSpec(args[0], true));
      case "removeAcl" -> files.removeAcl(path);
      case "setQuota" -> files.setQuota(path, Long.parseLong(args[0]), Long.parseLong(args[1]));
      default -> throw new IllegalArgumentException(call);
    }
    return "";
  }

  private static FSDataOutputStream open(FileSystem files, Path path, String mode) throws IOException {
    return mode.equals("Append") ? files.append(path) : files.create(path, mode.equals("Overwrite"));
  }

  private static FSDataOutputStream flush(FSDataOutputStream out, String data) throws IOException {
    try {
      out.writeBytes(data);
      out.hflush();
      return out;
    } catch (IOException e) {
      IOUtils.closeStream(out);
      throw e;
    }
  }

  private static void require(boolean succeeded) throws IOException {
    if (!succeeded) {
      throw new IOException("the call returned false");
    }
  }
}
