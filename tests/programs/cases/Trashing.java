import java.io.IOException;
import java.util.Map;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.Trash;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;

/** Tests Hadoop's client-side trash, which {@code -rm} uses if the server or the client sets an interval. */
public final class Trashing extends Case {
  public static void main(String[] arguments) {
    run(arguments, Map.of(
        "collisions", Trashing::keepsFilesOfTheSameName,
        "default", Trashing::needsNoClientSetting,
        "permissions", Trashing::takesOnlyWhatTheUserMayDelete));
  }

  private static void keepsFilesOfTheSameName() throws Exception {
    FileSystem fs = connect("fs.trash.interval", "1");
    // Trashing the last path requires a directory named f in the trash, where a file already has that name.
    for (String name : new String[] {"/collisions/f", "/collisions/f", "/collisions/f/g"}) {
      write(fs, new Path(name), 10);
      moveToTrash(fs, new Path(name));
    }
    Path root = fs.getTrashRoot(new Path("/collisions"));
    checkEquals(3L, fs.getContentSummary(root).getFileCount(), "files in the trash");

    Trash trash = new Trash(fs, fs.getConf());
    trash.checkpoint();
    trash.expungeImmediately();
    checkEquals(0L, fs.getContentSummary(root).getFileCount(), "files in the emptied trash");
  }

  private static void needsNoClientSetting() throws Exception {
    FileSystem fs = connect();
    Path file = new Path("/default/file");
    write(fs, file, 10);
    check(Trash.moveToAppropriateTrash(fs, file, fs.getConf()), "the server did not enable the trash");
    checkContent(fs, new Path(fs.getTrashRoot(file), "Current" + file), 10);
  }

  private static void takesOnlyWhatTheUserMayDelete() throws Exception {
    FileSystem superuser = connect();
    Path home = new Path("/user/bob");
    Path tree = new Path(home, "tree");
    Path file = new Path(tree, "foreign/file");
    write(superuser, file, 10);
    // The superuser's trash may have created /user with mode 700.
    superuser.setPermission(home.getParent(), new FsPermission("755"));
    superuser.setOwner(home, "bob", null);
    superuser.setOwner(tree, "bob", null);

    FileSystem bob = connectAs("bob", "fs.trash.interval", "1");
    for (String mode : new String[] {"755", "1777"}) {
      superuser.setPermission(file.getParent(), new FsPermission(mode));
      checkFails("deleting a subdirectory with mode " + mode, () -> bob.delete(tree, true));
      IOException e = checkFails("trashing a subdirectory with mode " + mode, () -> moveToTrash(bob, tree));
      check(e.getCause() instanceof AccessControlException, "rejected for an unexpected reason: " + e.getCause());
      checkContent(superuser, file, 10);
    }

    superuser.setPermission(file.getParent(), new FsPermission("777"));
    moveToTrash(bob, tree);
    checkContent(bob, new Path("/user/bob/.Trash/Current" + file), 10);
  }

  private static void moveToTrash(FileSystem fs, Path path) throws IOException {
    check(new Trash(fs, fs.getConf()).moveToTrash(path), path + " was not moved");
  }
}
