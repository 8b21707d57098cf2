import java.io.File;
import java.net.URI;
import java.nio.file.Files;
import java.security.PrivilegedExceptionAction;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.FsShell;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.tools.DelegationTokenFetcher;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.util.ToolRunner;

/** Tests Hadoop's tools on a secure cluster, as alice, who may impersonate only bob. */
public final class Secure extends Case {
  public static void main(String[] arguments) {
    run(arguments, Map.of(
        "shell", withEachScheme(Secure::shellCopiesFiles),
        "open-file", withEachScheme(Secure::openFileIsReadable),
        "proxy", withEachScheme(Secure::onlyListedUsersAreImpersonated),
        "fetch", withEachScheme(root -> fetchdt(root, root.getScheme(), "--renewer=alice")),
        "renew", withEachScheme(Secure::tokenIsRenewedUntilCancelled),
        "token-only", Secure::tokenCannotFetchTokens));
  }

  private interface SchemeCase {
    void run(URI root) throws Exception;
  }

  private static Action withEachScheme(SchemeCase test) {
    return () -> {
      String nameservice = FileSystem.getDefaultUri(new HdfsConfiguration()).getAuthority();
      for (String scheme : List.of("hdfs", "swebhdfs")) {
        test.run(new URI(scheme, nameservice, "/", null));
      }
    };
  }

  private static void shellCopiesFiles(URI root) throws Exception {
    byte[] content = content(0, MIB + 1000);
    Files.write(new File("content").toPath(), content);
    dfs(root, "-mkdir -p /shell");
    dfs(root, "-Ddfs.blocksize=" + MIB + " -put -f content /shell/a");
    dfs(root, "-get -f /shell/a back");
    check(Arrays.equals(content, Files.readAllBytes(new File("back").toPath())), "wrong content from " + root);
    dfs(root, "-appendToFile content /shell/a");
    dfs(root, "-checksum /shell/a");
    dfs(root, "-ls /shell");
    Path path = new Path("/shell/a");
    checkEquals(connect().getFileChecksum(path), open(root).getFileChecksum(path), "checksum from " + root);
    checkEquals("alice", open(root).getFileStatus(path).getOwner(), "owner");
    dfs(root, "-rm -r -skipTrash /shell");
  }

  /** To learn the length, the reader logs in to a DataNode's RPC server with its block token. */
  private static void openFileIsReadable(URI root) throws Exception {
    Path path = new Path("/open");
    try (var out = create(connect(), path, 3)) {
      // Only the first flush is reported to the NameNode.
      for (int length : new int[] {100, 900}) {
        extend(out, length);
        out.hflush();
      }
      checkContent(open(root), path, 1000);
    }
  }

  private static void onlyListedUsersAreImpersonated(URI root) throws Exception {
    Path path = new Path("/proxy-" + root.getScheme());
    String refusal = checkFails("acting as eve", () -> writeAs("eve", root, path)).toString();
    check(refusal.contains("not allowed to impersonate eve"), "unexpected refusal: " + refusal);
    writeAs("bob", root, path);
    checkEquals("bob", connect().getFileStatus(path).getOwner(), "owner of " + path);
  }

  private static void tokenIsRenewedUntilCancelled(URI root) throws Exception {
    for (String option : List.of("--renewer=alice", "--print", "--renew", "--cancel")) {
      fetchdt(root, "cancelled", option);
    }
    checkFails("renewing a cancelled token", () -> fetchdt(root, "cancelled", "--renew"));
  }

  private static void tokenCannotFetchTokens() throws Exception {
    check(!UserGroupInformation.getLoginUser().hasKerberosCredentials(), "the client has a ticket");
    checkFails("fetching a token with a token", () -> connect().getDelegationToken("alice"));
  }

  private static void writeAs(String user, URI root, Path path) throws Exception {
    UserGroupInformation.createProxyUser(user, UserGroupInformation.getLoginUser())
        .doAs((PrivilegedExceptionAction<Void>) () -> {
          write(open(root), path, 1000);
          return null;
        });
  }

  private static FileSystem open(URI root) throws Exception {
    return FileSystem.get(root, new HdfsConfiguration());
  }

  private static void dfs(URI root, String command) throws Exception {
    String line = "-fs " + root + " " + command;
    checkEquals(0, ToolRunner.run(new HdfsConfiguration(), new FsShell(), line.split(" ")), "exit code of " + line);
  }

  /** Runs {@code hdfs fetchdt} on the local file NAME.token. */
  private static void fetchdt(URI root, String name, String option) throws Exception {
    DelegationTokenFetcher.main(new String[] {"-fs", root.toString(), option, name + ".token"});
  }
}
