package suites;

import java.io.File;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import suites.ExpectedFailures.Entry;

/** Runs each selected class in its own {@link Worker} JVM, as Hadoop's build does. */
public final class Runner {
  private static final String USAGE = """
      usage: run [OPTION...] [SUITE | CLASS | CLASS#TEST,... | @FILE]...

        SUITE            cli, hadal-shell, junit, go or methods [default: all of them]
        CLASS            a Hadoop test class without `org.apache.hadoop.`, such as hdfs.TestPread
        @FILE            a file with more selectors, one per line

        --hdfs           run against Apache HDFS, as a control; no failure is expected
        --all            also run the slow expected failures
        --fresh          never reuse a cluster for the next test
        --set KEY=VALUE  a Hadal setting in TOML, such as cluster.block_tokens=false
        --jobs N         classes to run at once [default: 4]
        --port PORT      first port; each job uses 500 [default: 23000]
        --timeout SECS   time limit for each test [default: 300]

      HADAL_BIN is the binary under test [default: the newest in target/].
      HADAL_SUITES_DIR holds downloads, logs and results [default: target/hadoop-suites].
      """;
  private static final Path SOURCE = Path.of(System.getProperty("suites.source"));
  private static final Path WORK = Path.of(System.getProperty("suites.work"));
  private static final Path HADAL = Path.of(System.getProperty("suites.hadal")).toAbsolutePath();

  /** The contents of classes.txt: each class, mapped to the Hadal settings that it needs. */
  private final Map<String, List<String>> classes = new LinkedHashMap<>();
  private final Map<String, Selection> selections = new LinkedHashMap<>();
  private final List<String> settings = new ArrayList<>();
  private Map<String, Entry> expected;
  private Path output;
  /** The JVM's class data archive. One worker writes it, and it cuts worker startup time by a third. */
  private Path archive;
  private volatile boolean archiveReady;
  private final AtomicReference<Selection> archiveWriter = new AtomicReference<>();
  private boolean hdfs;
  private boolean all;
  private boolean fresh;
  private int jobs = 4;
  private int firstPort = 23000;
  private int timeoutSeconds = 300;

  public static void main(String[] args) throws Exception {
    Runtime.getRuntime().addShutdownHook(
        new Thread(() -> ProcessHandle.current().descendants().forEach(ProcessHandle::destroyForcibly)));
    Runner runner = new Runner();
    try {
      runner.parse(new ArrayDeque<>(List.of(args)));
    } catch (IllegalArgumentException e) {
      System.err.println(e.getMessage());
      System.exit(2);
    }
    int status = 2;
    try {
      status = runner.run() ? 0 : 1;
    } catch (Exception e) {
      e.printStackTrace();
    }
    System.exit(status);
  }

  private void parse(Deque<String> args) throws IOException {
    for (String line : readLines(SOURCE.resolve("classes.txt"))) {
      List<String> words = List.of(line.split(" +"));
      classes.put(words.get(0), words.subList(1, words.size()));
    }
    DroppedClasses.check(SOURCE, classes.keySet());
    List<String> selectors = new ArrayList<>();
    while (!args.isEmpty()) {
      String arg = args.pop();
      switch (arg) {
        case "--help" -> {
          System.out.print(USAGE);
          System.exit(0);
        }
        case "--hdfs" -> hdfs = true;
        case "--all" -> all = true;
        case "--fresh" -> fresh = true;
        case "--set" -> settings.add(value(args));
        case "--jobs" -> jobs = Integer.parseInt(value(args));
        case "--port" -> firstPort = Integer.parseInt(value(args));
        case "--timeout" -> timeoutSeconds = Integer.parseInt(value(args));
        default -> selectors.add(arg);
      }
    }
    for (String selector : selectors.isEmpty() ? classes.keySet() : selectors) {
      select(selector);
    }
    if (hdfs) {
      selections.values().removeIf(selection -> selection.suite().equals("hadal-shell"));
    } else if (!Files.isRegularFile(HADAL)) {
      throw new IllegalArgumentException("no hadal binary: run `cargo build --release`, or set HADAL_BIN");
    }
    expected = hdfs ? Map.of() : ExpectedFailures.read(SOURCE.resolve("expected-failures.txt"));
    output = WORK.resolve(hdfs ? "hdfs" : "hadal");
    archive = WORK.resolve(output.getFileName() + ".jsa");
    archiveReady = Files.exists(archive);
  }

  private static String value(Deque<String> args) {
    if (args.isEmpty()) {
      throw new IllegalArgumentException(USAGE);
    }
    return args.pop();
  }

  private static List<String> readLines(Path file) throws IOException {
    return Files.readAllLines(file).stream().filter(line -> !line.isBlank() && !line.startsWith("#")).toList();
  }

  private void select(String selector) throws IOException {
    String[] parts = selector.replaceAll("\\[\\d+]", "").split("#", 2);
    String className = parts[0];
    if (selector.startsWith("@")) {
      for (String line : readLines(Path.of(selector.substring(1)))) {
        select(line.strip());
      }
    } else if (Set.of("cli", "hadal-shell", "junit").contains(selector)) {
      classes.keySet().stream()
          .map(name -> new Selection(name, Set.of()))
          .filter(selection -> selection.suite().equals(selector))
          .forEach(selection -> selections.put(selection.className(), selection));
    } else if (!classes.containsKey(className) && !className.matches("\\w+(\\.\\w+)+")) {
      throw new IllegalArgumentException("unknown argument: " + selector + "\n\n" + USAGE);
    } else if (parts.length == 1) {
      selections.put(className, new Selection(className, Set.of()));
    } else if (!selections.containsKey(className) || !selections.get(className).isWholeClass()) {
      selections.computeIfAbsent(className, name -> new Selection(name, new TreeSet<>()))
          .tests().addAll(List.of(parts[1].split(",")));
    }
  }

  private boolean run() throws Exception {
    long start = System.nanoTime();
    Commands.delete(output);
    Files.createDirectories(output);
    if (!hdfs) {
      HadalCluster.issueCertificates(HADAL, output.resolve("tls"));
    }
    Report report = new Report(expected);
    Queue<Selection> queue = new ConcurrentLinkedQueue<>(selections.values());
    List<Callable<Void>> tasks = new ArrayList<>();
    for (int job = 0; job < jobs; job++) {
      int port = firstPort + job * Ports.COUNT;
      tasks.add(() -> {
        for (Selection selection = queue.poll(); selection != null; selection = queue.poll()) {
          Set<String> skipped = skipped(selection);
          report.add(selection, runClass(selection, skipped, port), skipped);
        }
        return null;
      });
    }
    for (Future<Void> task : Executors.newFixedThreadPool(jobs).invokeAll(tasks)) {
      task.get();
    }
    System.out.printf("%nFinished in %d s%n", (System.nanoTime() - start) / 1_000_000_000);
    return report.finish(output);
  }

  /** Returns the tests to skip. A test that is named on the command line is never skipped. */
  private Set<String> skipped(Selection selection) {
    Set<String> skipped = new HashSet<>();
    expected.forEach((name, entry) -> {
      boolean skip = entry.skip() && (!all || entry.expect() == null);
      if (skip && selection.isWholeClass() && selection.includes(name)) {
        skipped.add(name);
      }
    });
    return skipped;
  }

  private List<Result> runClass(Selection selection, Set<String> skipped, int port) throws Exception {
    String className = selection.className();
    Path dir = Files.createDirectories(output.resolve(className));
    Path scratch = dir.resolve("tmp");
    Set<String> excluded = new HashSet<>(skipped);
    while (true) {
      prepareScratch(scratch);
      int status = new ProcessBuilder(workerCommand(selection, excluded, dir, port))
          .directory(scratch.toFile())
          .redirectInput(new File("/dev/null"))
          .redirectErrorStream(true)
          .redirectOutput(Redirect.appendTo(dir.resolve("test.log").toFile()))
          .start()
          .waitFor();
      Commands.delete(scratch);
      if (archiveWriter.get() == selection) {
        archiveReady = Files.exists(archive);
      }
      List<Result> results = new ArrayList<>(Result.readAll(dir.resolve(Worker.RESULTS)));
      // A test that hangs causes its JVM to exit. A new JVM runs the remaining tests.
      List<String> finished = results.stream().map(Result::test).toList();
      if (status == Worker.TIMED_OUT && !finished.contains(className) && excluded.addAll(finished)) {
        continue;
      }
      if (status != 0) {
        results.add(new Result(className, Result.Outcome.FAILED, 0, "the JVM exited with status " + status));
      }
      return results;
    }
  }

  /** Tests write next to their data files, so each class gets its own data directory. */
  private static void prepareScratch(Path scratch) throws IOException {
    Path data = Files.createDirectories(scratch.resolve("resources"));
    try (Stream<Path> files = Files.list(WORK.resolve("resources"))) {
      for (Path file : files.filter(Files::isRegularFile).toList()) {
        Files.createLink(data.resolve(file.getFileName()), file);
      }
    }
  }

  private List<String> workerCommand(Selection selection, Set<String> excluded, Path dir, int port) {
    Path scratch = dir.resolve("tmp");
    List<String> hadalSettings = new ArrayList<>(classes.getOrDefault(selection.className(), List.of()));
    boolean shortCircuit = hadalSettings.remove("short-circuit") && !hdfs;
    if (shortCircuit) {
      // The tests' files are tiny, and replicas that share a file are read over TCP.
      hadalSettings.add("datanode.small_replica='0'");
    }
    hadalSettings.addAll(settings);
    List<String> command = new ArrayList<>(List.of(
        "java", "-ea", "-Xmx3g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
        "-Djava.net.preferIPv4Stack=true",
        // Some tests need a default realm, which must not depend on the host's krb5.conf.
        "-Djava.security.krb5.conf=" + WORK.resolve("resources/krb5.conf"),
        "-Djava.io.tmpdir=" + scratch,
        "-Dlog4j.configuration=" + SOURCE.resolve("log4j.properties").toUri(),
        "-Dtest.build.dir=" + scratch,
        "-Dtest.build.data=" + scratch.resolve("data"),
        "-Dtest.cache.data=" + scratch.resolve("resources"),
        "-Dsuites.dir=" + dir,
        "-Dsuites.hdfs=" + hdfs,
        "-Dsuites.hadal=" + HADAL,
        "-Dsuites.tls=" + output.resolve("tls"),
        "-Dsuites.kms=" + WORK.resolve("kms"),
        "-Dsuites.port=" + port,
        "-Dsuites.fresh=" + fresh,
        "-Dsuites.timeout=" + timeoutSeconds,
        "-Dsuites.settings=" + String.join("\n", hadalSettings)));
    for (String name : List.of("java.lang", "java.lang.reflect", "java.io", "java.net", "java.nio", "java.util",
        "java.util.concurrent", "sun.nio.ch")) {
      command.add("--add-opens=java.base/" + name + "=ALL-UNNAMED");
    }
    if (shortCircuit) {
      command.addAll(List.of("-Dsuites.shortCircuit=true", "-Djava.library.path=" + WORK.resolve("native"),
          "-javaagent:" + WORK.resolve("native/agent.jar")));
    }
    if (archiveReady) {
      command.add("-XX:SharedArchiveFile=" + archive);
    } else if (!shortCircuit && selection.className().startsWith("fs.") && archiveWriter.compareAndSet(null, selection)) {
      // After some of the other classes, such as TestEncryptionZonesWithKMS, this crashes JDK 17.
      // A JVM with an agent refuses to write an archive.
      command.add("-XX:ArchiveClassesAtExit=" + archive);
    }
    // Classes that come first in the class path shadow Hadoop's. See Instrument for the last entry.
    Stream<String> classPath = Stream.of("stand-in.jar", "classes.jar", "jars/*", "resources").skip(hdfs ? 1 : 0);
    command.addAll(List.of(
        "-cp", String.join(":", classPath.map(name -> WORK.resolve(name).toString()).toList()) + ":.",
        Worker.class.getName(), selection.className(), String.join(",", selection.tests()),
        String.join(",", excluded)));
    return command;
  }
}
