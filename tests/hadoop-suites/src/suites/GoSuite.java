package suites;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.MiniDFSCluster;
import suites.Result.Outcome;

/** Runs the Go client's tests, each in its own process so that a panic fails only one test. */
final class GoSuite {
  private static final String MODULE = "github.com/colinmarc/hdfs/v2@v2.4.0";

  private GoSuite() {}

  static void run(Worker worker) throws IOException {
    Path scratch = Path.of("").toAbsolutePath();
    Path module = download();
    String binary = scratch.resolve("go.test").toString();
    Commands.run("go", "test", "-C", module, "-vet=off", "-c", "-o", binary, ".");

    FileSystem fs = new MiniDFSCluster.Builder(new HdfsConfiguration()).numDataNodes(3).build().getFileSystem();
    // The fixtures that the module's own CI script uploads.
    org.apache.hadoop.fs.Path fixtures = new org.apache.hadoop.fs.Path("/_test");
    fs.mkdirs(fixtures);
    fs.setPermission(fixtures, new FsPermission((short) 0777));
    upload(module.resolve("testdata/foo.txt"), fs, 128 << 20);
    upload(module.resolve("testdata/mobydick.txt"), fs, 1 << 20);
    Files.writeString(scratch.resolve("core-site.xml"), """
        <configuration><property><name>fs.defaultFS</name><value>%s</value></property></configuration>
        """.formatted(fs.getUri()));

    // This timeout is shorter than the worker's, so that Go can print its stack traces before the worker
    // gives up.
    String timeout = "-test.timeout=" + Long.getLong("suites.timeout") * 9 / 10 + "s";
    for (String test : Commands.run(binary, "-test.list", "^Test").lines().toList()) {
      String name = "go#" + test;
      if (!worker.shouldRun(name)) {
        continue;
      }
      worker.begin(name);
      ProcessBuilder command = new ProcessBuilder(binary, "-test.v", timeout, "-test.run=^" + test + "$");
      command.directory(module.toFile()).environment().put("HADOOP_CONF_DIR", scratch.toString());
      Commands.Output output = Commands.capture(command);
      System.err.print(output.text());
      if (output.status() != 0) {
        worker.record(name, Outcome.FAILED, output.text().replace(module + "/", ""));
      } else {
        worker.record(name, output.text().contains("--- SKIP: " + test + " ") ? Outcome.ABORTED : Outcome.PASSED, "");
      }
    }
  }

  private static Path download() throws IOException {
    String json = Commands.run("go", "mod", "download", "-json", MODULE);
    Matcher dir = Pattern.compile("\"Dir\": \"(.*)\"").matcher(json);
    if (!dir.find()) {
      throw new IOException("cannot download " + MODULE + ": " + json);
    }
    return Path.of(dir.group(1));
  }

  private static void upload(Path file, FileSystem fs, long blockSize) throws IOException {
    var target = new org.apache.hadoop.fs.Path("/_test/" + file.getFileName());
    try (OutputStream out = fs.create(target, true, 4096, (short) 3, blockSize)) {
      Files.copy(file, out);
    }
  }
}
