import org.apache.hadoop.fs.Path;

/**
 * A path argument. It may contain an inode ID, which differs between the two clusters.
 *
 * @param plain the ordinary path that this argument was derived from
 * @param text what the client passes, with {@link #ID} in place of an inode ID
 * @param inode the path of the inode that {@link #ID} stands for, or null
 */
record Target(String plain, String text, String inode) {
  static final String ID = "<id>";

  static Target of(String path) {
    return new Target(path, path, null);
  }

  Target spelled(String newText) {
    return new Target(plain, newText, inode);
  }

  String string(Cluster cluster) {
    if (inode == null) {
      return text;
    }
    return text.replace(ID, Long.toString(cluster.tree.entries().get(inode).status().getFileId()));
  }

  Path path(Cluster cluster) {
    return new Path(string(cluster));
  }

  @Override
  public String toString() {
    return '"' + (inode == null ? text : text.replace(ID, "<id of " + inode + ">")) + '"';
  }
}
