package suites;

import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.lang.ProcessBuilder.Redirect;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/** Hadal processes on this host: one JournalNode, NameNodes nn1, nn2 and so on, and DataNodes dn1, dn2 and so on. */
public final class HadalCluster {
  /** Bypasses {@code System.err}, which some tests capture and expect to stay empty. */
  private static final PrintStream LOG = new PrintStream(new FileOutputStream(FileDescriptor.err), true);
  public static final int MAX_NAMENODES = 4;
  public static final int MAX_DATANODES = 16;
  private static final String JOURNALNODE = "jn1";
  private static final long LEASE_TTL_MILLIS = 2000;
  /** Separates a node's processes in its log. */
  private static final String STARTED = "--- started\n";
  private static final String BINARY = System.getProperty("suites.hadal");
  private static final Path SCRATCH = Path.of("").toAbsolutePath();
  private static final List<HadalCluster> ALL = new CopyOnWriteArrayList<>();

  /**
   * A node is killed when the thread that started it exits, so that no node outlives this JVM. Tests
   * also start nodes from short-lived threads, so every node is launched from this thread instead.
   */
  private static final Executor SPAWNER = Executors.newSingleThreadExecutor();

  private record Addresses(int rpc, int http) {}

  private final String name = "cluster-" + ProcessHandle.current().pid() + "-" + (ALL.size() + 1);
  private final Path dir = SCRATCH.resolve(name);
  private final Map<String, Addresses> addresses = new ConcurrentHashMap<>();
  private final Map<String, String> racks = new ConcurrentHashMap<>();
  private final Map<String, List<String>> storageTypes = new ConcurrentHashMap<>();
  private final Map<String, Process> processes = new ConcurrentHashMap<>();
  private final List<String> nameNodes;
  private Map<String, String> settings;
  private volatile long journalStartNanos;

  /** Formats a cluster and starts its JournalNode and NameNodes. See {@link #configure}. */
  public HadalCluster(int nameNodeCount, Map<String, String> settings) throws IOException {
    nameNodes = ids("nn", nameNodeCount);
    this.settings = settings;
    ALL.add(this);
    Files.createDirectories(dir);
    writeGroupFile();
    admitOnly(List.of());
    start(JOURNALNODE);
    for (String node : nameNodes) {
      String option = node.equals(nameNodes.get(0)) ? "-format" : "-bootstrapStandby";
      Commands.run(BINARY, "namenode", option, "-nonInteractive", "--id", node, "--config", writeConfig(node));
      start(node);
    }
  }

  private static List<String> ids(String prefix, int count) {
    return IntStream.rangeClosed(1, count).mapToObj(number -> prefix + number).toList();
  }

  static void issueCertificates(Path binary, Path dir) throws IOException {
    Commands.run(binary, "tls", "init-ca", dir, "--cluster", "suites");
    List<String> nodes = new ArrayList<>(List.of(JOURNALNODE));
    nodes.addAll(ids("nn", MAX_NAMENODES));
    nodes.addAll(ids("dn", MAX_DATANODES));
    for (String node : nodes) {
      Commands.run(binary, "tls", "issue", dir, "--role", role(node), "--name", node, "--san", "127.0.0.1");
    }
    Commands.run(binary, "tls", "issue", dir, "--role", "admin", "--name", System.getProperty("user.name"));
  }

  static HadalCluster latest() {
    return ALL.get(ALL.size() - 1);
  }

  /** Returns the nodes from all clusters that have exited with an error since the last call. */
  static List<String> takeCrashedNodes() {
    List<String> crashed = new ArrayList<>();
    for (HadalCluster cluster : ALL) {
      cluster.processes.forEach((node, process) -> {
        if (!process.isAlive() && process.exitValue() != 0 && cluster.processes.remove(node, process)) {
          crashed.add(cluster.log(node).getFileName().toString());
        }
      });
    }
    return crashed;
  }

  /**
   * Called when a test tells a DataNode to shut down; see {@link Instrument}. In Hadoop, a named thread
   * performs the shutdown, and tests wait for it. This method starts a thread with the same name, which
   * runs until a node exits.
   */
  public static void shutdownRequested() {
    if (!ALL.isEmpty()) {
      CompletableFuture<?>[] exits = latest().processes.values().stream()
          .filter(Process::isAlive)
          .map(Process::onExit)
          .toArray(CompletableFuture[]::new);
      new Thread(CompletableFuture.anyOf(exits)::join, "Async datanode shutdown thread").start();
    }
  }

  public static synchronized void writeGroupFile() throws IOException {
    replace(SCRATCH.resolve("groups"), TestUsers.groupFile().lines().toList());
  }

  /** Writes a file atomically, because a node may be reading it. */
  private static Path replace(Path file, List<String> lines) throws IOException {
    Path temporary = Files.createTempFile(file.getParent(), null, null);
    return Files.move(Files.write(temporary, lines), file, StandardCopyOption.ATOMIC_MOVE);
  }

  private static String role(String node) {
    return node.equals(JOURNALNODE) ? "journalnode" : node.startsWith("nn") ? "namenode" : "datanode";
  }

  /** Sets the configuration for nodes started after this call, as TOML values keyed by {@code section.key}. */
  public void configure(Map<String, String> settings) {
    this.settings = settings;
  }

  /** Rewrites the list of DataNodes that the NameNode accepts. An empty list admits all of them. */
  public void admitOnly(List<String> nodes) throws IOException {
    replace(dir.resolve("hosts"), nodes);
  }

  public void setRack(String node, String rack) {
    racks.put(node, rack);
  }

  /** Gives a DataNode one volume for each of {@code types}. */
  public void setStorageTypes(String node, List<String> types) {
    storageTypes.put(node, types);
  }

  public List<String> nameNodes() {
    return nameNodes;
  }

  public int port(String node) {
    return addresses(node).rpc();
  }

  public int httpPort(String node) {
    return addresses(node).http();
  }

  private Addresses addresses(String node) {
    return addresses.computeIfAbsent(node, unused -> new Addresses(Ports.acquire(), Ports.acquire()));
  }

  public boolean isRunning(String node) {
    Process process = processes.get(node);
    return process != null && process.isAlive();
  }

  /** Returns whether a DataNode has registered since it last started. The NameNode still lists its previous process as live. */
  public boolean hasRegistered(String node) throws IOException {
    String log = Files.readString(log(node));
    return log.lastIndexOf("registered with NameNode") > log.lastIndexOf(STARTED);
  }

  public void start(String node) throws IOException {
    ProcessBuilder command = new ProcessBuilder("setpriv", "--pdeathsig", "KILL",
        BINARY, role(node), "--id", node, "--config", writeConfig(node).toString());
    Files.createDirectories(log(node).getParent());
    command.redirectErrorStream(true).redirectOutput(Redirect.appendTo(log(node).toFile()));
    LOG.println("Starting " + log(node));
    Files.writeString(log(node), STARTED, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
    processes.put(node, CompletableFuture.supplyAsync(() -> {
      try {
        return command.start();
      } catch (IOException e) {
        throw new UncheckedIOException(e);
      }
    }, SPAWNER).join());
    if (node.equals(JOURNALNODE)) {
      journalStartNanos = System.nanoTime();
    }
  }

  /** Returns how much longer the JournalNode favors the last active NameNode, as it does for two lease durations after it starts. */
  public long millisUntilFailoverIsImmediate() {
    return Math.max(0, 2 * LEASE_TTL_MILLIS - TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - journalStartNanos));
  }

  public void stop(String node) {
    Process process = processes.remove(node);
    if (process != null) {
      process.destroy();
      process.onExit().completeOnTimeout(process, 10, TimeUnit.SECONDS).join();
      process.destroyForcibly().onExit().join();
    }
  }

  /** Stops all nodes, then restarts the JournalNode and the NameNodes with their existing data. */
  public void restart(boolean keepPorts) throws IOException {
    processes.keySet().stream().filter(node -> !node.equals(JOURNALNODE)).sorted().forEach(this::stop);
    stop(JOURNALNODE);
    if (!keepPorts) {
      releasePorts();
    }
    start(JOURNALNODE);
    for (String node : nameNodes) {
      start(node);
    }
  }

  /** Kills all nodes and deletes their data. The logs remain. */
  public void destroy() {
    List<Process> running = List.copyOf(processes.values());
    processes.clear();
    running.forEach(Process::destroyForcibly);
    running.forEach(process -> process.onExit().join());
    releasePorts();
    try {
      Commands.run("rm", "-rf", dir);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  /** Runs {@code hadal TOOL ARGS} against this cluster. */
  Commands.Output runTool(String tool, String[] args) throws IOException {
    ProcessBuilder command = new ProcessBuilder("timeout", "30", BINARY, tool);
    command.command().addAll(List.of(args));
    command.environment().put("HADAL_CONFIG", writeConfig(nameNodes.get(0)).toString());
    return Commands.capture(command);
  }

  /** Returns whether a file or a snapshot owns the block. */
  public boolean hasBlock(String name) throws IOException {
    String report = runTool("fsck", new String[] {"-blockId", name}).text();
    boolean found = report.contains("Block belongs to");
    if (!found && !report.contains("Block " + name + " does not exist")) {
      throw new IOException(report);
    }
    return found;
  }

  private void releasePorts() {
    for (Addresses node : addresses.values()) {
      Ports.release(node.rpc());
      Ports.release(node.http());
    }
    addresses.clear();
  }

  private Path log(String node) {
    return Path.of(System.getProperty("suites.dir"), "nodes", name + "-" + node + ".log");
  }

  private Path writeConfig(String node) throws IOException {
    Map<String, String> config = new TreeMap<>(settings);
    config.put("cluster.namenodes", members(nameNodes));
    config.put("cluster.journalnodes", members(List.of(JOURNALNODE)));
    if (nameNodes.size() > 1) {
      // The tests assign the roles, and do not expect a NameNode on a busy host to lose its lease.
      config.put("ha.automatic", "false");
      config.put("ha.lease_ttl", Settings.duration(LEASE_TTL_MILLIS));
      config.putIfAbsent("ha.renew_interval", Settings.duration(200));
    }
    config.put("cluster.groups", Settings.quote(SCRATCH.resolve("groups")));
    config.put("tls.dir", Settings.quote(System.getProperty("suites.tls")));
    config.put("tls.name", Settings.quote(System.getProperty("user.name")));
    config.putIfAbsent("hadoop.domain_socket", Settings.quote(ShortCircuit.SOCKET));
    config.putIfAbsent("namenode.hosts", Settings.quote(dir.resolve("hosts")));
    config.put("audit.dir", Settings.quote(dir));
    if (role(node).equals("datanode")) {
      config.put("datanode.dirs", Settings.list(volumes(node)));
      config.put("datanode.state_dir", Settings.quote(dir.resolve("state")));
      config.put("datanode.address", Settings.quote("127.0.0.1:" + port(node)));
      config.put("datanode.http", Settings.quote("127.0.0.1:" + httpPort(node)));
      config.put("datanode.rack", Settings.quote(racks.getOrDefault(node, "/default-rack")));
      config.put("datanode.shards", "1");
    } else {
      config.put(role(node) + ".dir", Settings.quote(dir.resolve(node)));
    }
    List<String> lines = config.entrySet().stream().map(entry -> entry.getKey() + " = " + entry.getValue()).toList();
    return replace(dir.resolve(node + ".toml"), lines);
  }

  /** By default, each DataNode has two volumes, as in Hadoop's MiniDFSCluster. */
  private List<String> volumes(String node) {
    List<String> volumes = new ArrayList<>();
    for (String type : storageTypes.getOrDefault(node, List.of("DISK", "DISK"))) {
      volumes.add("[" + type + "]" + dir.resolve(node + "-" + (volumes.size() + 1)));
    }
    return volumes;
  }

  private String members(List<String> nodes) {
    return nodes.stream()
        .map(node -> "{ id = '%s', address = '127.0.0.1:%d', http = '127.0.0.1:%d' }".formatted(node, port(node), httpPort(node)))
        .collect(Collectors.joining(", ", "[", "]"));
  }
}
