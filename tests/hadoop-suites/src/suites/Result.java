package suites;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/**
 * The outcome of one test, stored as one tab-separated line.
 *
 * @param name {@code CLASS#TEST}, or {@code CLASS} for a failure outside any test
 * @param detail what went wrong, on one line; {@link ExpectedFailures} matches against it
 */
record Result(String name, Outcome outcome, long seconds, String detail) {
  enum Outcome {
    PASSED,
    /** The test passed without exercising the servers. */
    PASSED_WITHOUT_CLUSTER,
    /** The test skipped itself. */
    ABORTED,
    FAILED,
  }

  private static final int MAX_DETAIL = 1500;

  Result {
    detail = detail.replaceAll("\\s+", " ").replaceAll("[^ -~]", "?").strip();
    detail = detail.substring(0, Math.min(detail.length(), MAX_DETAIL));
  }

  static List<Result> readAll(Path file) throws IOException {
    if (!Files.exists(file)) {
      return List.of();
    }
    return Files.readAllLines(file).stream()
        .map(line -> line.split("\t", -1))
        .map(fields -> new Result(fields[0], Outcome.valueOf(fields[1]), Long.parseLong(fields[2]), fields[3]))
        .toList();
  }

  /** The name without the {@code [N]} that numbers the invocations of a parameterized test. */
  String test() {
    return name.replaceAll("\\[\\d+]", "");
  }

  String toLine() {
    return String.join("\t", name, outcome.name(), Long.toString(seconds), detail);
  }
}
