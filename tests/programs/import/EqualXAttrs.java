import java.io.IOException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.commons.lang3.reflect.FieldUtils;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.XAttr;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.server.namenode.FSDirectory;
import org.apache.hadoop.hdfs.server.namenode.INode;
import org.apache.hadoop.hdfs.server.namenode.INodeAttributes;
import org.apache.hadoop.hdfs.server.namenode.INodeWithAdditionalFields;
import org.apache.hadoop.hdfs.server.namenode.XAttrFeature;

/**
 * HDFS's snapshot diffs compare extended attributes by identity, which an image does not record.
 * Making equal attributes identical corrects the reports, so that they can be compared exactly.
 */
final class EqualXAttrs {
  /** Rewrites attributes after a snapshot. Only {@code changed} and {@code reordered} differ. */
  static void addExamples(DistributedFileSystem fs, Path top, String ecPolicy) throws IOException {
    for (String name : List.of("unset", "policies")) {
      fs.mkdirs(new Path(top, name));
      fs.setErasureCodingPolicy(new Path(top, name), ecPolicy);
    }
    fs.setStoragePolicy(new Path(top, "policies"), "HOT");
    for (String name : List.of("same", "changed", "reordered")) {
      fs.create(new Path(top, name)).close();
      fs.setXAttr(new Path(top, name), "user.a", new byte[1]);
      fs.setXAttr(new Path(top, name), "user.b", new byte[1]);
    }
    fs.allowSnapshot(top);
    fs.createSnapshot(top, "s");
    fs.unsetStoragePolicy(new Path(top, "unset"));
    fs.setErasureCodingPolicy(new Path(top, "policies"), ecPolicy);
    fs.setXAttr(new Path(top, "same"), "user.b", new byte[1]);
    fs.setXAttr(new Path(top, "changed"), "user.b", new byte[2]);
    fs.setXAttr(new Path(top, "reordered"), "user.a", new byte[1]);
  }

  /** Makes all versions of inodes with equal attributes share one object. */
  static void intern(FSDirectory directory) throws IllegalAccessException {
    List<INodeAttributes> versions = new ArrayList<>();
    directory.getINodeMap().getMapIterator().forEachRemaining(it -> addVersions(it, versions));
    versions.removeIf(it -> it.getXAttrFeature() == null);
    Map<List<XAttr>, XAttrFeature> features = new HashMap<>();
    for (INodeAttributes version : versions) {
      List<XAttr> key = new ArrayList<>(version.getXAttrFeature().getXAttrs());
      // Clients see the order of attributes, except for the hidden ones that hold policies.
      key.sort(Comparator.comparing(
          it -> it.getNameSpace() == XAttr.NameSpace.SYSTEM ? it.getName() : ""));
      XAttrFeature shared = features.computeIfAbsent(key, it -> version.getXAttrFeature());
      if (version instanceof INodeWithAdditionalFields inode) {
        inode.removeXAttrFeature();
        inode.addXAttrFeature(shared);
      } else {
        FieldUtils.writeField(version, "xAttrFeature", shared, true);
      }
    }
  }

  private static void addVersions(INode inode, List<INodeAttributes> versions) {
    versions.add(inode);
    if (inode.isFile() && inode.asFile().isWithSnapshot()) {
      for (var diff : inode.asFile().getDiffs()) {
        versions.add(inode.getSnapshotINode(diff.getSnapshotId()));
      }
    } else if (inode.isDirectory() && inode.asDirectory().isWithSnapshot()) {
      for (var diff : inode.asDirectory().getDiffs()) {
        versions.add(inode.getSnapshotINode(diff.getSnapshotId()));
      }
    }
  }
}
