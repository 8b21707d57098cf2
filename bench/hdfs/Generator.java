import java.io.File;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.Random;
import java.util.UUID;
import org.apache.hadoop.hdfs.protocol.proto.HdfsProtos.BlockProto;
import org.apache.hadoop.hdfs.server.common.StorageInfo;
import org.apache.hadoop.hdfs.server.datanode.BlockMetadataHeader;
import org.apache.hadoop.hdfs.server.datanode.DatanodeUtil;
import org.apache.hadoop.util.DataChecksum;

/**
 * Fills a newly formatted HDFS cluster while it is stopped: `Generator FILES REPLICAS LARGE_BLOCKS NAME_DIR VOLUMES...`.
 * Each VOLUMES lists one DataNode's directories, separated by commas.
 *
 * <p>Each DataNode gets the only replica of REPLICAS small files, and the other files are empty. The first DataNode also gets
 * /adopted and /legacy, which have LARGE_BLOCKS full blocks each.
 */
public class Generator {
  private static final int FILES_PER_DIRECTORY = 500;
  private static final long ROOT = ImageWriter.ROOT, FIRST_STAMP = 1L << 40;

  private final int files, replicas;
  private final long smallBlocks;
  private final File nameDir;
  private final Properties version;
  private final List<BlockProto> adopted = new ArrayList<>(), legacy = new ArrayList<>();

  private Generator(String[] arguments, int datanodes) throws IOException {
    files = Integer.parseInt(arguments[0]);
    replicas = Integer.parseInt(arguments[1]);
    smallBlocks = (long) replicas * datanodes;
    Random random = new Random(1);
    for (int i = 0; i < Integer.parseInt(arguments[2]); i++) {
      adopted.add(block(smallBlocks + i));
      legacy.add(adopted.get(i).toBuilder().setBlockId(random.nextLong() >>> 1).setGenStamp(ImageWriter.LEGACY_STAMP).build());
    }
    nameDir = new File(arguments[3], "current");
    version = StorageInfo.readPropertiesFile(new File(nameDir, "VERSION"));
  }

  public static void main(String[] arguments) throws Exception {
    int datanodes = arguments.length - 4;
    Generator generator = new Generator(arguments, datanodes);
    generator.writeImage();
    Program.inParallel(new Program.Workload("generate", datanodes, datanodes, 0),
        (thread, node) -> generator.writeDatanode(arguments[4 + node].split(","), node));
  }

  private BlockProto block(long index) {
    return BlockProto.newBuilder().setBlockId(ImageWriter.FIRST_BLOCK + index).setGenStamp(FIRST_STAMP + index)
        .setNumBytes(index < smallBlocks ? Downtime.SMALL_BYTES : Downtime.BLOCK_BYTES).build();
  }

  private void writeImage() throws IOException {
    int directories = (files + FILES_PER_DIRECTORY - 1) / FILES_PER_DIRECTORY;
    // HDFS expects each directory's entries to be sorted by name, so IDs are assigned in that order.
    long firstDirectory = ROOT + 2, firstFile = firstDirectory + directories + 1, end = firstFile + files;
    ImageWriter image = new ImageWriter(nameDir, end, FIRST_STAMP, adopted.get(adopted.size() - 1));
    image.writeFile(ROOT + 1, "adopted", 1, adopted);
    image.writeFile(firstFile - 1, "legacy", 1, legacy);
    for (int i = 0; i < directories; i++) {
      image.writeDirectory(firstDirectory + i, "d" + ImageWriter.padded(i, 10));
    }
    for (int i = 0; i < files; i++) {
      String name = "part-" + ImageWriter.padded(i, 10) + ".parquet";
      image.writeFile(firstFile + i, name, 1, i < smallBlocks ? List.of(block(i)) : List.of());
    }
    image.endSection("INODE");

    image.writeChildren(ROOT, ROOT + 1, firstFile);
    for (long i = 0; i < directories; i++) {
      long first = firstFile + i * FILES_PER_DIRECTORY;
      image.writeChildren(firstDirectory + i, first, Math.min(first + FILES_PER_DIRECTORY, end));
    }
    image.endSection("INODE_DIR");
    image.finish();
  }

  /** Formats a volume, and returns its directory for finalized replicas. */
  private File formatVolume(File current, UUID datanode) throws IOException {
    File pool = new File(current, version.getProperty("blockpoolID") + "/current"), finalized = new File(pool, "finalized");
    Files.createDirectories(finalized.toPath());
    writeVersion(current, "storageType=DATA_NODE", "cTime=0", inherited("clusterID"),
        "datanodeUuid=" + datanode, "storageID=DS-" + UUID.randomUUID());
    writeVersion(pool, inherited("namespaceID"), inherited("blockpoolID"), inherited("cTime"));
    return finalized;
  }

  private void writeDatanode(String[] volumes, int node) throws IOException {
    UUID datanode = UUID.randomUUID();
    File[] finalized = new File[volumes.length];
    for (int i = 0; i < volumes.length; i++) {
      finalized[i] = formatVolume(new File(volumes[i], "current"), datanode);
    }
    byte[] meta = meta(new byte[Downtime.SMALL_BYTES]), sparse = {};
    for (int i = 0; i < replicas; i++) {
      writeReplica(finalized[i % volumes.length], block((long) node * replicas + i), sparse, meta);
    }
    if (node == 0) {
      ByteBuffer data = ByteBuffer.allocate((int) Downtime.BLOCK_BYTES);
      while (data.hasRemaining()) {
        data.put(FileSystemCalls.PATTERN);
      }
      meta = meta(data.array());
      for (int i = 0; i < adopted.size(); i++) {
        writeReplica(finalized[i % volumes.length], adopted.get(i), data.array(), meta);
        writeReplica(finalized[i % volumes.length], legacy.get(i), data.array(), meta);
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
