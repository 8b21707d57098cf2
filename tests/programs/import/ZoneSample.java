import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.IOException;
import java.security.PrivilegedExceptionAction;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.crypto.key.KeyProvider;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.SafeModeAction;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.server.namenode.NameNode;
import org.apache.hadoop.security.UserGroupInformation;

/**
 * Runs Apache HDFS with Kerberos in this JVM, to make a sample in which alice uses encryption zones.
 *
 * <p>Usage: {@code ZoneSample DIRECTORY KEYTAB_DIRECTORY KMS_URI}
 */
final class ZoneSample extends Case {
  /** Spans two blocks, and ends within an AES block. */
  static final int LENGTH = MIB + 1001;
  /** Starts every line of every file, so that a search finds any leaked fragment. */
  static final String MARKER = "for alice's eyes only, at ";
  /** The key of each zone. */
  static final Map<String, String> ZONES = Map.of("/outer", "aes128", "/outer/nested", "aes256");
  /** The key version of each file. */
  static final Map<String, String> FILES = Map.of(
      "/outer/first", "aes128@0",
      "/outer/rolled", "aes128@1",
      "/outer/striped/file", "aes128@0",
      "/outer/nested/file", "aes256@0",
      "/outer/.snapshot/s/replaced", "aes128@0",
      "/outer/.snapshot/s/deleted-zone/file", "aes256@0",
      "/outer/replaced", "aes128@1");

  public static void main(String[] args) {
    run(new String[] {"make"}, Map.of("make", () -> make(args[0], args[1], args[2])));
  }

  /** Returns this range of the text that all files contain. */
  static byte[] plaintext(int from, int to) {
    StringBuilder text = new StringBuilder();
    for (int offset = 0; offset < to; offset = text.length()) {
      text.append(MARKER).append(offset).append('\n');
    }
    return Arrays.copyOfRange(text.toString().getBytes(US_ASCII), from, to);
  }

  private static void make(String directory, String keytabs, String kmsUri) throws Exception {
    Configuration conf = LocalHdfs.configuration();
    conf.set("hadoop.security.authentication", "kerberos");
    conf.set("hadoop.security.key.provider.path", kmsUri);
    // The nodes share this JVM's login, and therefore one principal.
    for (String role : List.of("namenode", "datanode")) {
      conf.set("dfs." + role + ".kerberos.principal", "nn/localhost@HADAL.TEST");
      conf.set("dfs." + role + ".keytab.file", keytabs + "/hadal.keytab");
    }
    conf.set("dfs.web.authentication.kerberos.principal", "HTTP/localhost@HADAL.TEST");
    conf.set("dfs.data.transfer.protection", "authentication");
    conf.setBoolean("dfs.block.access.token.enable", true);
    conf.setBoolean("ignore.secure.ports.for.testing", true);
    conf.set("hadoop.user.group.static.mapping.overrides", "alice=supergroup");
    UserGroupInformation.setConfiguration(conf);
    NameNode namenode = LocalHdfs.start(conf, directory, 3);
    PrivilegedExceptionAction<Void> populate = () -> {
      populate((DistributedFileSystem) FileSystem.get(conf), namenode);
      return null;
    };
    UserGroupInformation.loginUserFromKeytabAndReturnUGI("alice", keytabs + "/alice.keytab").doAs(populate);
    namenode.stop();
  }

  private static void populate(DistributedFileSystem fs, NameNode namenode) throws Exception {
    for (int bits : List.of(128, 256)) {
      fs.getKeyProvider().createKey("aes" + bits, KeyProvider.options(fs.getConf()).setBitLength(bits));
    }
    fs.setOwner(new Path("/"), "alice", null);
    createZone(fs, "/outer", "aes128");
    createZone(fs, "/outer/nested", "aes256");
    createZone(fs, "/outer/deleted-zone", "aes256");
    fs.enableErasureCodingPolicy("XOR-2-1-1024k");
    fs.mkdirs(new Path("/outer/striped"));
    fs.setErasureCodingPolicy(new Path("/outer/striped"), "XOR-2-1-1024k");
    put(fs, "/outer/first", "/outer/replaced", "/outer/striped/file", "/outer/nested/file", "/outer/deleted-zone/file");
    fs.allowSnapshot(new Path("/outer"));
    fs.createSnapshot(new Path("/outer"), "s");
    fs.delete(new Path("/outer/deleted-zone"), true);
    fs.getKeyProvider().rollNewVersion("aes128");
    namenode.getNamesystem().getProvider().drain("aes128");
    put(fs, "/outer/rolled", "/outer/replaced");
    checkKeyVersions(fs);
    fs.setSafeMode(SafeModeAction.ENTER);
    fs.saveNamespace();
  }

  static void checkKeyVersions(DistributedFileSystem fs) throws IOException {
    for (String path : FILES.keySet()) {
      checkEquals(FILES.get(path), fs.getFileEncryptionInfo(new Path(path)).getEzKeyVersionName(), "key of " + path);
    }
  }

  private static void createZone(DistributedFileSystem fs, String path, String key) throws IOException {
    fs.mkdirs(new Path(path));
    fs.createEncryptionZone(new Path(path), key);
  }

  private static void put(FileSystem fs, String... paths) throws IOException {
    for (String path : paths) {
      try (var out = create(fs, new Path(path), 3)) {
        out.write(plaintext(0, LENGTH));
      }
    }
  }
}
