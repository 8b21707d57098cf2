import static org.junit.platform.engine.TestExecutionResult.Status.ABORTED;
import static org.junit.platform.engine.TestExecutionResult.Status.SUCCESSFUL;

import java.util.Arrays;
import java.util.regex.Pattern;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.contract.*;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.TestSource;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs Hadoop's file system contract tests, or those that match CASES, through S3A. Hadoop does not
 * publish its own subclasses for S3A.
 */
public class S3aContract extends AbstractBondedFSContract {
  /** How S3A behaves, whichever server it uses. */
  private static final String[] CAPABILITIES = {
    "is-blobstore", "is-case-sensitive", "create-visibility-delayed", "rename-creates-dest-dirs",
    "rename-remove-dest-if-empty-dir", "supports-getfilestatus", "supports-seek", "supports-seek-on-closed-file",
    "rejects-seek-past-eof", "supports-strict-exceptions", "supports-unbuffer", "test.root-tests-enabled",
  };

  private S3aContract(Configuration conf) {
    super(conf);
    conf.set("fs.contract.test.fs.s3a", "s3a://" + System.getenv("BUCKET"));
    conf.set("fs.s3a.endpoint", System.getenv("AWS_ENDPOINT_URL"));
    conf.set("fs.s3a.endpoint.region", System.getenv("AWS_REGION"));
    conf.setBoolean("fs.s3a.path.style.access", true);
    conf.set("hadoop.tmp.dir", System.getProperty("java.io.tmpdir"));
    for (String capability : CAPABILITIES) {
      conf.setBoolean("fs.contract." + capability, true);
    }
  }

  @Override
  public String getScheme() {
    return "s3a";
  }

  public static void main(String[] args) {
    Pattern selected = Pattern.compile(System.getenv().getOrDefault("CASES", ""));
    PostDiscoveryFilter filter = test -> FilterResult.includedIf(selected.matcher(name(test.getSource().orElse(null))).find());
    var classes = Arrays.stream(S3aContract.class.getDeclaredClasses()).map(DiscoverySelectors::selectClass).toList();
    LauncherFactory.create().execute(LauncherDiscoveryRequestBuilder.request().selectors(classes).filters(filter).build(), new Reporter());
    System.exit(0);
  }

  private static String name(TestSource source) {
    return source instanceof MethodSource method
        ? method.getJavaClass().getSimpleName() + "." + method.getMethodName()
        : String.valueOf(source);
  }

  private static class Reporter implements TestExecutionListener {
    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
      report(test, "skipped", reason);
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
      if (result.getStatus() != SUCCESSFUL) {
        Throwable cause = result.getThrowable().orElseThrow();
        cause.printStackTrace();
        report(test, result.getStatus() == ABORTED ? "skipped" : "failed", cause.toString());
      } else if (test.isTest()) {
        report(test, "passed", "");
      }
    }

    private void report(TestIdentifier test, String result, String message) {
      System.out.println(String.join("\t", "\nRESULT", name(test.getSource().orElse(null)), result, message.replaceAll("\\s+", " ")));
    }
  }

  public static class BulkDelete extends AbstractContractBulkDeleteTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class ContentSummary extends AbstractContractContentSummaryTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class CopyFromLocal extends AbstractContractCopyFromLocalTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class Create extends AbstractContractCreateTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class Delete extends AbstractContractDeleteTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class Etag extends AbstractContractEtagTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class GetFileStatus extends AbstractContractGetFileStatusTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class Mkdir extends AbstractContractMkdirTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class MultipartUploader extends AbstractContractMultipartUploaderTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
    @Override protected int partSizeInBytes() { return 5 << 20; }
    @Override protected int getTestPayloadCount() { return 3; }
    @Override protected boolean supportsConcurrentUploadsToSamePath() { return true; }
    // As on AWS, completing an upload twice succeeds.
    @Override protected boolean finalizeConsumesUploadIdImmediately() { return false; }
  }

  public static class Open extends AbstractContractOpenTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class Rename extends AbstractContractRenameTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class RootDirectory extends AbstractContractRootDirectoryTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class Seek extends AbstractContractSeekTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }

  public static class Unbuffer extends AbstractContractUnbufferTest {
    @Override protected AbstractFSContract createContract(Configuration conf) { return new S3aContract(conf); }
  }
}
