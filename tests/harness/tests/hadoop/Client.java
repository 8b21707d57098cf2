import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.FsShell;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.util.ToolRunner;

/** An unmodified Hadoop client. */
public class Client {
  public static void main(String[] args) throws Exception {
    switch (args[0]) {
      case "shell" -> shell();
      case "write" -> write(Integer.parseInt(args[1]));
      case "lines" -> lines(Short.parseShort(args[1]));
      default -> throw new IllegalArgumentException(args[0]);
    }
  }

  /** Runs each line of standard input as an FsShell command, then prints "exit CODE". Sharing one JVM saves startup time. */
  private static void shell() throws Exception {
    BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = lines.readLine()) != null; ) {
      int code = ToolRunner.run(new Configuration(), new FsShell(), line.split(" "));
      System.out.println("exit " + code);
    }
  }

  /** Writes each line of standard input to /lines, and prints it once it is flushed. */
  private static void lines(short replication) throws Exception {
    FileSystem files = FileSystem.get(new Configuration());
    BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
    try (FSDataOutputStream out = files.create(new Path("/lines"), replication)) {
      for (String line; (line = lines.readLine()) != null; ) {
        out.writeBytes(line + "\n");
        out.hflush();
        System.out.println(line);
      }
    }
  }

  /** Writes the files /many/0, /many/1, ..., each containing its own number, and prints the number after each one. Every
      number is also written and flushed to /all, which stays open throughout. */
  private static void write(int count) throws Exception {
    FileSystem files = FileSystem.get(new Configuration());
    files.mkdirs(new Path("/many"));
    try (FSDataOutputStream all = files.create(new Path("/all"))) {
      for (int number = 0; number < count; number++) {
        try (FSDataOutputStream one = files.create(new Path("/many/" + number))) {
          one.writeBytes(number + "\n");
        }
        all.writeBytes(number + "\n");
        all.hflush();
        System.out.println(number);
      }
    }
  }
}
