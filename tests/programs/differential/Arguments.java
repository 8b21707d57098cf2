import java.util.EnumSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import org.apache.hadoop.fs.permission.FsCreateModes;
import org.apache.hadoop.fs.permission.FsPermission;

/** Generates random arguments. Most make sense in the current namespace, and some are edge cases. */
final class Arguments {
  /** The kind of path that a call usually needs in order to succeed. */
  enum Kind {
    FILE,
    OPEN_FILE,
    DIRECTORY,
    EXISTING,
    NEW
  }

  private static final String[] ODD_NAMES = {
    "a b", "a%20b", "a+b", "a;b=c&d", "a,b", "a?b#c", "a*", "a\\b", "...", "\u00e9", "\uff21",
    "\ud83d\ude00", ".snapshot", ".reserved", ".inodes", "raw",
    // Names are limited to 255 bytes.
    "n".repeat(255), "n".repeat(256), "\u00e9".repeat(128),
  };

  private static final String[] ODD_PATHS = {
    "/", "/.reserved", "/.reserved/raw", "/.reserved/.inodes", "/.reserved/other",
    "/.reserved/.inodes/999999999", "/.reserved/.inodes/1", "/.reserved/.inodes/a",
    "/.reserved/raw/.reserved", "/.snapshot", "a", "a/b", ".", "..", "", "/..", "//",
    // Paths are limited to 1000 components and 8000 characters.
    "/p".repeat(1001), ("/" + "p".repeat(200)).repeat(40),
  };

  private final Random random;
  private final Cluster reference;
  private final int superuserPercent;

  Arguments(long seed, Cluster reference) {
    // Random's first values are similar for neighboring seeds.
    this.random = new Random(new Random(seed).nextLong());
    this.reference = reference;
    // Some sequences mostly exercise the permission checks. Others mostly exercise the code after those
    // checks.
    this.superuserPercent = oneOf(15, 50, 90);
  }

  Set<Feature> features() {
    Set<Feature> features = EnumSet.allOf(Feature.class);
    features.removeIf(feature -> percent(65));
    return features;
  }

  boolean uses(Feature feature) {
    return reference.features.contains(feature);
  }

  boolean percent(int chance) {
    return random.nextInt(100) < chance;
  }

  int below(int bound) {
    return random.nextInt(bound);
  }

  @SafeVarargs
  final <T> T oneOf(T... choices) {
    return choices[below(choices.length)];
  }

  <T> T pick(List<T> choices) {
    return choices.get(below(choices.size()));
  }

  String user() {
    return percent(superuserPercent)
        ? oneOf(Cluster.SUPERUSER, "admin")
        : oneOf("alice", "bob", "carol");
  }

  String group() {
    return oneOf("staff", "staff", "eng", "guests", "supergroup", "unknown");
  }

  String name() {
    return percent(10) ? oneOf(ODD_NAMES) : oneOf("a", "b", "c", "d", "e");
  }

  FsPermission mode() {
    int usual = oneOf(0777, 0777, 0777, 01777, 01777, 0775, 0770, 0755, 0666, 0644, 0700);
    return new FsPermission((short) (percent(25) ? below(02000) : usual));
  }

  /** Sometimes applies a umask, which has no effect under a directory with a default ACL. */
  FsPermission masked(FsPermission mode) {
    return percent(50) ? mode : FsCreateModes.applyUMask(mode, new FsPermission(oneOf("022", "077")));
  }

  String policy() {
    // COLD is rare because it makes every write fail: neither cluster has ARCHIVE storage.
    return percent(15) ? oneOf("COLD", "hot", "UNKNOWN", "") : oneOf("HOT", "WARM", "ONE_SSD", "ALL_SSD");
  }

  short replication() {
    return (short) (int) (percent(10) ? oneOf(0, -1, 512, 513) : oneOf(1, 2, 3));
  }

  long blockSize() {
    return percent(8) ? oneOf(0, -1024, 512, 1500, 1 << 20) : oneOf(1024, 1024, 1024, 2048);
  }

  long time() {
    return oneOf(-1L, -1L, 0L, -2L, 1L + below((int) Cluster.EXPLICIT_TIMES - 1));
  }

  byte[] data() {
    byte[] data = new byte[oneOf(0, 0, 1, 100, 512, 1024, 1025, 2048, below(3000))];
    random.nextBytes(data);
    return data;
  }

  /** An offset or a length, often at a boundary of the target or one of its blocks. */
  long position(Target target) {
    Tree.Entry entry = reference.tree.entries().get(target.plain());
    long length = entry == null ? 0 : entry.status().getLen();
    long inside = below((int) length + 1);
    long last = Math.max(0, length - 1);
    return percent(4) ? -1 : oneOf(0L, 0L, 1L, 1024L, inside, inside, last, length, length + 1);
  }

  /**
   * A path that is usually of the given kind.
   *
   * @param raw whether the path reaches the server unnormalized, which makes unusual spellings worth testing
   */
  Target target(Kind kind, boolean raw) {
    if (percent(raw ? 8 : 4)) {
      return Target.of(oneOf(ODD_PATHS));
    }
    Target target = Target.of(path(percent(25) ? oneOf(Kind.values()) : kind));
    // An inode ID cannot refer to a version in a snapshot.
    if (percent(12) && !Tree.isInSnapshot(target.plain())) {
      target = reserved(target);
    }
    return percent(raw ? 25 : 4) ? target.spelled(misspell(target.text())) : target;
  }

  /** Returns a path that is usually a file in the target's directory, as concat requires. */
  Target sibling(Target target, boolean raw) {
    List<String> files = paths(Kind.FILE).stream()
        .filter(path -> parent(path).equals(parent(target.plain())) && !path.equals(target.plain()))
        .toList();
    return files.isEmpty() || percent(20) ? target(Kind.FILE, raw) : Target.of(pick(files));
  }

  private String path(Kind kind) {
    if (kind == Kind.NEW) {
      String path = Tree.child(path(percent(8) ? Kind.FILE : Kind.DIRECTORY), name());
      return percent(20) ? Tree.child(path, name()) : path;
    }
    List<String> paths = paths(kind);
    return paths.isEmpty() ? pick(paths(Kind.EXISTING)) : pick(paths);
  }

  private List<String> paths(Kind kind) {
    // Snapshots can outnumber the live paths, and they reject every change.
    boolean snapshots = percent(25);
    return reference.tree.paths(entry -> switch (kind) {
      case FILE -> !entry.status().isDirectory();
      case OPEN_FILE -> entry.isOpen();
      case DIRECTORY -> entry.status().isDirectory();
      case EXISTING, NEW -> true;
    }).stream().filter(path -> snapshots || !Tree.isInSnapshot(path)).toList();
  }

  /** The same path under {@code /.reserved}. */
  private Target reserved(Target target) {
    String path = target.plain();
    if (percent(40)) {
      return target.spelled("/.reserved/raw" + path);
    }
    String base = path;
    while (!base.equals("/") && (!reference.tree.entries().containsKey(base) || percent(30))) {
      base = parent(base);
    }
    String rest = base.equals(path) ? "" : path.substring(base.equals("/") ? 0 : base.length());
    String prefix = percent(10) ? "/.reserved/raw/.reserved/.inodes/" : "/.reserved/.inodes/";
    return new Target(path, prefix + Target.ID + rest, base);
  }

  private String misspell(String path) {
    int slash = path.lastIndexOf('/');
    String head = path.substring(0, slash);
    String tail = path.substring(slash);
    return oneOf(
        path + "/", path + "/", path + "//", path + "/.", path + "/..", path + "/../a", path + ":x",
        path + "/.snapshot", path + "/.snapshot/s", head + "/" + tail, head + "/." + tail,
        head + "/.snapshot" + tail, "/" + path,
        // In a relative path, an inode ID would become a name that differs between the clusters.
        path.substring(1).replace(Target.ID, "1"));
  }

  private static String parent(String path) {
    int slash = path.lastIndexOf('/');
    return slash <= 0 ? "/" : path.substring(0, slash);
  }
}
