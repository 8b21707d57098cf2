package org.apache.hadoop.hdfs;

import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URL;
import java.security.PrivilegedExceptionAction;
import java.util.concurrent.atomic.LongAccumulator;
import javax.net.SocketFactory;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.crypto.key.KeyProviderCryptoExtension;
import org.apache.hadoop.ha.HAServiceProtocol;
import org.apache.hadoop.ha.HAServiceProtocol.HAServiceState;
import org.apache.hadoop.ha.protocolPB.HAServiceProtocolClientSideTranslatorPB;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.HdfsConstants.SafeModeAction;
import org.apache.hadoop.ipc.ProtobufRpcEngine2;
import org.apache.hadoop.ipc.RPC;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.protocolPB.RefreshUserMappingsProtocolClientSideTranslatorPB;
import org.apache.hadoop.security.protocolPB.RefreshUserMappingsProtocolPB;
import org.codehaus.jettison.json.JSONException;
import org.codehaus.jettison.json.JSONObject;
import suites.HadalCluster;
import suites.KeyStoreKms;

/** The stand-in's own connections to one of Hadal's NameNodes. They never fail over. */
final class RemoteNameNode {
  /** The configuration for the stand-in's own calls, which must not depend on the test's client settings. */
  static final Configuration ADMIN_CONF = new HdfsConfiguration();

  static {
    ADMIN_CONF.setInt("ipc.client.connect.max.retries", 0);
    ADMIN_CONF.set("dfs.namenode.kerberos.principal.pattern", "*");
    ADMIN_CONF.set("hadoop.security.service.user.name.key.pattern", "*");
    RPC.setProtocolEngine(ADMIN_CONF, RefreshUserMappingsProtocolPB.class, ProtobufRpcEngine2.class);
  }

  final String id;
  /** The test's configuration for this node. Changes take effect when the node restarts. */
  final Configuration conf;
  final int port;
  final int httpPort;
  /** Makes calls as the superuser. */
  final ClientProtocol admin;
  /** Null unless the test configures a key provider. */
  final KeyProviderCryptoExtension keyProvider;
  private final HadalCluster hadal;
  private final UserGroupInformation superuser;

  RemoteNameNode(HadalCluster hadal, String id, Configuration conf, UserGroupInformation superuser) throws IOException {
    this.hadal = hadal;
    this.id = id;
    this.conf = conf;
    this.superuser = superuser;
    port = hadal.port(id);
    httpPort = hadal.httpPort(id);
    admin = connect(superuser);
    // HA tests create the same key once per NameNode, and then use only the first NameNode's.
    KeyStoreKms keyStore = id.equals(hadal.nameNodes().get(0)) ? KeyStoreKms.of(conf) : null;
    keyProvider = keyStore == null ? DFSUtil.createKeyProviderCryptoExtension(conf) : keyStore.provider;
  }

  InetSocketAddress address() { return new InetSocketAddress("localhost", port); }
  URI uri() { return URI.create("hdfs://localhost:" + port); }
  String httpUri() { return "http://localhost:" + httpPort; }
  boolean isRunning() { return hadal.isRunning(id); }
  boolean isInSafeMode() throws IOException { return admin.setSafeMode(SafeModeAction.SAFEMODE_GET, false); }
  HAServiceState state() throws IOException { return isRunning() ? admin.getHAServiceState() : HAServiceState.STOPPING; }
  void disconnect() { RPC.stopProxy(admin); }

  /** Observers need a state ID. Tests allow standby reads to inspect a standby, which then becomes an observer. */
  boolean sendsStateId() { return HAUtil.shouldAllowStandbyReads(conf) || conf.getBoolean("dfs.namenode.state.context.enabled", false); }

  ClientProtocol connect(UserGroupInformation user) throws IOException {
    ClientGSIContext stateId = sendsStateId() ? new ClientGSIContext(new LongAccumulator(Math::max, 0)) : null;
    return NameNodeProxiesClient.createProxyWithAlignmentContext(address(), ADMIN_CONF, user, false, null, stateId);
  }

  /** Hadoop shares connections per user object, so a new one avoids a connection from before a restart. */
  HAServiceProtocol connectHa() throws IOException, InterruptedException {
    PrivilegedExceptionAction<HAServiceProtocol> connect =
        () -> new HAServiceProtocolClientSideTranslatorPB(address(), ADMIN_CONF);
    return UserGroupInformation.createRemoteUser(superuser.getUserName()).doAs(connect);
  }

  void refreshGroups() throws IOException {
    RefreshUserMappingsProtocolPB proxy =
        RPC.getProxy(RefreshUserMappingsProtocolPB.class, 1, address(), superuser, ADMIN_CONF, SocketFactory.getDefault());
    try (var nameNode = new RefreshUserMappingsProtocolClientSideTranslatorPB(proxy)) {
      nameNode.refreshUserToGroupsMappings();
    }
  }

  /** Returns the ID of the last edit that this node has applied. */
  long lastTxId() throws IOException {
    try {
      return new JSONObject(bean("NameNodeInfo").getString("JournalTransactionInfo")).getLong("LastAppliedOrWrittenTxId");
    } catch (JSONException e) {
      throw new IOException(e);
    }
  }

  JSONObject bean(String name) throws IOException, JSONException {
    URL url = new URL(httpUri() + "/jmx?qry=Hadoop:service=NameNode,name=" + name);
    try (InputStream body = url.openStream()) {
      return new JSONObject(new String(body.readAllBytes())).getJSONArray("beans").getJSONObject(0);
    }
  }

  /**
   * After a NameNode restart, the next call on the test's old connection fails. This method makes that
   * call, so that the test never sees the failure. Hadoop's MiniDFSCluster has the same effect, because
   * it uses the test's connection to wait for the NameNode.
   */
  void dropStaleConnection() {
    try (DFSClient client = new DFSClient(address(), conf)) {
      client.exists("/");
    } catch (IOException expected) {
      // The next call reconnects.
    }
  }
}
