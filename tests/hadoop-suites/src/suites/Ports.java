package suites;

import java.io.IOException;
import java.net.ServerSocket;
import java.util.HashSet;
import java.util.Set;

/**
 * Hands out this worker's ports in rotation. Hadoop's clients cache connections by address, so a
 * port should stay unused for as long as possible after its node has stopped.
 */
final class Ports {
  static final int COUNT = 500;

  private static final Set<Integer> IN_USE = new HashSet<>();
  private static int next;

  private Ports() {}

  static synchronized int acquire() {
    for (int attempt = 0; attempt < COUNT; attempt++) {
      int port = Integer.getInteger("suites.port") + next++ % COUNT;
      if (isFree(port) && IN_USE.add(port)) {
        return port;
      }
    }
    throw new IllegalStateException("all " + COUNT + " ports are in use");
  }

  private static boolean isFree(int port) {
    try {
      new ServerSocket(port).close();
      return true;
    } catch (IOException e) {
      return false;
    }
  }

  static synchronized void release(int port) {
    IN_USE.remove(port);
  }
}
