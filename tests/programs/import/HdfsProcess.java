import com.google.gson.JsonParser;
import java.io.File;
import java.io.IOException;
import java.net.URL;
import org.apache.hadoop.fs.SafeModeAction;
import org.apache.hadoop.hdfs.DistributedFileSystem;

/** Runs {@link LocalHdfs} in another JVM, with the release of Hadoop in {@code -Dserver.classpath}. */
final class HdfsProcess extends Case implements AutoCloseable {
  private final Process process;
  private String web;
  DistributedFileSystem fs;

  HdfsProcess(String directory) throws Exception {
    process = new ProcessBuilder("java", "--add-opens=java.base/java.lang=ALL-UNNAMED", "-Dfile.encoding=UTF-8",
        "-cp", System.getProperty("server.classpath"), "LocalHdfs", new File(directory).getAbsolutePath(), "" + History.DATANODES)
        .redirectError(ProcessBuilder.Redirect.INHERIT).start();
    awaitReady();
  }

  private void awaitReady() throws Exception {
    String[] words = process.inputReader().lines().filter(it -> it.startsWith("ready ")).findFirst()
        .orElseThrow(() -> new AssertionError("HDFS did not start")).split(" ");
    fs = RoundTrip.client("fs.defaultFS", words[1]);
    web = words[2];
  }

  /** Fails if HDFS finds a dangling reference while saving. */
  void save() throws IOException {
    fs.setSafeMode(SafeModeAction.ENTER);
    fs.saveNamespace();
  }

  void saveAndRestart() throws Exception {
    save();
    process.getOutputStream().write('\n');
    process.getOutputStream().flush();
    awaitReady();
    try {
      fs.getStatus();
    } catch (IOException e) {
      // Clients share their connections, and only a call notices that the old one is closed.
      fs.getStatus();
    }
  }

  void checkHealthy() throws IOException {
    String report = get("/fsck?path=/&includeSnapshots=1&ugi=" + System.getenv("HADOOP_USER_NAME"));
    check(report.contains("'/' is HEALTHY"), report);
  }

  long metric(String name) throws IOException {
    var beans = JsonParser.parseString(get("/jmx?get=Hadoop:service=NameNode,name=FSNamesystemState::" + name));
    return beans.getAsJsonObject().getAsJsonArray("beans").get(0).getAsJsonObject().get(name).getAsLong();
  }

  private String get(String query) throws IOException {
    try (var in = new URL(web + query).openStream()) {
      return new String(in.readAllBytes());
    }
  }

  @Override
  public void close() {
    process.destroyForcibly().onExit().join();
  }
}
