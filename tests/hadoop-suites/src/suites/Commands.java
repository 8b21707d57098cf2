package suites;

import java.io.File;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Arrays;

/** Helpers for running other programs. */
final class Commands {
  /** @param text standard output and standard error, interleaved */
  record Output(int status, String text) {}

  private Commands() {}

  static Output capture(ProcessBuilder command) throws IOException {
    Process process = command.redirectInput(new File("/dev/null")).redirectErrorStream(true).start();
    String text = new String(process.getInputStream().readAllBytes());
    return new Output(process.onExit().join().exitValue(), text);
  }

  /** Returns the output of a command that must succeed. */
  static String run(Object... words) throws IOException {
    ProcessBuilder command = new ProcessBuilder(Arrays.stream(words).map(String::valueOf).toList());
    Output output = capture(command);
    if (output.status() != 0) {
      throw new IOException(String.join(" ", command.command()) + ": " + output.text());
    }
    return output.text();
  }

  /** Deletes a tree, including the directories that tests have made unreadable. */
  static void delete(Path dir) throws IOException {
    capture(new ProcessBuilder("chmod", "-R", "u+rwX", dir.toString()));
    run("rm", "-rf", dir);
  }
}
