import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.security.UserGroupInformation;

/**
 * Runs Apache HDFS with the security settings of Hadal's clients. The arguments are its directory
 * and the first of two ports.
 */
public final class ApacheNameservice {
  public static void main(String[] arguments) throws Exception {
    int port = Integer.parseInt(arguments[1]);
    Configuration conf = LocalHdfs.configuration();
    conf.set("fs.defaultFS", "hdfs://127.0.0.1:" + port);
    conf.set("dfs.namenode.http-address", "127.0.0.1:" + (port + 1));
    conf.set("dfs.heartbeat.interval", "1s");
    // These describe Hadal.
    for (String key : List.of("dfs.nameservices", "dfs.domain.socket.path")) {
      conf.set(key, "");
    }
    conf.setBoolean("dfs.client.read.shortcircuit", false);
    if (UserGroupInformation.isSecurityEnabled()) {
      // The nodes share this JVM's login, and therefore one principal.
      for (String role : List.of("namenode", "datanode")) {
        conf.set("dfs." + role + ".kerberos.principal", "nn/localhost@HADAL.TEST");
        conf.set("dfs." + role + ".keytab.file", "cluster/keytabs/hadal.keytab");
      }
      conf.set("dfs.web.authentication.kerberos.principal", "HTTP/localhost@HADAL.TEST");
      conf.set("dfs.http.policy", "HTTP_ONLY");
      conf.setBoolean("dfs.block.access.token.enable", true);
      conf.setBoolean("ignore.secure.ports.for.testing", true);
    }
    LocalHdfs.start(conf, arguments[0], 1).join();
  }
}
