package suites;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import suites.ExpectedFailures.Entry;

/** Compares results with the expected failures, and counts them by suite. */
final class Report {
  private static final String UNEXPECTED = "unexpected";
  private static final List<String> COLUMNS =
      List.of("passed", "absent", "not applicable", "deliberate", "defect", "no cluster", "aborted", UNEXPECTED);

  private final Map<String, Entry> expected;
  private final Map<String, Map<String, Integer>> counts = new TreeMap<>();
  private final List<Result> results = new ArrayList<>();
  private final List<String> unexpected = new ArrayList<>();
  private int skipped;

  Report(Map<String, Entry> expected) {
    this.expected = expected;
  }

  /** Adds one class's results, and prints the unexpected ones immediately. */
  synchronized void add(Selection selection, List<Result> ofClass, Set<String> skippedTests) {
    String suite = selection.suite();
    results.addAll(ofClass);
    System.out.printf("%s: %d tests, %d s%n", selection.className(), ofClass.size(),
        ofClass.stream().mapToLong(Result::seconds).sum());
    ofClass.forEach(result -> judge(suite, result));
    for (String name : skippedTests) {
      count(suite, expected.get(name).kind().label);
      skipped++;
    }
    List<String> wanted = selection.isWholeClass()
        ? expected.keySet().stream().filter(selection::includes).toList()
        : selection.names();
    for (String name : wanted) {
      boolean ran = ofClass.stream().anyMatch(result -> result.name().equals(name) || result.test().equals(name));
      if (!ran && !skippedTests.contains(name)) {
        reject(suite, name, "did not run");
      }
    }
    if (wanted.isEmpty() && ofClass.isEmpty()) {
      reject(suite, selection.className(), "has no tests");
    }
  }

  private void judge(String suite, Result result) {
    Entry entry = expected.getOrDefault(result.name(), expected.get(result.test()));
    boolean failed = result.outcome() == Result.Outcome.FAILED;
    if (entry == null || entry.expect() == null || (entry.mayPass() && !failed)) {
      switch (result.outcome()) {
        case PASSED -> count(suite, "passed");
        case PASSED_WITHOUT_CLUSTER -> count(suite, "no cluster");
        case ABORTED -> count(suite, "aborted");
        case FAILED -> reject(suite, result.name(), "failed: " + result.detail());
      }
    } else if (!failed) {
      reject(suite, result.name(), "no longer fails: remove it from expected-failures.txt");
    } else if (entry.expect().matcher(result.detail()).find()) {
      count(suite, entry.kind().label);
    } else {
      reject(suite, result.name(), "should fail with /" + entry.expect() + "/, but failed: " + result.detail());
    }
  }

  private void reject(String suite, String name, String problem) {
    System.out.println("  UNEXPECTED " + name + " " + problem);
    unexpected.add(name);
    count(suite, UNEXPECTED);
  }

  private void count(String suite, String column) {
    counts.computeIfAbsent(suite, unused -> new TreeMap<>()).merge(column, 1, Integer::sum);
  }

  /** Prints the totals and saves the results in {@code dir}. Returns whether all were as expected. */
  synchronized boolean finish(Path dir) throws IOException {
    Files.write(dir.resolve("results.tsv"), results.stream().map(Result::toLine).sorted().toList());
    Files.write(dir.resolve("unexpected.txt"), unexpected);
    System.out.printf("%n%-12s  %s%n", "suite", String.join("  ", COLUMNS));
    counts.forEach((suite, row) -> {
      System.out.printf("%-12s", suite);
      COLUMNS.forEach(column -> System.out.printf("  %" + column.length() + "d", row.getOrDefault(column, 0)));
      System.out.println();
    });
    System.out.printf("%n%d expected failures were skipped. Results and logs are in %s%n", skipped, dir);
    unexpected.forEach(name -> System.out.println("UNEXPECTED " + name));
    return unexpected.isEmpty();
  }
}
