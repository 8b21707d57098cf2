package suites;

import java.util.Set;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.stream.Collectors;

/**
 * Events during the current test that may explain its failure. Tests often swallow the exception
 * that names the cause. Hints are added to the failure text, but never decide whether a test passes.
 */
public final class Hints {
  /** Thrown when a test accesses something that exists only inside Hadoop's servers. */
  public static final class ServerInternals extends Error {
    public ServerInternals(String what) {
      super(what);
      HINTS.add("internals: " + what);
    }
  }

  private static final int MAX_SHOWN = 4;
  private static final Set<String> HINTS = new CopyOnWriteArraySet<>();
  private static volatile int openClusters;
  private static volatile boolean usedCluster;

  private Hints() {}

  /** Called for every error that a server sends; see {@link Instrument}. */
  public static void remoteError(String className, String message) {
    if (className != null && (className.contains("UnsupportedOperation") || className.contains("RpcNoSuch"))) {
      unsupported(String.valueOf(message).lines().findFirst().orElse(""));
    }
  }

  public static void unsupported(String what) {
    HINTS.add("unsupported: " + what);
  }

  public static void setOpenClusters(int count) {
    openClusters = count;
    usedCluster |= count > 0;
  }

  static boolean usedCluster() {
    // Hadoop's own MiniDFSCluster never calls setOpenClusters, so assume that a cluster was used.
    return usedCluster || Boolean.getBoolean("suites.hdfs");
  }

  static void reset() {
    HINTS.clear();
    usedCluster = openClusters > 0;
  }

  static String summary() {
    return HINTS.stream().limit(MAX_SHOWN).map(hint -> "[" + hint + "] ").collect(Collectors.joining());
  }
}
