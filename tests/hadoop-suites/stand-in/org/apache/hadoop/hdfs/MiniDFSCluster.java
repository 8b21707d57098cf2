package org.apache.hadoop.hdfs;

import java.io.File;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.io.UncheckedIOException;
import java.lang.reflect.Field;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import javax.net.SocketFactory;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.crypto.key.kms.server.MiniKMS;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.QuotaUsage;
import org.apache.hadoop.fs.StorageType;
import org.apache.hadoop.ha.HAServiceProtocol.HAServiceState;
import org.apache.hadoop.ha.HAServiceProtocol.RequestSource;
import org.apache.hadoop.ha.HAServiceProtocol.StateChangeRequestInfo;
import org.apache.hadoop.hdfs.MiniDFSNNTopology.NNConf;
import org.apache.hadoop.hdfs.MiniDFSNNTopology.NSConf;
import org.apache.hadoop.hdfs.client.impl.LeaseRenewer;
import org.apache.hadoop.hdfs.protocol.ClientDatanodeProtocol;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.DatanodeID;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.DatanodeReportType;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.SafeModeAction;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;
import org.apache.hadoop.hdfs.protocol.SystemErasureCodingPolicies;
import org.apache.hadoop.hdfs.server.common.HdfsServerConstants.StartupOption;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.hdfs.server.namenode.FSNamesystem;
import org.apache.hadoop.hdfs.server.namenode.NameNode;
import org.apache.hadoop.hdfs.server.protocol.NamenodeProtocols;
import org.apache.hadoop.ipc.RPC;
import org.apache.hadoop.net.StaticMapping;
import org.apache.hadoop.security.SecurityUtil;
import org.apache.hadoop.security.UserGroupInformation;
import suites.HadalCluster;
import suites.Hints;
import suites.Hints.ServerInternals;
import suites.Settings;
import suites.ShortCircuit;
import suites.TestUsers;

/**
 * Shadows Hadoop's class of the same name, and runs Hadal processes instead of in-process servers.
 * A test that calls a method that is missing here fails with {@link NoSuchMethodError}.
 *
 * <p>To save time, {@link #shutdown} leaves the processes running. If the next test asks for the same
 * settings, and no node was stopped or added, that test reuses them with an empty namespace.
 *
 * <p>As in Hadoop, the NameNodes of an HA cluster start as standbys, and only the test changes their roles.
 * HA clusters are not reused.
 */
public class MiniDFSCluster implements AutoCloseable {
  public static class Builder {
    private final Configuration conf;
    private NSConf nameservice = MiniDFSNNTopology.simpleSingleNN(0, 0).getNameservices().get(0);
    private int numDataNodes = 1;
    private boolean format = true;
    private boolean waitSafeMode = true;
    private boolean keepPorts;
    private boolean useConfiguredTopologyMapping;
    private String[] racks;
    /** The volumes of each DataNode. A single row applies to all DataNodes. */
    private StorageType[][] storageTypes;

    public Builder(Configuration conf) {
      this.conf = conf;
    }

    public Builder(Configuration conf, File baseDir) {
      this(conf);
    }

    public Builder numDataNodes(int count) {
      numDataNodes = count;
      return this;
    }

    public Builder format(boolean format) {
      this.format = format;
      return this;
    }

    public Builder racks(String[] racks) {
      this.racks = racks;
      return this;
    }

    public Builder storageTypes(StorageType[] types) {
      return storageTypes(new StorageType[][] {types});
    }

    public Builder storageTypes(StorageType[][] types) {
      storageTypes = types;
      return this;
    }

    public Builder useConfiguredTopologyMappingClass(boolean use) {
      useConfiguredTopologyMapping = use;
      return this;
    }

    public Builder waitSafeMode(boolean wait) {
      waitSafeMode = wait;
      return this;
    }

    /** Tests specify a port so that the NameNode restarts where their clients expect it. */
    public Builder nameNodePort(int port) {
      keepPorts = port != 0;
      return this;
    }

    public Builder nnTopology(MiniDFSNNTopology topology) {
      if (topology.getNameservices().size() > 1) {
        throw new ServerInternals("several nameservices");
      }
      if (topology.countNameNodes() > HadalCluster.MAX_NAMENODES) {
        throw new ServerInternals("more than " + HadalCluster.MAX_NAMENODES + " NameNodes");
      }
      nameservice = topology.getNameservices().get(0);
      return this;
    }

    public Builder simulatedCapacities(long[] capacities) {
      if (capacities != null) {
        throw new ServerInternals("simulated capacities");
      }
      return this;
    }

    // Accepted and ignored.
    public Builder hosts(String[] hosts) { return this; }
    public Builder nameNodeHttpPort(int port) { return this; }
    public Builder storagesPerDatanode(int count) { return this; }
    public Builder checkDataNodeHostConfig(boolean check) { return this; }
    public Builder checkExitOnShutdown(boolean check) { return this; }
    public Builder skipFsyncForTesting(boolean skip) { return this; }
    public Builder clusterId(String id) { return this; }
    public Builder setNNRedundancyConsiderLoad(boolean consider) { return this; }

    public MiniDFSCluster build() throws IOException {
      return new MiniDFSCluster(this);
    }
  }

  public static class NameNodeInfo {
    public final NameNode nameNode;

    NameNodeInfo(NameNode nameNode) {
      this.nameNode = nameNode;
    }
  }

  public class DataNodeProperties {
    private final String node;
    /** Some tests read this field. */
    final DataNode datanode;

    DataNodeProperties(String node) {
      this.node = node;
      datanode = stubs(0).dataNode(node);
    }

    public DataNode getDatanode() {
      return datanode;
    }
  }

  /** Failing tests often leak their cluster. The stand-in shuts one down to stay within this limit. */
  private static final int MAX_OPEN = 4;
  private static final long STARTUP_SECONDS = 60;
  private static final List<MiniDFSCluster> OPEN = new CopyOnWriteArrayList<>();
  private static final StateChangeRequestInfo FORCED = new StateChangeRequestInfo(RequestSource.REQUEST_BY_USER_FORCED);
  private static final AtomicInteger INSTANCES = new AtomicInteger();
  /** The cluster that was shut down last. Its processes are still running. */
  private static MiniDFSCluster previous;

  static {
    TestUsers.onChange(() -> OPEN.forEach(MiniDFSCluster::refreshGroups));
  }

  final HadalCluster hadal;
  private final int instanceId = INSTANCES.getAndIncrement();
  private final List<RemoteNameNode> nameNodes = new ArrayList<>();
  /** As in HDFS, the user who starts the NameNode is the superuser. */
  private final UserGroupInformation superuser;
  private final Configuration conf;
  /** Everything that the test requested, used to decide whether the next test can reuse this cluster. */
  private final List<Object> request;
  /** Some tests read this field. */
  final List<DataNodeProperties> dataNodes = new ArrayList<>();
  private final Set<FileSystem> fileSystems = ConcurrentHashMap.newKeySet();
  private int dataNodesCreated;
  private boolean waitSafeMode;
  private boolean reusable = !Boolean.getBoolean("suites.fresh");

  protected MiniDFSCluster(Builder builder) throws IOException {
    conf = builder.conf;
    superuser = logIn(conf);
    waitSafeMode = builder.waitSafeMode;
    FileSystem.enableSymlinks();
    conf.setInt("dfs.replication", Math.min(conf.getInt("dfs.replication", 3), builder.numDataNodes));
    if (!builder.useConfiguredTopologyMapping) {
      // The client looks up its own rack with this mapping.
      conf.set("net.topology.node.switch.mapping.impl", StaticMapping.class.getName());
    }
    Map<String, String> settings = settings(conf);
    request = List.of(settings, builder.nameservice.getNNs().size(), builder.numDataNodes, Arrays.toString(builder.racks),
        Arrays.deepToString(builder.storageTypes));
    if (OPEN.size() >= MAX_OPEN) {
      // Shut down the second-oldest cluster, because the whole test class may share the oldest.
      OPEN.get(1).shutdown();
    }
    hadal = obtainCluster(builder, settings);
    ShortCircuit.configure(conf, hadal);
    if (hadal.nameNodes().size() == 1) {
      addNameNode(conf);
    } else {
      addHaNameNodes(builder.nameservice);
    }
    OPEN.add(this);
    Hints.setOpenClusters(OPEN.size());
    for (int i = 0; builder.storageTypes != null && i < builder.numDataNodes; i++) {
      StorageType[] types = builder.storageTypes[i % builder.storageTypes.length];
      hadal.setStorageTypes("dn" + (i + 1), Arrays.stream(types).map(StorageType::name).toList());
    }
    addDataNodes(builder.numDataNodes, builder.racks);
    waitClusterUp();
    if (builder.keepPorts) {
      nameNodes.forEach(RemoteNameNode::dropStaleConnection);
    }
    TestUsers.forgetUnknown();
    refreshGroups();
  }

  /** With Kerberos, Hadoop's NameNode logs in the whole JVM, and tests rely on that. */
  private static UserGroupInformation logIn(Configuration conf) throws IOException {
    if (!Settings.usesKerberos(conf)) {
      return UserGroupInformation.createRemoteUser(UserGroupInformation.getCurrentUser().getShortUserName());
    }
    SecurityUtil.login(conf, "dfs.namenode.keytab.file", "dfs.namenode.kerberos.principal");
    UserGroupInformation user = UserGroupInformation.getLoginUser();
    // SASL acts as this user. If it were unknown, connecting to refresh the groups would trigger
    // another refresh, and deadlock.
    TestUsers.makeSuperuser(user.getShortUserName());
    return user;
  }

  private void addNameNode(Configuration nodeConf) throws IOException {
    var nameNode = new RemoteNameNode(hadal, hadal.nameNodes().get(nameNodes.size()), nodeConf, superuser);
    nodeConf.set("fs.defaultFS", nameNode.uri().toString());
    nodeConf.set("dfs.namenode.rpc-address", "localhost:" + nameNode.port);
    nodeConf.set("dfs.namenode.http-address", "localhost:" + nameNode.httpPort);
    nameNodes.add(nameNode);
  }

  /** Describes the nameservice in the test's configuration, and gives each NameNode a copy of that. */
  private void addHaNameNodes(NSConf nameservice) throws IOException {
    reusable = false;
    List<String> ids = nameservice.getNNs().stream().map(NNConf::getNnId).toList();
    conf.set("dfs.nameservices", nameservice.getId());
    conf.set("dfs.ha.namenodes." + nameservice.getId(), String.join(",", ids));
    for (int i = 0; i < ids.size(); i++) {
      String suffix = nameservice.getId() + "." + ids.get(i);
      String node = hadal.nameNodes().get(i);
      conf.set("dfs.namenode.rpc-address." + suffix, "localhost:" + hadal.port(node));
      conf.set("dfs.namenode.http-address." + suffix, "localhost:" + hadal.httpPort(node));
    }
    for (String id : ids) {
      Configuration nodeConf = new Configuration(conf);
      nodeConf.set("dfs.nameservice.id", nameservice.getId());
      nodeConf.set("dfs.ha.namenode.id", id);
      addNameNode(nodeConf);
    }
  }

  private Map<String, String> settings(Configuration conf) throws IOException {
    // Some tests change the JVM's login user, so that the NameNode calls the KMS under another name.
    // Hadal's NameNode must have that name from the start.
    String testUser = superuser.getShortUserName();
    String nodeUser = MiniKMS.keyGenerator().orElse(testUser);
    if (!nodeUser.equals(testUser)) {
      TestUsers.makeSuperuser(testUser);
    }
    return Settings.translate(conf, nodeUser);
  }

  private HadalCluster obtainCluster(Builder builder, Map<String, String> settings) throws IOException {
    MiniDFSCluster old = previous;
    previous = null;
    if (old == null) {
      return new HadalCluster(builder.nameservice.getNNs().size(), settings);
    }
    boolean reuse = builder.format && old.reusable && old.request.equals(request) && old.clearNamespace();
    old.nameNodes.forEach(RemoteNameNode::disconnect);
    if (!builder.format) {
      reusable = false;
      old.hadal.configure(settings);
      old.hadal.restart(builder.keepPorts);
    } else if (!reuse) {
      old.hadal.destroy();
      return new HadalCluster(builder.nameservice.getNNs().size(), settings);
    }
    return old.hadal;
  }

  /** Deletes all files. Returns whether the namespace now looks newly formatted. */
  private boolean clearNamespace() {
    ClientProtocol admin = nameNodes.get(0).admin;
    try {
      admin.setSafeMode(SafeModeAction.SAFEMODE_LEAVE, false);
      for (HdfsFileStatus entry : admin.getListing("/", HdfsFileStatus.EMPTY_NAME, false).getPartialListing()) {
        admin.delete("/" + entry.getLocalName(), true);
      }
      HdfsFileStatus root = admin.getFileInfo("/");
      QuotaUsage quota = admin.getQuotaUsage("/");
      return root.getChildrenNum() == 0
          && !root.hasAcl()
          && !root.isEncrypted()
          && !root.isSnapshotEnabled()
          && root.getStoragePolicy() == 0
          && admin.getErasureCodingPolicy("/") == null
          && hasDefaultEcPolicies(admin)
          && admin.listXAttrs("/").isEmpty()
          && quota.getQuota() == Long.MAX_VALUE
          && quota.getSpaceQuota() < 0
          && !quota.isTypeQuotaSet()
          && root.getPermission().toShort() == 0755
          && root.getOwner().equals(superuser.getShortUserName())
          && root.getGroup().equals("supergroup")
          && dataNodes.stream().allMatch(dataNode -> hadal.isRunning(dataNode.node));
    } catch (IOException e) {
      return false;
    }
  }

  private static boolean hasDefaultEcPolicies(ClientProtocol admin) throws IOException {
    return Arrays.stream(admin.getErasureCodingPolicies()).allMatch(info -> info.getPolicy().isSystemPolicy()
        && info.isEnabled() == (info.getPolicy().getId() == SystemErasureCodingPolicies.RS_6_3_POLICY_ID));
  }

  private void refreshGroups() {
    try {
      HadalCluster.writeGroupFile();
      for (RemoteNameNode nameNode : runningNameNodes()) {
        nameNode.refreshGroups();
      }
    } catch (IOException e) {
      throw new UncheckedIOException("cannot refresh the NameNode's groups", e);
    }
  }

  // Waiting

  /** Polls until {@code condition} holds, or until no NameNode is running. */
  private void await(String what, Callable<Boolean> condition) throws IOException {
    long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(STARTUP_SECONDS);
    Exception lastError = null;
    while (System.nanoTime() < deadline && !runningNameNodes().isEmpty()) {
      try {
        if (condition.call()) {
          return;
        }
      } catch (Exception e) {
        lastError = e;
      }
      sleep(40);
    }
    reusable = false;
    throw new IOException("timed out waiting for " + what, lastError);
  }

  private static void sleep(long millis) throws InterruptedIOException {
    try {
      Thread.sleep(millis);
    } catch (InterruptedException e) {
      throw new InterruptedIOException();
    }
  }

  private void awaitNameNode(RemoteNameNode nameNode) throws IOException {
    await(nameNode.id + " to start", () -> nameNodes.size() == 1
        ? nameNode.admin.getFileInfo("/") != null
        : nameNode.state() != HAServiceState.INITIALIZING);
  }

  /** Waits until a standby or observer has applied every edit that the active NameNode has written. */
  void awaitEdits(RemoteNameNode follower) throws IOException {
    long written = active().lastTxId();
    await(follower.id + " to apply edit " + written, () -> follower.lastTxId() >= written);
  }

  /** Returns null if no NameNode is active. */
  private RemoteNameNode active() throws IOException {
    for (RemoteNameNode nameNode : nameNodes) {
      if (nameNode.state() == HAServiceState.ACTIVE) {
        return nameNode;
      }
    }
    return null;
  }

  public void waitActive() throws IOException {
    for (RemoteNameNode nameNode : runningNameNodes()) {
      awaitDataNodes(nameNode.admin);
    }
  }

  private void awaitDataNodes(ClientProtocol admin) throws IOException {
    await("the DataNodes to register", () -> {
      List<Integer> live = Arrays.stream(admin.getDatanodeReport(DatanodeReportType.LIVE))
          .filter(report -> report.getCapacity() > 0)
          .map(report -> report.getXferPort())
          .toList();
      for (DataNodeProperties dataNode : dataNodes) {
        String node = dataNode.node;
        if (hadal.isRunning(node) && !(live.contains(hadal.port(node)) && hadal.hasRegistered(node))) {
          return false;
        }
      }
      return true;
    });
  }

  public void waitClusterUp() throws IOException {
    for (RemoteNameNode nameNode : nameNodes) {
      awaitNameNode(nameNode);
    }
    for (int i = 0; i < nameNodes.size(); i++) {
      waitNameNodeUp(i);
    }
  }

  public void waitNameNodeUp(int index) throws IOException {
    RemoteNameNode nameNode = nameNodes.get(index);
    awaitNameNode(nameNode);
    awaitDataNodes(nameNode.admin);
    // Unlike in HDFS, standbys stay in safe mode until some NameNode is active.
    if (waitSafeMode && !dataNodes.isEmpty() && (nameNodes.size() == 1 || active() != null)) {
      await("safe mode to end", () -> !nameNode.isInSafeMode());
    }
  }

  public void waitActive(int nameNode) throws IOException { waitActive(); }
  public void waitFirstBRCompleted(int nameNode, int millis) throws IOException { waitActive(); }
  public void setWaitSafeMode(boolean wait) { waitSafeMode = wait; }

  /** {@link Settings} makes DataNodes send heartbeats and incremental reports every second. */
  public void triggerHeartbeats() throws IOException { sleep(1200); }
  public void triggerBlockReports() throws IOException { triggerHeartbeats(); }
  public void triggerDeletionReports() throws IOException { triggerHeartbeats(); }

  // Accessors

  List<RemoteNameNode> runningNameNodes() { return nameNodes.stream().filter(RemoteNameNode::isRunning).toList(); }
  private ServerStubs stubs(int nameNode) { return new ServerStubs(this, nameNodes.get(nameNode)); }

  public int getInstanceId() { return instanceId; }
  public boolean isClusterUp() { return nameNodes.stream().allMatch(RemoteNameNode::isRunning); }
  public boolean isNameNodeUp(int nameNode) { return nameNodes.get(nameNode).isRunning(); }
  public boolean isDataNodeUp() { return dataNodes.stream().anyMatch(dataNode -> hadal.isRunning(dataNode.node)); }
  public URI getURI() { return getURI(0); }
  public URI getURI(int nameNode) { return nameNodes.get(nameNode).uri(); }
  public String getHttpUri(int nameNode) { return nameNodes.get(nameNode).httpUri(); }
  public int getNameNodePort() { return getNameNodePort(0); }
  public int getNameNodePort(int nameNode) { return nameNodes.get(nameNode).port; }
  public int getNumNameNodes() { return nameNodes.size(); }
  public Configuration getConfiguration(int nameNode) { return nameNodes.get(nameNode).conf; }
  public static String getBaseDirectory() { return System.getProperty("test.build.data") + "/dfs/"; }
  public String getDataDirectory() { return getBaseDirectory() + "data"; }
  public NamenodeProtocols getNameNodeRpc() { return getNameNodeRpc(0); }
  public NamenodeProtocols getNameNodeRpc(int nameNode) { return stubs(nameNode).rpcServer(); }
  public NameNode getNameNode() { return getNameNode(0); }
  public NameNode getNameNode(int nameNode) { return stubs(nameNode).nameNode(); }
  public FSNamesystem getNamesystem() { return getNamesystem(0); }
  public FSNamesystem getNamesystem(int nameNode) { return stubs(nameNode).namesystem(); }
  public NameNodeInfo[] getNameNodeInfos(int nameservice) { return getNameNodeInfos(); }
  public DistributedFileSystem getFileSystem() throws IOException { return getFileSystem(0); }

  public NameNodeInfo[] getNameNodeInfos() {
    return IntStream.range(0, nameNodes.size()).mapToObj(i -> new NameNodeInfo(getNameNode(i))).toArray(NameNodeInfo[]::new);
  }

  public DistributedFileSystem getFileSystem(int nameNode) throws IOException {
    return (DistributedFileSystem) closeAtShutdown(FileSystem.get(getURI(nameNode), getConfiguration(nameNode)));
  }

  public FileSystem getNewFileSystemInstance(int nameNode) throws IOException {
    return closeAtShutdown(FileSystem.newInstance(getURI(nameNode), getConfiguration(nameNode)));
  }

  private FileSystem closeAtShutdown(FileSystem fs) {
    fileSystems.add(fs);
    return fs;
  }

  // DataNodes

  public ArrayList<DataNode> getDataNodes() {
    return new ArrayList<>(dataNodes.stream().map(DataNodeProperties::getDatanode).toList());
  }

  public DataNode getDataNode(int ipcPort) {
    return getDataNodes().stream().filter(dataNode -> dataNode.getIpcPort() == ipcPort).findFirst().orElse(null);
  }

  private void addDataNodes(int count, String[] racks) throws IOException {
    for (int i = 0; i < count; i++) {
      if (++dataNodesCreated > HadalCluster.MAX_DATANODES) {
        throw new ServerInternals("more than " + HadalCluster.MAX_DATANODES + " DataNodes");
      }
      String node = "dn" + dataNodesCreated;
      if (racks != null) {
        hadal.setRack(node, racks[i]);
      }
      if (!hadal.isRunning(node)) {
        hadal.start(node);
      }
      dataNodes.add(new DataNodeProperties(node));
    }
  }

  public void startDataNodes(Configuration conf, int count, boolean manageDirs, StartupOption option, String[] racks)
      throws IOException {
    reusable = false;
    addDataNodes(count, racks);
    waitActive();
  }

  public void startDataNodes(Configuration conf, int count, boolean manageDirs, StartupOption option, String[] racks,
      long[] capacities) throws IOException {
    startDataNodes(conf, count, manageDirs, option, racks, null, capacities);
  }

  public void startDataNodes(Configuration conf, int count, boolean manageDirs, StartupOption option, String[] racks,
      String[] hosts, long[] capacities) throws IOException {
    if (capacities != null) {
      throw new ServerInternals("simulated capacities");
    }
    startDataNodes(conf, count, manageDirs, option, racks);
  }

  void stopNode(String node) {
    reusable = false;
    hadal.stop(node);
  }

  public DataNodeProperties stopDataNode(int index) {
    if (index < 0 || index >= dataNodes.size()) {
      return null;
    }
    DataNodeProperties dataNode = dataNodes.remove(index);
    if (hadal.isRunning(dataNode.node)) {
      try {
        // After SIGTERM, writers would wait for the node to come back.
        requestShutdown(dataNode, false);
      } catch (IOException e) {
        System.err.println("Falling back to SIGTERM for " + dataNode.node + ": " + e);
      }
    }
    stopNode(dataNode.node);
    return dataNode;
  }

  public DataNodeProperties stopDataNode(String address) {
    for (int i = 0; i < dataNodes.size(); i++) {
      if (address.endsWith(":" + hadal.port(dataNodes.get(i).node))) {
        return stopDataNode(i);
      }
    }
    return null;
  }

  public DataNodeProperties stopDataNodeForUpgrade(int index) throws IOException {
    requestShutdown(dataNodes.get(index), true);
    return stopDataNode(index);
  }

  private void requestShutdown(DataNodeProperties dataNode, boolean forUpgrade) throws IOException {
    ClientDatanodeProtocol proxy = DFSUtilClient.createClientDatanodeProtocolProxy(
        new InetSocketAddress("localhost", dataNode.getDatanode().getIpcPort()), superuser, RemoteNameNode.ADMIN_CONF,
        SocketFactory.getDefault());
    try {
      proxy.shutdownDatanode(forUpgrade);
    } finally {
      RPC.stopProxy(proxy);
    }
    await(dataNode.node + " to exit", () -> !hadal.isRunning(dataNode.node));
  }

  /**
   * The NameNode considers a DataNode dead as soon as it is left off the include list, however
   * briefly.
   */
  public void setDataNodeDead(DatanodeID dead) throws IOException {
    ClientProtocol admin = nameNodes.get(0).admin;
    reusable = false;
    hadal.admitOnly(IntStream.rangeClosed(1, HadalCluster.MAX_DATANODES)
        .filter(number -> number > dataNodesCreated || hadal.port("dn" + number) != dead.getXferPort())
        .mapToObj(number -> "dn" + number)
        .toList());
    admin.refreshNodes();
    await(dead + " to be dead", () -> Arrays.stream(admin.getDatanodeReport(DatanodeReportType.LIVE))
        .noneMatch(report -> report.getXferPort() == dead.getXferPort()));
    hadal.admitOnly(List.of());
    admin.refreshNodes();
  }

  public void shutdownDataNode(int index) {
    stopDataNode(index);
  }

  public void shutdownDataNodes() {
    while (!dataNodes.isEmpty()) {
      stopDataNode(0);
    }
  }

  /** A DataNode always keeps its port. As in Hadoop, it is listening by the time this method returns. */
  public boolean restartDataNode(DataNodeProperties dataNode) throws IOException {
    if (dataNode == null) {
      return false;
    }
    hadal.start(dataNode.node);
    dataNodes.add(dataNode);
    if (!runningNameNodes().isEmpty()) {
      await(dataNode.node + " to listen", () -> {
        new Socket("127.0.0.1", hadal.port(dataNode.node)).close();
        return true;
      });
    }
    return true;
  }

  public boolean restartDataNode(DataNodeProperties dataNode, boolean keepPort) throws IOException {
    return restartDataNode(dataNode);
  }

  public boolean restartDataNodes() throws IOException {
    for (int i = dataNodes.size() - 1; i >= 0; i--) {
      restartDataNode(i);
    }
    return true;
  }

  public boolean restartDataNode(int index) throws IOException { return restartDataNode(stopDataNode(index)); }
  public boolean restartDataNode(int index, boolean keepPort) throws IOException { return restartDataNode(index); }
  public boolean restartDataNode(String address) throws IOException { return restartDataNode(stopDataNode(address)); }
  public boolean restartDataNodes(boolean keepPort) throws IOException { return restartDataNodes(); }

  // NameNodes

  public void transitionToActive(int nameNode) throws IOException {
    // The first activation absorbs this delay. During a failover, it would make the test's client back off for too long.
    if (nameNodes.size() > 1) {
      sleep(hadal.millisUntilFailoverIsImmediate());
    }
    getNameNodeRpc(nameNode).transitionToActive(FORCED);
  }

  public void transitionToStandby(int nameNode) throws IOException { getNameNodeRpc(nameNode).transitionToStandby(FORCED); }

  /** Unlike in HDFS, an observer that has just started redirects reads until the JournalNodes have confirmed that it is current. */
  public void transitionToObserver(int nameNode) throws IOException {
    getNameNodeRpc(nameNode).transitionToObserver(FORCED);
    RemoteNameNode observer = nameNodes.get(nameNode);
    if (observer.sendsStateId()) {
      await(observer.id + " to serve reads", () -> observer.admin.getFileInfo("/") != null);
    }
  }

  /** As in Hadoop, this assumes that the NameNodes after the first two are the observers. */
  public void rollEditLogAndTail(int active) throws IOException {
    nameNodes.get(active).admin.rollEdits();
    for (RemoteNameNode observer : nameNodes.subList(2, nameNodes.size())) {
      awaitEdits(observer);
    }
  }

  /** Ignored. Tests shorten this timeout only to save time. */
  public void setBlockRecoveryTimeout(long millis) {}

  public void shutdownNameNode(int nameNode) { stopNode(nameNodes.get(nameNode).id); }
  public void shutdownNameNodes() { hadal.nameNodes().forEach(this::stopNode); }
  public void restartNameNode(int nameNode) throws IOException { restartNameNode(nameNode, true); }
  public void restartNameNode(String... args) throws IOException { restartNameNode(0, true, args); }
  public void restartNameNode(boolean waitActive) throws IOException { restartNameNode(0, waitActive); }

  public void restartNameNodes() throws IOException {
    for (int i = 0; i < nameNodes.size(); i++) {
      restartNameNode(i);
    }
  }

  public void restartNameNode(int nameNode, boolean waitActive, String... args) throws IOException {
    if (args.length > 0) {
      throw new ServerInternals("NameNode " + String.join(" ", args));
    }
    Map<String, String> settings = new HashMap<>(settings(getConfiguration(nameNode)));
    if (getConfiguration(nameNode).getBoolean("dfs.namenode.observer.enabled", false)) {
      settings.put("ha.observers", "[\"" + nameNodes.get(nameNode).id + "\"]");
    }
    restartNameNode(nameNode, settings, waitActive);
  }

  /** Hadal cannot change the limits at run time, so this restarts the NameNode. */
  public void setLeasePeriod(long softMillis, long hardMillis) throws IOException {
    Map<String, String> settings = new HashMap<>(settings(conf));
    settings.put("namenode.lease_soft_limit", Settings.duration(Math.max(1, Math.min(softMillis, hardMillis))));
    settings.put("namenode.lease_hard_limit", Settings.duration(Math.max(1, hardMillis)));
    restartNameNode(0, settings, !nameNodes.get(0).isInSafeMode());
  }

  private void restartNameNode(int index, Map<String, String> settings, boolean waitActive) throws IOException {
    RemoteNameNode nameNode = nameNodes.get(index);
    stopNode(nameNode.id);
    hadal.configure(settings);
    hadal.start(nameNode.id);
    awaitNameNode(nameNode);
    if (waitActive) {
      waitNameNodeUp(index);
    }
    nameNode.dropStaleConnection();
  }

  // Shutdown

  public void shutdown(boolean deleteDirs, boolean closeFileSystems) {
    if (!OPEN.remove(this)) {
      return;
    }
    Hints.setOpenClusters(OPEN.size());
    if (previous != null) {
      previous.nameNodes.forEach(RemoteNameNode::disconnect);
      previous.hadal.destroy();
    }
    previous = this;
    if (!closeFileSystems) {
      reusable = false;
      return;
    }
    nameNodes.forEach(nameNode -> evictCachedClients(nameNode.port, nameNode.httpPort));
    for (FileSystem fs : fileSystems) {
      try {
        // If nodes are down, closing the open files could take minutes of retries.
        if (!reusable && fs instanceof DistributedFileSystem dfs && dfs.getClient() != null) {
          dfs.getClient().closeAllFilesBeingWritten(true);
        }
        fs.close();
      } catch (IOException | RuntimeException e) {
        reusable = false;
      }
    }
  }

  /**
   * Evicts this cluster's clients from Hadoop's caches. In Hadoop, each cluster gets a new port, so
   * tests do not expect to get a cached client from an earlier cluster.
   */
  private void evictCachedClients(int port, int httpPort) {
    Object renewers = readField(LeaseRenewer.class.getName() + "$Factory", null, "INSTANCE");
    synchronized (renewers) {
      ((Map<?, ?>) readField(renewers.getClass().getName(), renewers, "renewers")).keySet()
          .removeIf(key -> key.toString().endsWith(":" + port));
    }
    Object cache = readField(FileSystem.class.getName(), null, "CACHE");
    synchronized (cache) {
      Collection<?> cached = ((Map<?, ?>) readField(cache.getClass().getName(), cache, "map")).values();
      for (Object entry : List.copyOf(cached)) {
        URI uri = ((FileSystem) entry).getUri();
        if (uri == null || uri.getPort() == port || uri.getPort() == httpPort) {
          cached.remove(entry);
          if (uri != null && entry instanceof DistributedFileSystem dfs) {
            closeAtShutdown(dfs);
          }
        }
      }
    }
  }

  private static Object readField(String className, Object instance, String name) {
    try {
      Field field = Class.forName(className).getDeclaredField(name);
      field.setAccessible(true);
      return field.get(instance);
    } catch (ReflectiveOperationException e) {
      throw new IllegalStateException(e);
    }
  }

  public void shutdown(boolean deleteDirs) { shutdown(deleteDirs, true); }
  public void shutdown() { shutdown(false, true); }

  public static void shutdownCluster(MiniDFSCluster cluster) {
    if (cluster != null) {
      cluster.shutdown();
    }
  }

  @Override
  public void close() {
    shutdown();
  }
}
