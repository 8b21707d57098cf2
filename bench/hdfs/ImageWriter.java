import java.io.BufferedOutputStream;
import java.io.DataOutputStream;
import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.util.List;
import java.util.Properties;
import java.util.stream.LongStream;
import org.apache.hadoop.hdfs.protocol.proto.HdfsProtos.BlockProto;
import org.apache.hadoop.hdfs.server.common.StorageInfo;
import org.apache.hadoop.hdfs.server.namenode.FsImageProto.*;
import org.apache.hadoop.hdfs.server.namenode.FsImageProto.INodeDirectorySection.DirEntry;
import org.apache.hadoop.hdfs.server.namenode.FsImageProto.INodeSection.INode;
import org.apache.hadoop.hdfs.util.MD5FileUtils;
import org.apache.hadoop.thirdparty.protobuf.ByteString;

/** Replaces the image of a newly formatted NameNode. Write the section INODE, then INODE_DIR, and then call `finish`. */
class ImageWriter {
  static final long ROOT = 16385;
  static final long FIRST_BLOCK = (1L << 30) + 1;
  /** HDFS recognizes a block from Hadoop 1 by its low generation stamp. */
  static final long LEGACY_STAMP = 1001;
  /** The user and the group are both the first entry of the string table. */
  private static final long PERMISSION = 1L << 40 | 1L << 16 | 0755;
  private static final long NOW = System.currentTimeMillis();

  private final File image;
  private final FileSummary.Builder summary = FileSummary.newBuilder().setOndiskVersion(1);
  private final DataOutputStream out;
  private long sectionStart, subsectionStart;

  /** Inode IDs are below `end`. Blocks with a generation stamp below `firstStamp` count as Hadoop 1's. */
  ImageWriter(File current, long end, long firstStamp, BlockProto last) throws IOException {
    Properties version = StorageInfo.readPropertiesFile(new File(current, "VERSION"));
    summary.setLayoutVersion(Integer.parseInt(version.getProperty("layoutVersion")));
    image = new File(current, "fsimage_" + "0".repeat(19));
    out = new DataOutputStream(new BufferedOutputStream(new FileOutputStream(image), 1 << 20));
    out.writeBytes("HDFSIMG1");
    sectionStart = out.size();
    NameSystemSection.newBuilder().setNamespaceId(Integer.parseInt(version.getProperty("namespaceID"))).setTransactionId(0)
        .setGenstampV1(LEGACY_STAMP).setGenstampV1Limit(firstStamp).setGenstampV2(last.getGenStamp())
        .setLastAllocatedBlockId(last.getBlockId()).build().writeDelimitedTo(out);
    endSection("NS_INFO");
    INodeSection.newBuilder().setLastInodeId(end - 1).setNumInodes(end - ROOT).build().writeDelimitedTo(out);
    writeDirectory(ROOT, "");
  }

  static String padded(int number, int digits) {
    return Long.toString(10_000_000_000L + number).substring(11 - digits);
  }

  private static INode.Builder inode(INode.Type type, long id, String name) {
    return INode.newBuilder().setType(type).setId(id).setName(ByteString.copyFromUtf8(name));
  }

  void writeDirectory(long id, String name) throws IOException {
    var directory = INodeSection.INodeDirectory.newBuilder().setPermission(PERMISSION).setModificationTime(NOW)
        .setNsQuota(id == ROOT ? Long.MAX_VALUE : -1).setDsQuota(-1);
    inode(INode.Type.DIRECTORY, id, name).setDirectory(directory).build().writeDelimitedTo(out);
  }

  void writeFile(long id, String name, int replication, List<BlockProto> blocks) throws IOException {
    var file = INodeSection.INodeFile.newBuilder().setPermission(PERMISSION).setModificationTime(NOW).setAccessTime(NOW)
        .setReplication(replication).setPreferredBlockSize(Downtime.BLOCK_BYTES).addAllBlocks(blocks);
    inode(INode.Type.FILE, id, name).setFile(file).build().writeDelimitedTo(out);
  }

  void writeChildren(long parent, long first, long end) throws IOException {
    DirEntry.Builder entry = DirEntry.newBuilder().setParent(parent);
    LongStream.range(first, end).forEach(entry::addChildren);
    entry.build().writeDelimitedTo(out);
  }

  /** HDFS loads subsections in parallel. If a section has any, they must cover it. */
  void endSubsection(String section) throws IOException {
    subsectionStart = index(section + "_SUB", subsectionStart);
  }

  void endSection(String name) throws IOException {
    sectionStart = subsectionStart = index(name, sectionStart);
  }

  private long index(String name, long start) throws IOException {
    out.flush();
    summary.addSectionsBuilder().setName(name).setOffset(start).setLength(image.length() - start);
    return image.length();
  }

  void finish() throws IOException {
    StringTableSection.newBuilder().setNumEntry(1).build().writeDelimitedTo(out);
    StringTableSection.Entry.newBuilder().setId(1).setStr("hdfs").build().writeDelimitedTo(out);
    endSection("STRING_TABLE");
    summary.build().writeDelimitedTo(out);
    out.flush();
    out.writeInt((int) (image.length() - sectionStart));
    out.close();
    MD5FileUtils.saveMD5File(image, MD5FileUtils.computeMd5ForFile(image));
  }
}
