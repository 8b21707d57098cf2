package org.apache.hadoop.hdfs;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.net.InetSocketAddress;
import java.net.URL;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.hadoop.crypto.CryptoProtocolVersion;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.DatanodeInfo;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.DatanodeReportType;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.SafeModeAction;
import org.apache.hadoop.hdfs.server.blockmanagement.BlockManager;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.hdfs.server.namenode.FSDirectory;
import org.apache.hadoop.hdfs.server.namenode.FSNamesystem;
import org.apache.hadoop.hdfs.server.namenode.NameNode;
import org.apache.hadoop.hdfs.server.protocol.NamenodeProtocols;
import org.apache.hadoop.ipc.Client;
import org.apache.hadoop.ipc.RPC;
import org.apache.hadoop.ipc.RemoteException;
import org.apache.hadoop.ipc.Server;
import org.apache.hadoop.security.UserGroupInformation;
import org.codehaus.jettison.json.JSONException;
import org.codehaus.jettison.json.JSONObject;
import org.mockito.MockMakers;
import org.mockito.Mockito;
import org.mockito.stubbing.Answer;
import suites.Hints.ServerInternals;

/**
 * Stubs for the server objects that tests get from MiniDFSCluster. They answer what a client can
 * learn over RPC or JMX. Every other method throws {@link ServerInternals}.
 */
final class ServerStubs {
  /** Above any call ID that the real client reaches during a test. */
  private static final int SIMULATED_CALL_IDS = 1 << 30;

  private final MiniDFSCluster cluster;

  ServerStubs(MiniDFSCluster cluster) {
    this.cluster = cluster;
  }

  /** In Hadoop these are direct calls. Here, the ones that ClientProtocol has go over the wire. */
  NamenodeProtocols rpcServer() {
    Class<?>[] interfaces = {NamenodeProtocols.class};
    return (NamenodeProtocols) Proxy.newProxyInstance(getClass().getClassLoader(), interfaces, (self, method, args) -> {
      if (method.getDeclaringClass() == Object.class) {
        return method.invoke(this, args);
      }
      if (method.getDeclaringClass() != ClientProtocol.class) {
        throw new ServerInternals("NamenodeProtocols." + method.getName());
      }
      // A direct call may omit the crypto protocol versions, but the RPC translator requires them.
      if (method.getName().equals("create") && args[7] == null) {
        args[7] = CryptoProtocolVersion.supported();
      }
      ClientProtocol remote = cluster.connect(UserGroupInformation.getCurrentUser());
      // Tests of the retry cache simulate a retry by setting the server's current call ID.
      if (Server.getCallId() >= 0) {
        Client.setCallIdAndRetryCountUnprotected(SIMULATED_CALL_IDS + Server.getCallId(), 1, null);
      }
      try {
        return method.invoke(remote, args);
      } catch (InvocationTargetException e) {
        throw e.getCause() instanceof RemoteException error ? error.unwrapRemoteException() : e.getCause();
      } finally {
        RPC.stopProxy(remote);
      }
    });
  }

  NameNode nameNode() {
    return new Stub()
        .on("getRpcServer", call -> rpcServer())
        .on("getNamesystem", call -> namesystem())
        .on("getNameNodeAddress getServiceRpcAddress", call -> cluster.nameNodeAddress())
        .on("getHostAndPort getNameNodeAddressHostPortString getClientNamenodeAddress",
            call -> cluster.getURI().getAuthority())
        .on("getHttpAddress", call -> new InetSocketAddress("localhost", cluster.httpPort()))
        .on("getConf", call -> cluster.getConfiguration(0))
        .on("isInSafeMode", call -> cluster.isInSafeMode())
        .of(NameNode.class);
  }

  FSNamesystem namesystem() {
    // Tests wait for HDFS's queue of deleted blocks to drain. Hadal has no such queue.
    Stub blockManager = new Stub().on("getMarkedDeleteQueue", call -> new ConcurrentLinkedQueue<>());
    return new Stub()
        .on("getFSDirectory", call -> new Stub().of(FSDirectory.class))
        .on("getBlockManager", call -> blockManager.of(BlockManager.class))
        .on("isInSafeMode", call -> cluster.isInSafeMode())
        .on("enterSafeMode", call -> {
          if (call.<Boolean>getArgument(0)) {
            throw new ServerInternals("FSNamesystem.enterSafeMode(resourcesLow)");
          }
          return rpcServer().setSafeMode(SafeModeAction.SAFEMODE_ENTER, false);
        })
        .on("leaveSafeMode", call -> rpcServer().setSafeMode(SafeModeAction.SAFEMODE_LEAVE, false))
        .on("saveNamespace", call -> rpcServer().saveNamespace(call.getArgument(0), call.getArgument(1)))
        .on("getBlockLocations",
            call -> rpcServer().getBlockLocations(call.getArgument(1), call.getArgument(2), call.getArgument(3)))
        .on("getBlockPoolId", call -> bean("NameNodeInfo").getString("BlockPoolId"))
        .on("getBlocksTotal", call -> bean("FSNamesystem").getLong("BlocksTotal"))
        .on("getFilesTotal", call -> bean("FSNamesystem").getLong("FilesTotal"))
        .of(FSNamesystem.class);
  }

  DataNode dataNode(String node) {
    int port = cluster.hadal.port(node);
    return new Stub()
        .on("getDatanodeId", call -> report(port))
        .on("getDatanodeUuid", call -> report(port).getDatanodeUuid())
        .on("getDatanodeHostname", call -> report(port).getHostName())
        .on("getIpcPort", call -> report(port).getIpcPort())
        .on("getXferPort", call -> port)
        .on("getXferAddress", call -> new InetSocketAddress("127.0.0.1", port))
        .on("getDisplayName", call -> "127.0.0.1:" + port)
        .on("isDatanodeUp", call -> cluster.hadal.isRunning(node))
        .on("shutdown", call -> {
          cluster.stopNode(node);
          return null;
        })
        .of(DataNode.class);
  }

  private DatanodeInfo report(int port) throws IOException {
    return Arrays.stream(cluster.admin.getDatanodeReport(DatanodeReportType.ALL))
        .filter(datanode -> datanode.getXferPort() == port)
        .findFirst()
        .orElseThrow();
  }

  private JSONObject bean(String name) throws IOException, JSONException {
    URL url = new URL(cluster.getHttpUri(0) + "/jmx?qry=Hadoop:service=NameNode,name=" + name);
    try (InputStream body = url.openStream()) {
      return new JSONObject(new String(body.readAllBytes())).getJSONArray("beans").getJSONObject(0);
    }
  }

  private static final class Stub {
    private final Map<String, Answer<?>> answers = new HashMap<>();

    /** @param methods method names, separated by spaces */
    Stub on(String methods, Answer<?> answer) {
      for (String method : methods.split(" ")) {
        answers.put(method, answer);
      }
      return this;
    }

    <T> T of(Class<T> type) {
      on("toString", call -> type.getSimpleName());
      on("finalize", call -> null);
      // Subclassing is much faster than the default, which rewrites these very large classes.
      return Mockito.mock(type, Mockito.withSettings().mockMaker(MockMakers.SUBCLASS).stubOnly().defaultAnswer(call -> {
        Answer<?> answer = answers.get(call.getMethod().getName());
        if (answer == null) {
          throw new ServerInternals(type.getSimpleName() + "." + call.getMethod().getName());
        }
        return answer.answer(call);
      }));
    }
  }
}
