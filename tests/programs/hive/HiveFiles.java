import java.util.Map;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.hive.common.FileUtils;
import org.apache.hadoop.hive.conf.HiveConf;
import org.apache.hadoop.hive.ql.io.AcidOutputFormat;
import org.apache.hadoop.hive.ql.io.AcidUtils;
import org.apache.hadoop.hive.ql.io.HdfsUtils;
import org.apache.hadoop.hive.ql.io.orc.OrcFile;
import org.apache.hadoop.hive.ql.io.orc.OrcOutputFormat;
import org.apache.hadoop.hive.ql.metadata.Hive;
import org.apache.hadoop.hive.serde2.objectinspector.ObjectInspectorFactory;
import org.apache.hadoop.hive.shims.ShimLoader;

/** Calls the classes through which Hive uses HDFS, without a metastore or a query engine. */
public final class HiveFiles extends Case {
  public static void main(String[] arguments) {
    run(arguments, Map.of(
        "streaming", HiveFiles::flushedTransactionsAreReadable,
        "overwrite", HiveFiles::partitionIsReplacedAndDropped,
        "file-ids", HiveFiles::fileIdSurvivesRename,
        "authorization", HiveFiles::authorizationFollowsAcls));
  }

  private static final class Row {
    long number;
  }

  /** Streaming ingest keeps an ORC file open, and flushes its committed length to a second file. */
  private static void flushedTransactionsAreReadable() throws Exception {
    var fs = connect();
    Path table = new Path("/warehouse/stream");
    var options = new AcidOutputFormat.Options(new HiveConf()).filesystem(fs).finalDestination(table)
        .bucket(0).minimumWriteId(1).maximumWriteId(3)
        .inspector(ObjectInspectorFactory.getReflectionObjectInspector(Row.class, ObjectInspectorFactory.ObjectInspectorOptions.JAVA));
    var writer = new OrcOutputFormat().getRecordUpdater(table, options);
    Path delta = AcidUtils.createFilename(table, options);
    Row row = new Row();
    for (int transaction = 1; transaction <= 3; transaction++) {
      for (; row.number < transaction * 1000; row.number++) {
        writer.insert(transaction, row);
      }
      if (transaction == 2) {
        shell("fail_over");
      }
      writer.flush();
      checkRows(connect(), delta, row.number);
    }
    writer.close(false);
    checkRows(fs, delta, row.number);
  }

  private static void checkRows(FileSystem fs, Path delta, long expected) throws Exception {
    long length = AcidUtils.getLogicalLength(fs, fs.getFileStatus(delta));
    long count = 0;
    try (var rows = OrcFile.createReader(delta, OrcFile.readerOptions(fs.getConf()).filesystem(fs).maxLength(length)).rows()) {
      for (; rows.hasNext(); count++) {
        String event = rows.next(null).toString();
        check(event.endsWith("{" + count + "}}"), "row " + count + " is " + event);
      }
    }
    checkEquals(expected, count, "rows in " + delta);
  }

  private static void partitionIsReplacedAndDropped() throws Exception {
    var fs = connect();
    HiveConf conf = new HiveConf();
    Path staging = fs.makeQualified(new Path("/warehouse/sales/.hive-staging/-ext-10000"));
    Path partition = fs.makeQualified(new Path("/warehouse/sales/time=" + FileUtils.escapePathName("12:00")));
    write(fs, new Path(partition, "old"), 100);
    write(fs, new Path(staging, "new"), 200);
    check(Hive.moveFile(conf, staging, partition, true, false, false), "the move failed");
    checkEquals(1, fs.listStatus(partition).length, "files in the partition");

    conf.setInt("fs.trash.interval", 60);
    check(FileUtils.moveToTrash(fs, partition, conf, false) && !fs.exists(partition), "the drop failed");
    checkContent(fs, Path.mergePaths(new Path(fs.getTrashRoot(partition), "Current"), new Path(partition, "new")), 200);
  }

  /** LLAP opens and caches files by their inode IDs. */
  private static void fileIdSurvivesRename() throws Exception {
    var fs = connect();
    Path file = new Path("/warehouse/cached/file");
    write(fs, file, 100);
    long id = ShimLoader.getHadoopShims().listLocatedHdfsStatus(fs, file.getParent(), null).get(0).getFileId();
    fs.rename(file, file.suffix("-old"));
    write(fs, file, 200);
    checkContent(fs, HdfsUtils.getFileIdPath(fs.makeQualified(file), id), 100);
  }

  /** Storage-based authorization asks the NameNode on behalf of the user. */
  private static void authorizationFollowsAcls() throws Exception {
    var fs = connect();
    Path table = new Path("/warehouse/shared");
    fs.mkdirs(table);
    fs.modifyAclEntries(table, AclEntry.parseAclSpec("user:ann:rwx", true));
    var status = fs.getFileStatus(table);
    check(FileUtils.isActionPermittedForFileHierarchy(fs, status, "ann", FsAction.WRITE), "ann cannot write");
    check(!FileUtils.isActionPermittedForFileHierarchy(fs, status, "bob", FsAction.WRITE), "bob can write");
  }
}
