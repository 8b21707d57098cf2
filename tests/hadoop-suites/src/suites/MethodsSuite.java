package suites;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.net.HttpURLConnection;
import java.net.InetSocketAddress;
import java.net.URL;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Set;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.SafeModeAction;
import org.apache.hadoop.hdfs.DFSClient;
import org.apache.hadoop.hdfs.DFSTestUtil;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.MiniDFSCluster;
import org.apache.hadoop.hdfs.protocol.DatanodeID;
import org.apache.hadoop.hdfs.protocol.ErasureCodingPolicy;
import org.apache.hadoop.hdfs.protocol.ExtendedBlock;
import org.apache.hadoop.hdfs.protocol.LocatedBlock;
import org.apache.hadoop.hdfs.protocol.proto.ClientDatanodeProtocolProtos.ClientDatanodeProtocolService;
import org.apache.hadoop.hdfs.protocol.proto.ClientNamenodeProtocolProtos.ClientNamenodeProtocol;
import org.apache.hadoop.hdfs.protocol.proto.HdfsProtos.CryptoProtocolVersionProto;
import org.apache.hadoop.hdfs.protocolPB.ClientDatanodeProtocolPB;
import org.apache.hadoop.hdfs.protocolPB.ClientNamenodeProtocolPB;
import org.apache.hadoop.hdfs.protocolPB.PBHelperClient;
import org.apache.hadoop.hdfs.web.resources.DeleteOpParam;
import org.apache.hadoop.hdfs.web.resources.GetOpParam;
import org.apache.hadoop.hdfs.web.resources.HttpOpParam;
import org.apache.hadoop.hdfs.web.resources.PostOpParam;
import org.apache.hadoop.hdfs.web.resources.PutOpParam;
import org.apache.hadoop.io.erasurecode.ECSchema;
import org.apache.hadoop.ipc.ProtobufRpcEngine2;
import org.apache.hadoop.ipc.RPC;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.thirdparty.protobuf.Descriptors.FieldDescriptor;
import org.apache.hadoop.thirdparty.protobuf.Message;
import suites.Result.Outcome;

/**
 * Makes one call, as the superuser, to each RPC method and WebHDFS operation in Hadoop's jars.
 * A call passes if it succeeds and Java can decode the response. Other suites check the responses.
 */
final class MethodsSuite {
  private static final int FILE_LENGTH = 512;
  private static final String DEFAULT_POLICY = "RS-6-3-1024k";
  private static final ErasureCodingPolicy USER_POLICY = new ErasureCodingPolicy(new ECSchema("rs", 4, 2), 1 << 16);
  private static final Set<String> NEED_OPEN_FILE = Set.of("addBlock", "abandonBlock", "complete", "fsync",
      "getAdditionalDatanode", "updateBlockForPipeline", "updatePipeline", "getReplicaVisibleLength");
  private static final Set<String> OPTIONAL_FIELDS_TO_SET =
      Set.of("previous", "last", "username", "path", "src", "filename", "xAttr", "keyName");

  private final Worker worker;
  private final Configuration conf = new HdfsConfiguration();
  private final DistributedFileSystem fs;
  /** A new directory for each call, with the files {@code f} and {@code g}. */
  private String dir;
  /** The only block of {@code f}. */
  private LocatedBlock block;

  private MethodsSuite(Worker worker) throws Exception {
    this.worker = worker;
    conf.set("hadoop.security.key.provider.path", "jceks://file" + System.getProperty("test.build.dir") + "/keys.jks");
    MiniDFSCluster cluster = new MiniDFSCluster.Builder(conf).numDataNodes(1).build();
    DFSTestUtil.createKey("x", cluster, conf);
    fs = cluster.getFileSystem();
  }

  static void run(Worker worker) throws Exception {
    MethodsSuite suite = new MethodsSuite(worker);
    suite.callAll("namenode", ClientNamenodeProtocolPB.class, ClientNamenodeProtocol.BlockingInterface.class,
        suite.fs.getUri().getPort());
    for (HttpOpParam.Op[] operations : List.of(
        GetOpParam.Op.values(), PutOpParam.Op.values(), PostOpParam.Op.values(), DeleteOpParam.Op.values())) {
      for (HttpOpParam.Op operation : operations) {
        suite.callWebHdfs(operation);
      }
    }
    suite.callAll("datanode", ClientDatanodeProtocolPB.class, ClientDatanodeProtocolService.BlockingInterface.class,
        suite.fs.getDataNodeStats()[0].getIpcPort());
  }

  private void prepareFiles(String call) throws IOException {
    dir = "/" + call;
    for (String name : List.of("g", "f")) {
      FSDataOutputStream out = fs.create(new Path(dir, name));
      out.write(new byte[FILE_LENGTH]);
      if (name.equals("f") && NEED_OPEN_FILE.contains(call)) {
        out.hflush();
      } else {
        out.close();
      }
    }
    block = fs.getClient().getLocatedBlocks(dir + "/f", 0).get(0);
    block.getBlock().setNumBytes(FILE_LENGTH);
    if (call.equals("createEncryptionZone")) {
      fs.mkdirs(new Path(dir, "new"));
    }
    if (call.matches("(?i).*snapshot.*")) {
      fs.allowSnapshot(new Path(dir));
    }
    if (call.matches("(?i)(delete|rename|get)snapshot.*")) {
      fs.createSnapshot(new Path(dir), "x");
    }
    if (call.matches("(?i)(get|list|remove)xattrs?")) {
      fs.setXAttr(new Path(dir, "f"), "user.x", new byte[1]);
    }
    if (call.matches("(?i).*(ErasureCoding|EC)Policy")) {
      // An earlier call may have disabled or removed these policies.
      fs.enableErasureCodingPolicy(DEFAULT_POLICY);
      fs.addErasureCodingPolicies(new ErasureCodingPolicy[] {USER_POLICY});
      fs.setErasureCodingPolicy(new Path(dir), DEFAULT_POLICY);
    }
  }

  private void callAll(String node, Class<?> protocol, Class<?> service, int port) throws Exception {
    RPC.setProtocolEngine(conf, protocol, ProtobufRpcEngine2.class);
    List<Method> methods = new ArrayList<>(List.of(service.getMethods()));
    methods.sort(Comparator.comparing((Method method) -> method.getName().equals("shutdownDatanode"))
        .thenComparing(Method::getName));
    for (Method method : methods) {
      String call = method.getName();
      String name = "methods#" + node + "." + call;
      if (!worker.shouldRun(name)) {
        continue;
      }
      worker.begin(name);
      prepareFiles(call);
      Object proxy = RPC.getProxy(protocol, 1, new InetSocketAddress("localhost", port), caller(call), conf,
          javax.net.SocketFactory.getDefault());
      fs.setSafeMode(call.equals("saveNamespace") ? SafeModeAction.ENTER : SafeModeAction.GET);
      try {
        var request = (Message.Builder) method.getParameterTypes()[1].getMethod("newBuilder").invoke(null);
        method.invoke(proxy, null, fill(request, call));
        worker.record(name, Outcome.PASSED, "");
      } catch (InvocationTargetException e) {
        worker.fail(name, e.getCause());
      }
      fs.setSafeMode(SafeModeAction.LEAVE);
      RPC.stopProxy(proxy);
    }
  }

  /** Hadoop's client authenticates with the block token when it requests a replica's length. */
  private UserGroupInformation caller(String call) throws IOException {
    if (!call.equals("getReplicaVisibleLength")) {
      return UserGroupInformation.getCurrentUser();
    }
    UserGroupInformation user = UserGroupInformation.createRemoteUser(block.getBlock().getLocalBlock().toString());
    user.addToken(block.getBlockToken());
    return user;
  }

  /** Fills a request with plausible values, chosen by field name. */
  private Message fill(Message.Builder message, String call) throws IOException {
    for (FieldDescriptor field : message.getDescriptorForType().getFields()) {
      if (field.isRepeated()) {
        Object element = element(field);
        if (element != null) {
          message.addRepeatedField(field, element);
        }
      } else if (field.isRequired() || OPTIONAL_FIELDS_TO_SET.contains(field.getName()) || call.equals("setXAttr")) {
        message.setField(field, value(message, field, call));
      }
    }
    return message.build();
  }

  private Object element(FieldDescriptor field) {
    return switch (field.getName()) {
      case "srcs" -> dir + "/g";
      case "paths" -> dir;
      case "newNodes" -> PBHelperClient.convert((DatanodeID) block.getLocations()[0]);
      case "existings" -> PBHelperClient.convert(block.getLocations()[0]);
      case "storageIDs", "existingStorageUuids" -> block.getStorageIDs()[0];
      case "cryptoProtocolVersion" -> CryptoProtocolVersionProto.ENCRYPTION_ZONES.getValueDescriptor();
      case "types" -> field.getEnumType().getValues().get(0);
      default -> null;
    };
  }

  private Object value(Message.Builder message, FieldDescriptor field, String call) throws IOException {
    String name = field.getName();
    return switch (field.getJavaType()) {
      case STRING -> string(name, call);
      case INT -> name.equals("perm") ? 0755 : 1;
      case LONG -> switch (name) {
        case "blockSize" -> 1L << 20;
        case "txid" -> fs.getClient().getNamenode().getCurrentEditLogTxid();
        case "lastBlockLength" -> (long) FILE_LENGTH;
        default -> name.matches("length|bandwidth|.*Quota") ? 1L << 24 : 0L;
      };
      case BOOLEAN -> name.matches("createParent|recursive");
      case ENUM -> field.getEnumType().getValues().get(0);
      case MESSAGE -> field.getMessageType().getName().equals("ExtendedBlockProto")
          ? PBHelperClient.convert(name.equals("newBlock") ? blockWithNewStamp() : block.getBlock())
          : fill(message.newBuilderForField(field), call);
      default -> field.getDefaultValue();
    };
  }

  private String string(String field, String call) {
    return switch (field) {
      case "src" -> {
        if (call.matches("create|mkdirs|createEncryptionZone")) {
          yield dir + "/new";
        }
        yield call.matches(".*(Erasure|Zone|Quota|Listing).*") ? dir : dir + "/f";
      }
      case "trg" -> dir + "/f";
      case "filename" -> call.equals("metaSave") ? "meta.txt" : dir + "/f";
      case "dst", "link" -> dir + "/new";
      case "path", "snapshotRoot" -> dir;
      case "clientName", "holder", "client" -> fs.getClient().getClientName();
      case "snapshotNewName" -> "y";
      case "toSnapshot" -> "";
      case "policyName" -> "HOT";
      case "ecPolicyName" -> USER_POLICY.getName();
      default -> "x";
    };
  }

  private ExtendedBlock blockWithNewStamp() throws IOException {
    DFSClient client = fs.getClient();
    return client.getNamenode().updateBlockForPipeline(block.getBlock(), client.getClientName()).getBlock();
  }

  private void callWebHdfs(HttpOpParam.Op operation) throws IOException {
    String op = operation.toString();
    String name = "methods#webhdfs." + op;
    if (op.equals("NULL") || !worker.shouldRun(name)) {
      return;
    }
    worker.begin(name);
    prepareFiles(op);
    String path = dir + "/f";
    if (op.matches("CREATE|MKDIRS|CREATESYMLINK")) {
      path = dir + "/new";
    } else if (op.matches("LISTSTATUS.*|.*SNAPSHOT.*|.*ECPOLICY|SETQUOTA.*|GETTRASHROOTS")) {
      path = dir;
    }
    URL url = new URL("http://%s/webhdfs/v1%s?op=%s&user.name=%s%s".formatted(
        conf.get("dfs.namenode.http-address"), path, op, System.getProperty("user.name"), parameters(op)));
    HttpURLConnection http = (HttpURLConnection) url.openConnection();
    http.setRequestMethod(operation.getType().name());
    int status = http.getResponseCode();
    if (status < 400) {
      worker.record(name, Outcome.PASSED, "");
    } else {
      InputStream body = http.getErrorStream();
      worker.record(name, Outcome.FAILED, status + " " + (body == null ? "" : new String(body.readAllBytes())));
    }
    http.disconnect();
  }

  private String parameters(String op) {
    return switch (op) {
      case "RENAME", "CREATESYMLINK" -> "&destination=" + dir + "/other";
      case "CONCAT" -> "&sources=" + dir + "/g";
      case "TRUNCATE" -> "&newlength=0";
      case "SETOWNER" -> "&owner=x";
      case "SETREPLICATION" -> "&replication=1";
      case "CHECKACCESS" -> "&fsaction=r--";
      case "SETSTORAGEPOLICY" -> "&storagepolicy=HOT";
      case "SETXATTR", "REMOVEXATTR" -> "&xattr.name=user.x&flag=CREATE";
      case "GETXATTRS" -> "&encoding=TEXT";
      case "DELETESNAPSHOT" -> "&snapshotname=x";
      case "RENAMESNAPSHOT" -> "&oldsnapshotname=x&snapshotname=y";
      case "GETSNAPSHOTDIFF", "GETSNAPSHOTDIFFLISTING" -> "&oldsnapshotname=x&snapshotname=";
      case "SETQUOTA" -> "&namespacequota=100";
      case "SETQUOTABYSTORAGETYPE" -> "&storagetype=SSD&storagespacequota=100";
      case "SETACL", "MODIFYACLENTRIES" -> "&aclspec=user::rwx,group::r--,other::r--";
      case "REMOVEACLENTRIES" -> "&aclspec=user:x:";
      default -> op.endsWith("ECPOLICY") ? "&ecpolicy=" + DEFAULT_POLICY : "";
    };
  }
}
