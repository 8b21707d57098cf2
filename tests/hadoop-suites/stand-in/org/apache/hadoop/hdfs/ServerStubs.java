package org.apache.hadoop.hdfs;

import static net.bytebuddy.matcher.ElementMatchers.isDeclaredBy;
import static net.bytebuddy.matcher.ElementMatchers.not;

import java.io.IOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.net.InetSocketAddress;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.description.modifier.Visibility;
import net.bytebuddy.dynamic.loading.ClassLoadingStrategy;
import net.bytebuddy.dynamic.scaffold.subclass.ConstructorStrategy;
import net.bytebuddy.implementation.InvocationHandlerAdapter;
import org.apache.hadoop.crypto.CryptoProtocolVersion;
import org.apache.hadoop.ha.HAServiceProtocol;
import org.apache.hadoop.ha.HAServiceProtocol.HAServiceState;
import org.apache.hadoop.ha.HAServiceProtocol.RequestSource;
import org.apache.hadoop.ha.HAServiceProtocol.StateChangeRequestInfo;
import org.apache.hadoop.hdfs.protocol.Block;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.DatanodeInfo;
import org.apache.hadoop.hdfs.protocol.HdfsConstants;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.DatanodeReportType;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.SafeModeAction;
import org.apache.hadoop.hdfs.protocol.OpenFilesIterator.OpenFilesType;
import org.apache.hadoop.hdfs.server.blockmanagement.BlockInfo;
import org.apache.hadoop.hdfs.server.blockmanagement.BlockManager;
import org.apache.hadoop.hdfs.server.blockmanagement.BlockStoragePolicySuite;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.hdfs.server.namenode.FSDirectory;
import org.apache.hadoop.hdfs.server.namenode.FSEditLog;
import org.apache.hadoop.hdfs.server.namenode.FSImage;
import org.apache.hadoop.hdfs.server.namenode.FSNamesystem;
import org.apache.hadoop.hdfs.server.namenode.INodeFile;
import org.apache.hadoop.hdfs.server.namenode.LeaseManager;
import org.apache.hadoop.hdfs.server.namenode.NameNode;
import org.apache.hadoop.hdfs.server.namenode.ha.EditLogTailer;
import org.apache.hadoop.hdfs.server.namenode.ha.ReadOnly;
import org.apache.hadoop.hdfs.server.namenode.snapshot.SnapshotManager;
import org.apache.hadoop.hdfs.server.protocol.NamenodeProtocols;
import org.apache.hadoop.ipc.Client;
import org.apache.hadoop.ipc.RPC;
import org.apache.hadoop.ipc.RemoteException;
import org.apache.hadoop.ipc.Server;
import org.apache.hadoop.metrics2.MetricsSource;
import org.apache.hadoop.metrics2.lib.DefaultMetricsSystem;
import org.apache.hadoop.metrics2.lib.Interns;
import org.apache.hadoop.security.UserGroupInformation;
import org.objenesis.ObjenesisHelper;
import suites.Hints.ServerInternals;

/**
 * Stubs for the server objects that tests get from MiniDFSCluster. They provide whatever a client can
 * learn over RPC or JMX. Every other method throws {@link ServerInternals}.
 */
final class ServerStubs {
  /** The base for simulated call IDs. It is higher than any ID that the real client uses during a test. */
  private static final int SIMULATED_CALL_IDS = 1 << 30;
  private static final String POSIX_ACLS = DFSConfigKeys.DFS_NAMENODE_POSIX_ACL_INHERITANCE_ENABLED_KEY;

  private final MiniDFSCluster cluster;
  private final RemoteNameNode nameNode;

  ServerStubs(MiniDFSCluster cluster, RemoteNameNode nameNode) {
    this.cluster = cluster;
    this.nameNode = nameNode;
  }

  /** In Hadoop these are direct calls. Here, the methods of ClientProtocol and HAServiceProtocol use RPC. */
  NamenodeProtocols rpcServer() {
    Class<?>[] interfaces = {NamenodeProtocols.class};
    return (NamenodeProtocols) Proxy.newProxyInstance(getClass().getClassLoader(), interfaces, (self, method, args) -> {
      if (method.getDeclaringClass() == Object.class) {
        return method.invoke(this, args);
      }
      if (method.getDeclaringClass() == HAServiceProtocol.class) {
        return callOnce(nameNode.connectHa(), method, args);
      }
      if (method.getName().equals("rollEditLog")) {
        rpcServer().rollEdits();
        return null;
      }
      if (method.getDeclaringClass() != ClientProtocol.class) {
        throw new ServerInternals("NamenodeProtocols." + method.getName());
      }
      // A direct call may omit the crypto protocol versions, but the RPC translator requires them.
      if (method.getName().equals("create") && args[7] == null) {
        args[7] = CryptoProtocolVersion.supported();
      }
      // The same goes for storage IDs and a snapshot name.
      if (method.getName().equals("updatePipeline") && args[4] == null) {
        args[4] = new String[0];
      }
      if (method.getName().equals("deleteSnapshot") && args[1] == null) {
        args[1] = "";
      }
      ClientProtocol remote = nameNode.connect(UserGroupInformation.getCurrentUser());
      // Tests of the retry cache simulate a retry by setting the server's current call ID.
      if (Server.getCallId() >= 0) {
        Client.setCallIdAndRetryCountUnprotected(SIMULATED_CALL_IDS + Server.getCallId(), 1, null);
      }
      boolean mayInspectStandby = HAUtil.shouldAllowStandbyReads(nameNode.conf) && method.isAnnotationPresent(ReadOnly.class);
      if (mayInspectStandby && nameNode.state() == HAServiceState.STANDBY) {
        return callAsObserver(remote, method, args);
      }
      return callOnce(remote, method, args);
    });
  }

  /** Hadal has no dfs.ha.allow.stale.reads, so a standby must become an observer to serve a read. */
  private Object callAsObserver(ClientProtocol remote, Method method, Object[] args) throws Throwable {
    var request = new StateChangeRequestInfo(RequestSource.REQUEST_BY_USER_FORCED);
    rpcServer().transitionToObserver(request);
    try {
      return callOnce(remote, method, args);
    } finally {
      rpcServer().transitionToStandby(request);
    }
  }

  private static Object callOnce(Object proxy, Method method, Object[] args) throws Throwable {
    try {
      return method.invoke(proxy, args);
    } catch (InvocationTargetException e) {
      throw e.getCause() instanceof RemoteException error ? unwrap(error) : e.getCause();
    } finally {
      RPC.stopProxy(proxy);
    }
  }

  /** A direct call throws the server's own exception, even if it is not an IOException. */
  private static Throwable unwrap(RemoteException error) {
    try {
      Class<? extends Throwable> type = Class.forName(error.getClassName()).asSubclass(Throwable.class);
      Class<?> parameter = type == AssertionError.class ? Object.class : String.class;
      return type.getConstructor(parameter).newInstance(error.getMessage());
    } catch (ReflectiveOperationException e) {
      return error;
    }
  }

  NameNode nameNode() {
    return new Stub()
        .on("getRpcServer", args -> rpcServer())
        .on("getNamesystem", args -> namesystem())
        .on("getNameNodeAddress getServiceRpcAddress", args -> nameNode.address())
        .on("getHostAndPort getNameNodeAddressHostPortString getClientNamenodeAddress",
            args -> nameNode.uri().getAuthority())
        .on("getHttpAddress", args -> new InetSocketAddress("localhost", nameNode.httpPort))
        .on("getConf", args -> nameNode.conf)
        .on("isInSafeMode", args -> nameNode.isInSafeMode())
        .on("getServiceState", args -> nameNode.state())
        .on("getState", args -> nameNode.state().toString())
        .on("isActiveState", args -> nameNode.state() == HAServiceState.ACTIVE)
        .on("isStandbyState", args -> nameNode.state() == HAServiceState.STANDBY)
        .on("isObserverState", args -> nameNode.state() == HAServiceState.OBSERVER)
        .on("stop", args -> {
          cluster.stopNode(nameNode.id);
          return null;
        })
        .of(NameNode.class);
  }

  FSNamesystem namesystem() {
    // Tests wait for HDFS's queue of deleted blocks to drain. Hadal has no such queue.
    Stub blockManager = new Stub()
        .on("getMarkedDeleteQueue", args -> new ConcurrentLinkedQueue<>())
        // Tests call these to run periodic work early. Hadal does that work on its own schedule.
        .on("updateState", args -> null)
        .on("computeInvalidateWork computeBlockReconstructionWork", args -> 0)
        .on("getStoragePolicySuite", args -> BlockStoragePolicySuite.createDefaultSuite());
    Stub directory = new Stub()
        .on("getINode getINode4Write", args -> new InodeStubs(nameNode.admin).at((String) args[0]))
        .on("isPosixAclInheritanceEnabled", args -> nameNode.conf.getBoolean(POSIX_ACLS, true))
        .on("setPosixAclInheritanceEnabled", args -> {
          nameNode.conf.setBoolean(POSIX_ACLS, (Boolean) args[0]);
          cluster.restartNameNode(true);
          return null;
        })
        // TestQuota fails here just before it would clear this quota, which would break its other tests.
        .on("getYieldCount", args -> {
          nameNode.admin.setQuota("/", HdfsConstants.QUOTA_DONT_SET, HdfsConstants.QUOTA_RESET, null);
          throw new ServerInternals("FSDirectory.getYieldCount");
        })
        .on("getInodeMapSize", args -> nameNode.bean("FSNamesystem").getInt("FilesTotal"))
        .on("getRoot", args -> new InodeStubs(nameNode.admin).at("/"))
        .on("getBlockStoragePolicySuite", args -> BlockStoragePolicySuite.createDefaultSuite());
    // Only tests can allow nested snapshots in HDFS. Some do so without nesting any.
    Stub snapshotManager = new Stub()
        .on("setAllowNestedSnapshots", args -> null)
        .on("getNumSnapshottableDirs", args -> snapshottableDirs().size())
        .on("getSnapshottableDirs", args -> snapshottableDirs());
    Stub leaseManager = new Stub().on("getLease", args -> {
      if (args[0] instanceof INodeFile file && !file.isUnderConstruction()) {
        return null;
      }
      throw new ServerInternals("LeaseManager.getLease");
    });
    Stub editLog = new Stub().on("getLastWrittenTxId", args -> nameNode.lastTxId());
    Stub image = new Stub()
        .on("getEditLog", args -> editLog.of(FSEditLog.class))
        .on("getLastAppliedTxId getLastAppliedOrWrittenTxId", args -> nameNode.lastTxId());
    Stub tailer = new Stub().on("doTailEdits", args -> {
      cluster.awaitEdits(nameNode);
      return 0L;
    });
    return new Stub()
        .on("getFSImage", args -> image.of(FSImage.class))
        .on("getEditLogTailer", args -> tailer.of(EditLogTailer.class))
        .on("isInStandbyState", args -> nameNode.state() != HAServiceState.ACTIVE)
        .on("getFSDirectory", args -> directory.of(FSDirectory.class))
        .on("getSnapshotManager", args -> snapshotManager.of(SnapshotManager.class))
        .on("getSnapshottableDirListing", args -> rpcServer().getSnapshottableDirListing())
        .on("getNumFilesUnderConstruction",
            args -> (long) nameNode.admin.listOpenFiles(0, EnumSet.of(OpenFilesType.ALL_OPEN_FILES), "/").size())
        .on("getLeaseManager", args -> leaseManager.of(LeaseManager.class))
        .on("getAclStatus", args -> rpcServer().getAclStatus((String) args[0]))
        .on("getStoredBlock",
            args -> cluster.hadal.hasBlock(((Block) args[0]).getBlockName()) ? new Stub().of(BlockInfo.class) : null)
        .on("getBlockManager", args -> blockManager.of(BlockManager.class))
        .on("isInSafeMode", args -> nameNode.isInSafeMode())
        .on("enterSafeMode", args -> {
          if ((Boolean) args[0]) {
            throw new ServerInternals("FSNamesystem.enterSafeMode(resourcesLow)");
          }
          return rpcServer().setSafeMode(SafeModeAction.SAFEMODE_ENTER, false);
        })
        .on("leaveSafeMode", args -> rpcServer().setSafeMode(SafeModeAction.SAFEMODE_LEAVE, false))
        .on("saveNamespace", args -> rpcServer().saveNamespace((Long) args[0], (Long) args[1]))
        .on("getBlockLocations",
            args -> rpcServer().getBlockLocations((String) args[1], (Long) args[2], (Long) args[3]))
        .on("getBlockPoolId", args -> nameNode.bean("NameNodeInfo").getString("BlockPoolId"))
        .on("getProvider", args -> nameNode.keyProvider)
        .on("getNumEncryptionZones", args -> publish("NumEncryptionZones"))
        .on("getBlocksTotal", gauge("BlocksTotal"))
        .on("getFilesTotal", gauge("FilesTotal"))
        .on("getLastWrittenTransactionId", gauge("LastWrittenTransactionId"))
        .on("getPendingReplicationBlocks", gauge("PendingReplicationBlocks"))
        .on("getCorruptReplicaBlocks", gauge("CorruptBlocks"))
        .on("getMissingBlocksCount", gauge("MissingBlocks"))
        .of(FSNamesystem.class);
  }

  private Answer gauge(String name) {
    return args -> nameNode.bean("FSNamesystem").getLong(name);
  }

  /** Returns a gauge from JMX, and copies it to this JVM's metrics, where tests look next. */
  private int publish(String gauge) throws Exception {
    int value = nameNode.bean("FSNamesystem").getInt(gauge);
    MetricsSource source = (collector, all) -> collector.addRecord("FSNamesystem").addGauge(Interns.info(gauge, ""), value);
    DefaultMetricsSystem.instance().unregisterSource("FSNamesystem");
    DefaultMetricsSystem.instance().register("FSNamesystem", "", source);
    return value;
  }

  /** Tests only count these, so the type of the elements does not matter. */
  private List<?> snapshottableDirs() throws IOException {
    Object[] directories = nameNode.admin.getSnapshottableDirListing();
    return directories == null ? List.of() : List.of(directories);
  }

  DataNode dataNode(String node) {
    int port = cluster.hadal.port(node);
    return new Stub()
        .on("getDatanodeId", args -> report(port))
        .on("getDatanodeUuid", args -> report(port).getDatanodeUuid())
        .on("getDatanodeHostname", args -> report(port).getHostName())
        .on("getIpcPort", args -> report(port).getIpcPort())
        .on("getInfoPort", args -> cluster.hadal.httpPort(node))
        .on("getXferPort", args -> port)
        .on("getXferAddress", args -> new InetSocketAddress("127.0.0.1", port))
        .on("getDisplayName", args -> "127.0.0.1:" + port)
        .on("isDatanodeUp", args -> cluster.hadal.isRunning(node))
        // Tests iterate over these to trigger a heartbeat or a report, so wait for the next one.
        .on("getAllBpOs", args -> {
          cluster.triggerHeartbeats();
          return List.of();
        })
        .on("shutdown", args -> {
          cluster.stopNode(node);
          return null;
        })
        .of(DataNode.class);
  }

  private DatanodeInfo report(int port) throws IOException {
    return Arrays.stream(cluster.runningNameNodes().get(0).admin.getDatanodeReport(DatanodeReportType.ALL))
        .filter(datanode -> datanode.getXferPort() == port)
        .findFirst()
        .orElseThrow();
  }

  interface Answer {
    Object to(Object[] args) throws Throwable;
  }

  /** Creates stubs without Mockito, which takes several seconds to mock classes of this size. */
  static final class Stub {
    private static final Map<Class<?>, Class<?>> SUBCLASSES = new ConcurrentHashMap<>();

    private final Map<String, Answer> answers = new HashMap<>();

    /** @param methods method names, separated by spaces */
    Stub on(String methods, Answer answer) {
      for (String method : methods.split(" ")) {
        answers.put(method, answer);
      }
      return this;
    }

    <T> T of(Class<T> type) {
      on("toString", args -> type.getSimpleName());
      InvocationHandler handler = (self, method, args) -> {
        Answer answer = answers.get(method.getName());
        if (answer == null) {
          throw new ServerInternals(type.getSimpleName() + "." + method.getName());
        }
        return answer.to(args);
      };
      Object stub = ObjenesisHelper.newInstance(SUBCLASSES.computeIfAbsent(type, Stub::subclass));
      try {
        stub.getClass().getField("handler").set(stub, handler);
      } catch (ReflectiveOperationException e) {
        throw new IllegalStateException(e);
      }
      return type.cast(stub);
    }

    private static Class<?> subclass(Class<?> type) {
      return new ByteBuddy()
          .subclass(type, ConstructorStrategy.Default.NO_CONSTRUCTORS)
          .defineField("handler", InvocationHandler.class, Visibility.PUBLIC)
          .method(not(isDeclaredBy(Object.class)))
          .intercept(InvocationHandlerAdapter.toField("handler").withoutMethodCache())
          .make()
          // Use the same class loader, so that package-private methods are overridden too.
          .load(type.getClassLoader(), ClassLoadingStrategy.Default.INJECTION)
          .getLoaded();
    }
  }
}
