package suites;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import suites.Result.Outcome;

/** The JVM that runs one class. It records each test's result, and exits if a test hangs. */
public final class Worker {
  static final String RESULTS = "results.tsv";
  /** The exit status after a test has exceeded its time limit. */
  static final int TIMED_OUT = 3;

  private final Path results = Path.of(System.getProperty("suites.dir"), RESULTS);
  private final Selection selection;
  private final Set<String> excluded;
  private volatile String current;
  private volatile long started;

  private Worker(Selection selection, Set<String> excluded) {
    this.selection = selection;
    this.excluded = excluded;
    begin(selection.className());
  }

  /** Arguments: the class, the tests to run (empty for all), and the full names of tests to skip. */
  public static void main(String[] args) {
    Worker worker = new Worker(new Selection(args[0], split(args[1])), split(args[2]));
    worker.startWatchdog();
    try {
      switch (worker.selection.suite()) {
        case "cli", "hadal-shell" -> CliSuite.run(worker);
        case "go" -> GoSuite.run(worker);
        case "methods" -> MethodsSuite.run(worker);
        default -> JUnitSuite.run(worker);
      }
      if (worker.selection.isWholeClass()) {
        ShortCircuit.checkUsed();
      }
    } catch (Throwable e) {
      worker.fail(worker.current, e);
    }
    // Shutdown hooks would try to close files on clusters that have already stopped.
    Runtime.getRuntime().halt(0);
  }

  private static Set<String> split(String list) {
    return list.isEmpty() ? Set.of() : Set.of(list.split(","));
  }

  private void startWatchdog() {
    Thread main = Thread.currentThread();
    long limit = Long.getLong("suites.timeout");
    Thread watchdog = new Thread(() -> {
      while (elapsedSeconds() < limit) {
        try {
          Thread.sleep(1000);
        } catch (InterruptedException e) {
          // Some tests interrupt every thread.
        }
      }
      Throwable timeout = new Throwable("still running after " + limit + " s");
      timeout.setStackTrace(main.getStackTrace());
      fail(current, timeout);
      Runtime.getRuntime().halt(TIMED_OUT);
    });
    watchdog.setDaemon(true);
    watchdog.start();
  }

  private long elapsedSeconds() {
    return TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - started);
  }

  String className() {
    return selection.className();
  }

  boolean shouldRun(String name) {
    return selection.includes(name) && !excluded.contains(name);
  }

  void begin(String name) {
    started = System.nanoTime();
    current = name;
    Hints.reset();
    System.err.println("=== " + name);
  }

  void fail(String name, Throwable error) {
    error.printStackTrace();
    record(name, Outcome.FAILED, describe(error));
  }

  synchronized void record(String name, Outcome outcome, String detail) {
    List<String> crashed = HadalCluster.takeCrashedNodes();
    if (!crashed.isEmpty()) {
      // Replace the detail, so that a crash can never match an expected failure.
      outcome = Outcome.FAILED;
      detail = "nodes exited unexpectedly: " + crashed;
    } else if (outcome == Outcome.FAILED) {
      detail = Hints.summary() + detail;
    }
    System.err.println("--- " + name + " " + outcome);
    Result result = new Result(name, outcome, elapsedSeconds(), detail);
    started = System.nanoTime();
    try {
      Files.writeString(results, result.toLine() + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  /**
   * Describes a failure: the source line at which the test failed, then the first lines of the error and
   * its causes.
   */
  static String describe(Throwable error) {
    List<Throwable> chain = new ArrayList<>();
    for (Throwable cause = error; cause != null && !chain.contains(cause); cause = cause.getCause()) {
      chain.add(cause);
    }
    List<StackTraceElement> frames = new ArrayList<>();
    StringBuilder text = new StringBuilder();
    for (Throwable cause : chain) {
      Collections.addAll(frames, cause.getStackTrace());
      String message = String.valueOf(cause.getMessage()).replaceAll("\n\\s*at .*", "");
      if (text.indexOf(message) < 0) {
        text.append(cause.getClass().getSimpleName()).append(": ").append(message).append(' ');
      }
    }
    return frames.stream()
        .filter(frame -> frame.getClassName().startsWith(Selection.PACKAGE))
        .filter(frame -> String.valueOf(frame.getFileName()).matches("Test.*|.*Tests?\\.java"))
        .map(frame -> frame.getFileName() + ":" + frame.getLineNumber() + " ")
        .findFirst()
        .orElse("") + text;
  }
}
