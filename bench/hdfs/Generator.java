import java.io.BufferedOutputStream;
import java.io.DataOutputStream;
import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.Random;
import java.util.UUID;
import java.util.stream.LongStream;
import org.apache.hadoop.hdfs.protocol.proto.HdfsProtos.BlockProto;
import org.apache.hadoop.hdfs.server.common.StorageInfo;
import org.apache.hadoop.hdfs.server.datanode.BlockMetadataHeader;
import org.apache.hadoop.hdfs.server.datanode.DatanodeUtil;
import org.apache.hadoop.hdfs.server.namenode.FsImageProto.FileSummary;
import org.apache.hadoop.hdfs.server.namenode.FsImageProto.INodeDirectorySection.DirEntry;
import org.apache.hadoop.hdfs.server.namenode.FsImageProto.INodeSection;
import org.apache.hadoop.hdfs.server.namenode.FsImageProto.INodeSection.INode;
import org.apache.hadoop.hdfs.server.namenode.FsImageProto.NameSystemSection;
import org.apache.hadoop.hdfs.server.namenode.FsImageProto.StringTableSection;
import org.apache.hadoop.hdfs.util.MD5FileUtils;
import org.apache.hadoop.thirdparty.protobuf.ByteString;
import org.apache.hadoop.util.DataChecksum;

/**
 * Fills a newly formatted HDFS cluster while it is stopped: `Generator FILES REPLICAS LARGE_BLOCKS NAME_DIR DATA_DIR...`.
 *
 * <p>Each DataNode gets the only replica of REPLICAS small files, and the other files are empty. The first DataNode also gets
 * /adopted and /legacy, which have LARGE_BLOCKS full blocks each.
 */
public class Generator {
  private static final int FILES_PER_DIRECTORY = 500;
  private static final long ROOT = 16385;
  private static final long FIRST_BLOCK = (1L << 30) + 1;
  /** HDFS recognizes a block from Hadoop 1 by its low generation stamp. */
  private static final long LEGACY_STAMP = 1001, FIRST_STAMP = 1L << 40;
  /** The user and the group are both the first entry of the string table. */
  private static final long PERMISSION = 1L << 40 | 1L << 16 | 0755;
  private static final long NOW = System.currentTimeMillis();

  private final int files, replicas;
  private final long smallBlocks;
  private final File nameDir;
  private final Properties version;
  private final List<BlockProto> adopted = new ArrayList<>(), legacy = new ArrayList<>();
  private final FileSummary.Builder summary = FileSummary.newBuilder().setOndiskVersion(1);
  private DataOutputStream out;
  private long sectionStart;

  private Generator(String[] arguments, int datanodes) throws IOException {
    files = Integer.parseInt(arguments[0]);
    replicas = Integer.parseInt(arguments[1]);
    smallBlocks = (long) replicas * datanodes;
    Random random = new Random(1);
    for (int i = 0; i < Integer.parseInt(arguments[2]); i++) {
      adopted.add(block(smallBlocks + i));
      legacy.add(adopted.get(i).toBuilder().setBlockId(random.nextLong() >>> 1).setGenStamp(LEGACY_STAMP).build());
    }
    nameDir = new File(arguments[3], "current");
    version = StorageInfo.readPropertiesFile(new File(nameDir, "VERSION"));
  }

  public static void main(String[] arguments) throws Exception {
    int datanodes = arguments.length - 4;
    Generator generator = new Generator(arguments, datanodes);
    generator.writeImage();
    Program.inParallel(new Program.Workload("generate", datanodes, datanodes, 0),
        (thread, node) -> generator.writeVolume(new File(arguments[4 + node], "current"), node));
  }

  private BlockProto block(long index) {
    return BlockProto.newBuilder().setBlockId(FIRST_BLOCK + index).setGenStamp(FIRST_STAMP + index)
        .setNumBytes(index < smallBlocks ? Downtime.SMALL_BYTES : Downtime.BLOCK_BYTES).build();
  }

  private void writeImage() throws IOException {
    int directories = (files + FILES_PER_DIRECTORY - 1) / FILES_PER_DIRECTORY;
    // HDFS expects each directory's entries to be sorted by name, so IDs are assigned in that order.
    long firstDirectory = ROOT + 2, firstFile = firstDirectory + directories + 1, end = firstFile + files;
    File image = new File(nameDir, "fsimage_" + "0".repeat(19));
    out = new DataOutputStream(new BufferedOutputStream(new FileOutputStream(image), 1 << 20));
    out.writeBytes("HDFSIMG1");
    sectionStart = out.size();

    BlockProto last = adopted.get(adopted.size() - 1);
    NameSystemSection.newBuilder().setNamespaceId(Integer.parseInt(version.getProperty("namespaceID"))).setTransactionId(0)
        .setGenstampV1(LEGACY_STAMP).setGenstampV1Limit(FIRST_STAMP).setGenstampV2(last.getGenStamp())
        .setLastAllocatedBlockId(last.getBlockId()).build().writeDelimitedTo(out);
    endSection(image, "NS_INFO");

    INodeSection.newBuilder().setLastInodeId(end - 1).setNumInodes(end - ROOT).build().writeDelimitedTo(out);
    writeDirectory(ROOT, "");
    writeFile(ROOT + 1, "adopted", adopted);
    writeFile(firstFile - 1, "legacy", legacy);
    for (int i = 0; i < directories; i++) {
      writeDirectory(firstDirectory + i, "d" + padded(i));
    }
    for (int i = 0; i < files; i++) {
      writeFile(firstFile + i, "part-" + padded(i) + ".parquet", i < smallBlocks ? List.of(block(i)) : List.of());
    }
    endSection(image, "INODE");

    writeChildren(ROOT, ROOT + 1, firstFile);
    for (long i = 0; i < directories; i++) {
      long first = firstFile + i * FILES_PER_DIRECTORY;
      writeChildren(firstDirectory + i, first, Math.min(first + FILES_PER_DIRECTORY, end));
    }
    endSection(image, "INODE_DIR");

    StringTableSection.newBuilder().setNumEntry(1).build().writeDelimitedTo(out);
    StringTableSection.Entry.newBuilder().setId(1).setStr("hdfs").build().writeDelimitedTo(out);
    endSection(image, "STRING_TABLE");

    summary.setLayoutVersion(Integer.parseInt(version.getProperty("layoutVersion"))).build().writeDelimitedTo(out);
    out.flush();
    out.writeInt((int) (image.length() - sectionStart));
    out.close();
    MD5FileUtils.saveMD5File(image, MD5FileUtils.computeMd5ForFile(image));
  }

  private static String padded(int number) {
    return Long.toString(10_000_000_000L + number).substring(1);
  }

  private void endSection(File image, String name) throws IOException {
    out.flush();
    summary.addSectionsBuilder().setName(name).setOffset(sectionStart).setLength(image.length() - sectionStart);
    sectionStart = image.length();
  }

  private static INode.Builder inode(INode.Type type, long id, String name) {
    return INode.newBuilder().setType(type).setId(id).setName(ByteString.copyFromUtf8(name));
  }

  private void writeDirectory(long id, String name) throws IOException {
    var directory = INodeSection.INodeDirectory.newBuilder().setPermission(PERMISSION).setModificationTime(NOW)
        .setNsQuota(id == ROOT ? Long.MAX_VALUE : -1).setDsQuota(-1);
    inode(INode.Type.DIRECTORY, id, name).setDirectory(directory).build().writeDelimitedTo(out);
  }

  private void writeFile(long id, String name, List<BlockProto> blocks) throws IOException {
    var file = INodeSection.INodeFile.newBuilder().setPermission(PERMISSION).setModificationTime(NOW).setAccessTime(NOW)
        .setReplication(1).setPreferredBlockSize(Downtime.BLOCK_BYTES).addAllBlocks(blocks);
    inode(INode.Type.FILE, id, name).setFile(file).build().writeDelimitedTo(out);
  }

  private void writeChildren(long parent, long first, long end) throws IOException {
    DirEntry.Builder entry = DirEntry.newBuilder().setParent(parent);
    LongStream.range(first, end).forEach(entry::addChildren);
    entry.build().writeDelimitedTo(out);
  }

  private void writeVolume(File current, int node) throws IOException {
    File pool = new File(current, version.getProperty("blockpoolID") + "/current"), finalized = new File(pool, "finalized");
    Files.createDirectories(finalized.toPath());
    writeVersion(current, "storageType=DATA_NODE", "cTime=0", inherited("clusterID"),
        "datanodeUuid=" + UUID.randomUUID(), "storageID=DS-" + UUID.randomUUID());
    writeVersion(pool, inherited("namespaceID"), inherited("blockpoolID"), inherited("cTime"));
    byte[] meta = meta(new byte[Downtime.SMALL_BYTES]), sparse = {};
    for (int i = 0; i < replicas; i++) {
      writeReplica(finalized, block((long) node * replicas + i), sparse, meta);
    }
    if (node == 0) {
      ByteBuffer data = ByteBuffer.allocate((int) Downtime.BLOCK_BYTES);
      while (data.hasRemaining()) {
        data.put(FileSystemCalls.PATTERN);
      }
      meta = meta(data.array());
      for (int i = 0; i < adopted.size(); i++) {
        writeReplica(finalized, adopted.get(i), data.array(), meta);
        writeReplica(finalized, legacy.get(i), data.array(), meta);
      }
    }
  }

  private String inherited(String key) {
    return key + "=" + version.getProperty(key);
  }

  private static void writeVersion(File dir, String... lines) throws IOException {
    Files.writeString(new File(dir, "VERSION").toPath(), String.join("\n", lines) + "\nlayoutVersion=-57\n");
  }

  private static byte[] meta(byte[] data) {
    DataChecksum checksum = DataChecksum.newDataChecksum(DataChecksum.Type.CRC32C, 512);
    ByteBuffer meta = ByteBuffer.allocate(BlockMetadataHeader.getHeaderSize() + checksum.getChecksumSize(data.length));
    meta.putShort(BlockMetadataHeader.VERSION).put(checksum.getHeader());
    checksum.calculateChunkedSums(data, 0, data.length, meta.array(), meta.position());
    return meta.array();
  }

  private static void writeReplica(File finalized, BlockProto block, byte[] data, byte[] meta) throws IOException {
    File dir = DatanodeUtil.idToBlockDir(finalized, block.getBlockId());
    dir.mkdirs();
    String name = "blk_" + block.getBlockId();
    try (var file = new RandomAccessFile(new File(dir, name), "rw")) {
      file.write(data);
      file.setLength(block.getNumBytes());
    }
    Files.write(new File(dir, DatanodeUtil.getMetaName(name, block.getGenStamp())).toPath(), meta);
  }
}
