import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.client.HdfsDataInputStream;
import org.apache.hadoop.hdfs.client.HdfsDataOutputStream;
import org.apache.hadoop.hdfs.client.HdfsDataOutputStream.SyncFlag;
import org.apache.hadoop.hdfs.protocol.LocatedBlock;

/** Tests reading files that are still open for writing. */
public final class OpenFiles extends Case {
  public static void main(String[] arguments) {
    run(arguments, Map.of(
        "flushed", OpenFiles::readersSeeWhatWasFlushed,
        "long", OpenFiles::longFileIsReadAtAnyPosition,
        "refetch", OpenFiles::positionedReadOutlivesDatanodeRestart,
        "follower", OpenFiles::lengthHoldsDuringFailovers));
  }

  private static void readersSeeWhatWasFlushed() throws Exception {
    FileSystem writer = connect();
    FileSystem reader = connect();
    Path path = new Path("/flushed");
    write(writer, path, 1000);
    try (var out = (HdfsDataOutputStream) writer.append(path)) {
      checkContent(reader, path, 1000);
      // The second length falls exactly on a block boundary.
      for (int length : new int[] {1500, MIB, MIB + 10}) {
        extend(out, length - (int) out.getPos());
        out.hflush();
        checkContent(reader, path, length);
      }
      out.hsync(EnumSet.of(SyncFlag.END_BLOCK));
      checkContent(reader, path, MIB + 10);
      extend(out, 10);
      out.hsync(EnumSet.of(SyncFlag.UPDATE_LENGTH));
      checkEquals(MIB + 20L, reader.getFileStatus(path).getLen(), "length");
      shell("fail_over");
      checkContent(reader, path, MIB + 20);
    }
    checkContent(reader, path, MIB + 20);
  }

  private static void longFileIsReadAtAnyPosition() throws Exception {
    FileSystem reader = connectWithShortPrefetch();
    Path path = new Path("/long");
    int length = 12 * MIB + 5000;
    try (FSDataOutputStream out = create(connect(), path, 3)) {
      extend(out, length);
      out.hflush();
      checkContent(reader, path, length);
      checkEquals(1, reader.getFileBlockLocations(path, 0, 10).length, "blocks covering the first 10 bytes");
      for (int block = 0; block <= 12; block++) {
        try (FSDataInputStream in = reader.open(path)) {
          checkPositionedRead(in, (long) block * MIB + 5);
        }
      }
    }
  }

  /** After a failed read, the client fetches the block locations again and compares them with its cached ones. */
  private static void positionedReadOutlivesDatanodeRestart() throws Exception {
    DistributedFileSystem reader = connectWithShortPrefetch();
    Path path = new Path("/refetch");
    try (FSDataOutputStream out = create(connect(), path, 1)) {
      // Keep writing until the open block is on a different DataNode than block 11, which is outside the
      // prefetched range.
      extend(out, 11 * MIB + 5000);
      List<LocatedBlock> blocks;
      do {
        extend(out, MIB);
        out.hflush();
        blocks = reader.getClient().getLocatedBlocks(path.toString(), 0, out.getPos()).getLocatedBlocks();
      } while (datanode(blocks.get(11)).equals(datanode(blocks.get(blocks.size() - 1))));

      String datanode = datanode(blocks.get(11));
      try (FSDataInputStream in = reader.open(path)) {
        in.readFully(new byte[11 * MIB]);
        shell("dev kill " + datanode);
        Future<?> restart = inBackground(() -> shell("sleep 1 && dev start " + datanode));
        checkPositionedRead(in, 11L * MIB);
        restart.get();
      }
    }
    reader.delete(path, false);
  }

  private static void lengthHoldsDuringFailovers() throws Exception {
    FileSystem reader = connect();
    Path path = new Path("/follower");
    try (FSDataOutputStream out = create(connect(), path, 3)) {
      // Only the first flush is reported to the NameNode.
      for (int length : new int[] {100, 9900}) {
        extend(out, length);
        out.hflush();
      }
      Future<?> failovers = inBackground(() -> shell("fail_over && fail_over && fail_over && fail_over"));
      while (!failovers.isDone()) {
        try (var in = (HdfsDataInputStream) reader.open(path)) {
          checkEquals(10_000L, in.getVisibleLength(), "visible length");
        }
      }
      failovers.get();
    }
  }

  /** Creates a client that prefetches locations for only ten of the 1 MiB test blocks at a time. */
  private static DistributedFileSystem connectWithShortPrefetch() throws Exception {
    return connect("dfs.blocksize", Integer.toString(MIB));
  }

  private static void checkPositionedRead(FSDataInputStream in, long offset) throws Exception {
    byte[] bytes = new byte[1000];
    in.readFully(offset, bytes);
    check(Arrays.equals(content(offset, bytes.length), bytes), "wrong data at offset " + offset);
  }
}
