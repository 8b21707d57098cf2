package org.apache.hadoop.hdfs;

import java.io.IOException;
import java.io.PrintWriter;
import java.lang.reflect.Field;
import java.util.List;
import java.util.function.ToLongFunction;
import org.apache.hadoop.fs.QuotaUsage;
import org.apache.hadoop.fs.StorageType;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.hdfs.ServerStubs.Stub;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.DirectoryListing;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;
import org.apache.hadoop.hdfs.server.namenode.AclEntryStatusFormat;
import org.apache.hadoop.hdfs.server.namenode.AclFeature;
import org.apache.hadoop.hdfs.server.namenode.DirectoryWithQuotaFeature;
import org.apache.hadoop.hdfs.server.namenode.INode;
import org.apache.hadoop.hdfs.server.namenode.INodeDirectory;
import org.apache.hadoop.hdfs.server.namenode.INodeFile;
import org.apache.hadoop.hdfs.server.namenode.INodeWithAdditionalFields;
import org.apache.hadoop.hdfs.server.namenode.QuotaCounts;
import suites.Hints.ServerInternals;

/** Stubs for the inodes in which tests look for ACLs and quota usage. Every answer comes from an RPC. */
final class InodeStubs {
  private final ClientProtocol nameNode;

  InodeStubs(ClientProtocol nameNode) {
    this.nameNode = nameNode;
  }

  /** Returns null if the path does not exist. */
  INode at(String path) throws IOException, ReflectiveOperationException {
    HdfsFileStatus status = nameNode.getFileInfo(path);
    if (status == null) {
      return null;
    }
    Stub stub = new Stub()
        .on("isDirectory", args -> status.isDirectory())
        .on("isFile", args -> status.isFile())
        .on("isSnapshottable", args -> nameNode.getFileInfo(path).isSnapshotEnabled())
        .on("getAclFeature", args -> acl(path))
        .on("getQuotaCounts", args -> limits(path))
        .on("getStoragePolicyID", args -> nameNode.getFileInfo(path).getStoragePolicy())
        .on("isUnderConstruction", args -> !nameNode.isFileClosed(path))
        .on("isStriped", args -> status.isErasureCoded())
        .on("getErasureCodingPolicyID", args -> status.isErasureCoded() ? status.getErasureCodingPolicy().getId() : (byte) 0)
        .on("isSymlink", args -> false)
        .on("computeQuotaUsage", args -> usage(path))
        .on("getFeature", args -> feature(path, (Class<?>) args[0]))
        .on("dumpTreeRecursively", args -> {
          dump((PrintWriter) args[0], path, nameNode.getFileInfo(path));
          return null;
        });
    INode inode = status.isDirectory() ? stub.of(INodeDirectory.class) : stub.of(INodeFile.class);
    // These getters are final, so the stub cannot intercept them.
    setField(inode, "id", status.getFileId());
    setField(inode, "permission", (long) status.getPermission().toShort());
    setField(inode, "name", DFSUtilClient.string2Bytes(path.substring(path.lastIndexOf('/') + 1)));
    return inode;
  }

  private static void setField(INode inode, String name, Object value) throws ReflectiveOperationException {
    Field field = INodeWithAdditionalFields.class.getDeclaredField(name);
    field.setAccessible(true);
    field.set(inode, value);
  }

  private Object feature(String path, Class<?> type) throws IOException {
    if (type == AclFeature.class) {
      return acl(path);
    }
    if (type == DirectoryWithQuotaFeature.class) {
      return quota(path);
    }
    throw new ServerInternals("INode." + type.getSimpleName());
  }

  private AclFeature acl(String path) throws IOException {
    List<AclEntry> entries = nameNode.getAclStatus(path).getEntries();
    return entries.isEmpty() ? null : new AclFeature(AclEntryStatusFormat.toInt(entries));
  }

  private DirectoryWithQuotaFeature quota(String path) throws IOException {
    QuotaCounts limits = limits(path);
    DirectoryWithQuotaFeature feature = new DirectoryWithQuotaFeature.Builder()
        .nameSpaceQuota(limits.getNameSpace())
        .storageSpaceQuota(limits.getStorageSpace())
        .typeQuotas(limits.getTypeSpaces())
        .build();
    // A new feature already counts the directory itself.
    feature.addSpaceConsumed2Cache(usage(path).subtract(feature.getSpaceConsumed()));
    return feature;
  }

  private QuotaCounts limits(String path) throws IOException {
    QuotaUsage usage = nameNode.getQuotaUsage(path);
    return counts(usage.getQuota(), usage.getSpaceQuota(), usage::getTypeQuota);
  }

  private QuotaCounts usage(String path) throws IOException {
    QuotaUsage usage = nameNode.getQuotaUsage(path);
    return counts(usage.getFileAndDirectoryCount(), usage.getSpaceConsumed(), usage::getTypeConsumed);
  }

  private static QuotaCounts counts(long names, long space, ToLongFunction<StorageType> typeSpace) {
    QuotaCounts counts = new QuotaCounts.Builder().nameSpace(names).storageSpace(space).build();
    for (StorageType type : StorageType.values()) {
      counts.addTypeSpace(type, typeSpace.applyAsLong(type));
    }
    return counts;
  }

  /** Prints a subtree and its snapshots. Tests compare the output from before and after a restart. */
  private void dump(PrintWriter out, String path, HdfsFileStatus status) throws IOException {
    out.println(List.of(path, status.getFileId(), status.getPermission(), status.getOwner(), status.getGroup(),
        status.getLen(), status.getReplication(), status.getModificationTime()));
    String prefix = path.endsWith("/") ? path : path + "/";
    if (status.isDirectory()) {
      dumpChildren(out, prefix);
    }
    if (status.isSnapshotEnabled() && !path.contains("/.snapshot/")) {
      out.println(usage(path));
      dumpChildren(out, prefix + ".snapshot/");
    }
  }

  private void dumpChildren(PrintWriter out, String prefix) throws IOException {
    String dir = prefix.substring(0, Math.max(1, prefix.length() - 1));
    DirectoryListing page = null;
    do {
      page = nameNode.getListing(dir, page == null ? HdfsFileStatus.EMPTY_NAME : page.getLastName(), false);
      for (HdfsFileStatus child : page.getPartialListing()) {
        dump(out, prefix + child.getLocalName(), child);
      }
    } while (page.hasMore());
  }
}
