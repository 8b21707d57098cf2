import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.mapred.FileInputFormat;
import org.apache.hadoop.mapred.InputSplit;
import org.apache.hadoop.mapred.JobConf;
import org.apache.hadoop.mapred.TextInputFormat;

/** A listing with locations is atomic: every file in it includes all of its blocks. */
public final class Listings extends Case {
  public static void main(String[] arguments) {
    run(arguments, Map.of(
        "unreadable", Listings::unreadableFileHasItsBlocks,
        "replaced", Listings::blocksMatchLengthWhileFileIsReplaced,
        "splits", Listings::splitsCoverFileWhileItIsRenamed));
  }

  private static void unreadableFileHasItsBlocks() throws Exception {
    FileSystem fs = connect();
    Path file = new Path("/unreadable/private");
    write(fs, file, 2 * MIB + 10);
    fs.setPermission(file, new FsPermission("600"));

    FileSystem bob = connectAs("bob");
    LocatedFileStatus status = bob.listLocatedStatus(file.getParent()).next();
    checkEquals(2L * MIB + 10, bytesInBlocks(status), "bytes in blocks");
    checkFails("reading the file", () -> read(bob, file));
  }

  private static void blocksMatchLengthWhileFileIsReplaced() throws Exception {
    DistributedFileSystem writer = connect();
    Path file = new Path("/replaced/part");
    Path staged = new Path("/staged");
    write(writer, file, 10);
    Future<?> replacing = inBackground(() -> {
      for (int i = 0; i < 100; i++) {
        write(writer, staged, i % 2 == 0 ? 5000 : 10);
        writer.rename(staged, file, Options.Rename.OVERWRITE);
      }
      return null;
    });

    FileSystem reader = connect();
    while (!replacing.isDone()) {
      LocatedFileStatus status = reader.listLocatedStatus(file.getParent()).next();
      checkEquals(status.getLen(), bytesInBlocks(status), "bytes in blocks");
    }
    replacing.get();
  }

  /** Models a sink that renames its file on rollover while a job is computing its input splits. */
  private static void splitsCoverFileWhileItIsRenamed() throws Exception {
    FileSystem fs = connect();
    List<Path> names = List.of(new Path("/splits/a.tmp"), new Path("/splits/a"));
    write(fs, names.get(0), 100);
    JobConf job = new JobConf();
    FileInputFormat.setInputPaths(job, "/splits");
    TextInputFormat format = new TextInputFormat();
    format.configure(job);
    Future<?> renaming = inBackground(() -> {
      for (int i = 0; i < 1000; i++) {
        check(fs.rename(names.get(i % 2), names.get(1 - i % 2)), "rename returned false");
      }
      return null;
    });

    while (!renaming.isDone()) {
      InputSplit[] splits = format.getSplits(job, 1);
      checkEquals(1, splits.length, "splits");
      checkEquals(100L, splits[0].getLength(), "length of the split");
    }
    renaming.get();
  }

  private static long bytesInBlocks(LocatedFileStatus status) {
    return Arrays.stream(status.getBlockLocations()).mapToLong(BlockLocation::getLength).sum();
  }
}
