package suites;

import java.io.IOException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.Path;

/** Short-circuit reads, for the classes that classes.txt marks with {@code short-circuit}. */
public final class ShortCircuit {
  private static final boolean ENABLED = Boolean.getBoolean("suites.shortCircuit");
  /** The nodes share this JVM's working directory, whose real path is too long for a socket. */
  static final String SOCKET = ENABLED ? "/proc/self/cwd/sockets/dn._PORT" : "";

  private static volatile boolean used;

  /** Copies the short-circuit settings of {@code hadal client-config} into a test's configuration. */
  public static void configure(Configuration conf, HadalCluster cluster) throws IOException {
    if (!ENABLED) {
      return;
    }
    String output = cluster.runTool("client-config", new String[] {"--hadoop", "--dir", "client-config"}).text();
    Configuration generated = new Configuration(false);
    generated.addResource(new Path("client-config/hdfs-site.xml"));
    var settings = generated.getValByRegex("short\\.?circuit|domain\\.socket");
    if (settings.isEmpty()) {
      throw new IOException("client-config wrote no short-circuit settings: " + output);
    }
    settings.forEach(conf::set);
  }

  /** Called when the client reads from a replica's files; see {@link Instrument}. */
  public static void recordRead() {
    used = true;
  }

  /** The client falls back to TCP after any error, so the tests themselves would still pass. */
  static void checkUsed() {
    if (ENABLED && !used) {
      throw new AssertionError("the class made no short-circuit read");
    }
  }
}
