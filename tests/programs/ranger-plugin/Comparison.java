import static org.apache.hadoop.fs.permission.FsAction.EXECUTE;
import static org.apache.hadoop.fs.permission.FsAction.NONE;
import static org.apache.hadoop.fs.permission.FsAction.READ;
import static org.apache.hadoop.fs.permission.FsAction.READ_EXECUTE;
import static org.apache.hadoop.fs.permission.FsAction.WRITE;

import java.io.IOException;
import java.net.URI;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DFSClient;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.protocol.HdfsFileStatus;
import org.apache.hadoop.hdfs.server.namenode.EditLogFileOutputStream;
import org.apache.hadoop.hdfs.server.namenode.NameNode;
import org.apache.hadoop.metrics2.lib.DefaultMetricsSystem;

/**
 * Makes the same random calls on Hadal and on Apache HDFS with Ranger's plug-in, and compares the verdicts.
 * Arguments: FIRST_SEED SEEDS HADAL_URI. The only accepted differences are those that the handbook's page
 * on Ranger lists.
 */
public class Comparison {
  private static final int CALLS_PER_SEED = 250;
  private static final String SNAPSHOT = "/.snapshot/s";
  private static final String ADMIN = "admin";

  private static final Map<String, DFSClient> HDFS = new HashMap<>(), HADAL = new HashMap<>();
  private static final Map<String, Integer> TALLY = new TreeMap<>();

  interface Action {
    void run(DFSClient client, String path) throws IOException;
  }

  /** If {@code stricter} is set, it names the reason why Hadal must deny the call. */
  record Call(String name, String stricter, Action action) {}

  enum Verdict { ALLOWED, DENIED, FAILED }

  record Outcome(Verdict verdict, String message) {}

  private final Random random;
  private final String top;
  /** The paths in HDFS now, and when the snapshot was taken. Files are called f or g. */
  private TreeMap<String, HdfsFileStatus> live, snapshot;
  private String user;

  private Comparison(long seed) {
    random = new Random(seed);
    top = Policies.top(seed);
  }

  public static void main(String[] arguments) throws Exception {
    // The NameNode's threads would keep the JVM alive.
    Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
      error.printStackTrace();
      System.exit(1);
    });
    Configuration conf = new HdfsConfiguration();
    DefaultMetricsSystem.setMiniClusterMode(true);
    EditLogFileOutputStream.setShouldSkipFsyncForTesting(true);
    NameNode.format(conf);
    String hdfs = "hdfs://127.0.0.1:" + NameNode.createNameNode(new String[0], conf).getNameNodeAddress().getPort();
    for (var side : Map.of(hdfs, HDFS, arguments[2], HADAL).entrySet()) {
      for (String user : List.of(ADMIN, "alice", "bob", "carol")) {
        side.getValue().put(user, ((DistributedFileSystem) FileSystem.newInstance(URI.create(side.getKey()), conf, user)).getClient());
      }
    }
    boolean agrees = true;
    long first = Long.parseLong(arguments[0]);
    for (long seed = first; seed < first + Long.parseLong(arguments[1]); seed++) {
      agrees &= new Comparison(seed).run();
    }
    TALLY.forEach((result, count) -> System.out.printf("%7d %s%n", count, result));
    System.exit(agrees ? 0 : 1);
  }

  private boolean run() throws IOException {
    for (int count = 0; count < 12; count++) {
      onBoth(newPath(false), (client, path) -> client.create(path, true).close());
    }
    for (String path : scan().keySet()) {
      String owner = pick(List.of(ADMIN, pick(Policies.USERS))), group = pick(Policies.GROUPS);
      onBoth(path, (client, it) -> client.setOwner(it, owner, group));
      onBoth(path, chmod());
      if (random.nextInt(5) == 0) {
        onBoth(path, setfacl());
      }
    }
    onBoth(top, DFSClient::allowSnapshot);
    onBoth(top, (client, path) -> client.createSnapshot(path, "s"));
    live = snapshot = scan();
    for (int count = 0; count < CALLS_PER_SEED; count++) {
      // After a difference, the trees may differ too.
      if (!step()) {
        return false;
      }
    }
    return true;
  }

  private boolean step() throws IOException {
    user = pick(Policies.USERS);
    boolean isRead = random.nextBoolean(), inSnapshot = isRead && random.nextInt(4) == 0;
    String path = !inSnapshot && random.nextInt(6) == 0
        ? newPath(random.nextBoolean()) : pick(List.copyOf((inSnapshot ? snapshot : live).keySet()));
    Call call = isRead ? read(path, inSnapshot) : mutation(path);
    String spelled = (isRead && random.nextInt(5) == 0 ? "/.reserved/raw" : "") + (inSnapshot ? path.replace(top, top + SNAPSHOT) : path);
    boolean byInode = spelled.equals(path) && live.containsKey(path) && random.nextInt(5) == 0;
    Outcome expected = attempt(HDFS, call, spelled, byInode), actual = attempt(HADAL, call, spelled, byInode);
    if (byInode && actual.message.contains("use its full path")) {
      TALLY.merge("repeated by path: inode ID below an unlistable directory", 1, Integer::sum);
      actual = attempt(HADAL, call, path, false);
    }
    // With or without Ranger, HDFS checks quota usage with the code for a recursive delete.
    boolean isStickyRead = call.name.equals("quota") && expected.message.contains("by sticky bit");
    String result = isStickyRead ? "not compared: sticky bit on quota usage" : classify(call, expected.verdict, actual);
    if (result == null) {
      System.out.printf("%s: %s on %s%s (stricter: %s)%n  HDFS:  %s%n  Hadal: %s%n",
          user, call.name, spelled, byInode ? " by inode" : "", call.stricter, expected, actual);
      return false;
    }
    TALLY.merge(result, 1, Integer::sum);
    if (!isRead && expected.verdict == Verdict.ALLOWED) {
      if (actual.verdict == Verdict.DENIED) {
        call.action.run(HADAL.get(ADMIN), path);
      }
      live = scan();
    }
    return true;
  }

  /** Returns null if Hadal's outcome is not acceptable. */
  private static String classify(Call call, Verdict expected, Outcome actual) {
    if (expected == actual.verdict) {
      return expected == Verdict.ALLOWED && call.stricter != null ? null : "same: " + expected;
    }
    if (actual.verdict != Verdict.DENIED) {
      return null;
    }
    if (call.stricter != null) {
      return "stricter: " + call.stricter;
    }
    if (call.name.equals("summary") && actual.message.matches(".*(access=EXECUTE, inode=\"[^\"]*\":|details are withheld).*")) {
      return "stricter: summary below a closed directory";
    }
    return null;
  }

  private Outcome attempt(Map<String, DFSClient> side, Call call, String path, boolean byInode) throws IOException {
    String spelled = byInode ? "/.reserved/.inodes/" + side.get(ADMIN).getFileInfo(path).getFileId() : path;
    try {
      call.action.run(side.get(user), spelled);
      return new Outcome(Verdict.ALLOWED, "");
    } catch (IOException error) {
      String message = error.toString().lines().findFirst().get();
      return new Outcome(message.contains("AccessControlException") ? Verdict.DENIED : Verdict.FAILED, message);
    }
  }

  private Call read(String path, boolean inSnapshot) {
    record Read(String name, FsAction needs, Action action) {}
    FsAction access = pick(List.of(FsAction.values()));
    Read read = pick(List.of(
        new Read("stat", NONE, DFSClient::getFileInfo),
        new Read("getfacl", NONE, DFSClient::getAclStatus),
        new Read("getfattr", READ, DFSClient::getXAttrs),
        new Read("storage policy", READ, DFSClient::getStoragePolicy),
        new Read("zone", READ, DFSClient::getEZForPath),
        new Read("access " + access, access, (client, it) -> client.checkAccess(it, access)),
        new Read("list", isFile(path) ? NONE : READ_EXECUTE, (client, it) -> client.listPaths(it, new byte[0])),
        new Read("open", READ, (client, it) -> client.open(it).close()),
        new Read("quota", NONE, (client, it) -> client.getNamenode().getQuotaUsage(it)),
        new Read("summary", NONE, (client, it) -> client.getNamenode().getContentSummary(it))));
    // HDFS reports a missing file before it checks permissions.
    boolean canOpen = isFile(path) && (inSnapshot || live.containsKey(path));
    if (read.name.equals("open") && !canOpen || read.name.equals("quota") && (inSnapshot || !isShallow(path, 1))) {
      return read(path, inSnapshot);
    }
    if (read.name.equals("open") && denied(inSnapshot ? snapshot : live, parent(path)).implies(EXECUTE)) {
      return new Call(read.name, "open in a denied directory", read.action);
    }
    boolean isDenied = inSnapshot
        && (denied(snapshot, isFile(path) ? parent(path) : path).implies(EXECUTE) || denied(snapshot, path).and(read.needs) != NONE);
    if (inSnapshot && read.name.equals("summary")) {
      isDenied |= snapshot.keySet().stream().filter(it -> !isFile(it) && (it + "/").startsWith(path + "/")).anyMatch(it ->
          denied(snapshot, it).or(Plugin.denied(user, it.replace(top, top + SNAPSHOT), snapshot.get(it).getOwner())).and(READ_EXECUTE) != NONE);
    }
    return new Call(read.name, isDenied ? "snapshot of a denied path" : null, read.action);
  }

  @SuppressWarnings("deprecation")
  private Call mutation(String path) {
    String to = newPath(!isFile(path)), group = pick(Policies.GROUPS);
    Call call = switch (random.nextInt(live.containsKey(path) ? 14 : 3)) {
      case 0, 1 -> isFile(path)
          ? new Call("create", null, (client, it) -> client.create(it, true).close())
          : new Call("mkdirs", null, (client, it) -> client.mkdirs(it, null, true));
      case 2, 3 -> isShallow(path, 2) ? new Call("delete", stricterDelete(path), (client, it) -> client.delete(it, true)) : null;
      case 4 -> !isFile(path) ? null : pick(List.of(
          new Call("append", null, (client, it) -> client.append(it, 512, EnumSet.of(CreateFlag.APPEND), null, null).close()),
          new Call("truncate", null, (client, it) -> client.truncate(it, 0)),
          new Call("recover lease", null, (client, it) -> client.getNamenode().recoverLease(it, client.getClientName())),
          new Call("setrep", null, (client, it) -> client.setReplication(it, (short) 2))));
      case 5 -> new Call("touch", null, (client, it) -> client.setTimes(it, 1, 1));
      case 6 -> new Call("setfattr", null, (client, it) -> client.setXAttr(it, "user.a", null, EnumSet.allOf(XAttrSetFlag.class)));
      case 7 -> new Call("chmod", null, chmod());
      case 8 -> new Call("setfacl", null, setfacl());
      case 9 -> new Call("chgrp", null, (client, it) -> client.setOwner(it, null, group));
      case 10 -> live.containsKey(to) ? null : new Call("move to " + to, stricterMove(path, to), (client, it) -> {
        if (!client.rename(it, to)) {
          throw new IOException("rename returned false");
        }
      });
      case 11 -> !isShallow(path, 2) ? null : new Call("trash to " + to, either(stricterDelete(path), stricterMove(path, to)),
          (client, it) -> client.rename(it, to, Rename.TO_TRASH));
      default -> new Call("rename to " + to, either(stricterMove(path, to), stricterUnlink(to)),
          (client, it) -> client.rename(it, to, Rename.OVERWRITE));
    };
    return call == null ? mutation(path) : call;
  }

  /** In a subtree, version 1.2 of the plug-in builds wrong paths from the second level on. */
  private boolean isShallow(String path, int levels) {
    return subtree(path).stream().allMatch(it -> it.substring(path.length()).split("/").length <= levels + 1);
  }

  private String stricterUnlink(String path) {
    if (!live.containsKey(path)) {
      return null;
    }
    HdfsFileStatus parent = live.get(parent(path));
    if (parent != null && parent.getPermission().getStickyBit() && !List.of(parent.getOwner(), live.get(path).getOwner()).contains(user)) {
      return "sticky bit";
    }
    return denied(live, path).implies(WRITE) ? "removal of a path that denies writes" : null;
  }

  private String stricterDelete(String path) {
    String reason = null;
    for (String it : subtree(path)) {
      boolean isDenied = subtree(it).size() > 1 && denied(live, it) != NONE;
      reason = either(reason, isDenied ? "deny inside a deleted tree" : stricterUnlink(it));
    }
    return reason;
  }

  private String stricterMove(String from, String to) {
    boolean escapes = subtree(from).stream()
        .anyMatch(it -> !Plugin.denied(user, to + it.substring(from.length()), live.get(it).getOwner()).implies(denied(live, it)));
    return escapes ? "rename out of a deny" : stricterUnlink(from);
  }

  private FsAction denied(Map<String, HdfsFileStatus> tree, String path) {
    return Plugin.denied(user, path, tree.get(path).getOwner());
  }

  private Action chmod() {
    var mode = new FsPermission(pick(List.of(0777, 0777, 0777, 0775, 0755, 01777, 0700, random.nextInt(01000))).shortValue());
    return (client, path) -> client.setPermission(path, mode);
  }

  private Action setfacl() {
    String who = random.nextBoolean() ? "user:" + pick(Policies.USERS) : "group:" + pick(Policies.GROUPS);
    var entries = AclEntry.parseAclSpec(who + ":" + pick(List.of(FsAction.values())).SYMBOL, true);
    return (client, path) -> client.modifyAclEntries(path, entries);
  }

  private TreeMap<String, HdfsFileStatus> scan() throws IOException {
    DFSClient client = HDFS.get(ADMIN);
    var tree = new TreeMap<>(Map.of(top, client.getFileInfo(top)));
    for (String path = top; path != null; path = tree.higherKey(path)) {
      if (!isFile(path)) {
        for (HdfsFileStatus entry : client.listPaths(path, new byte[0]).getPartialListing()) {
          tree.put(entry.getFullName(path), entry);
        }
      }
    }
    return tree;
  }

  private List<String> subtree(String path) {
    return live.keySet().stream().filter(it -> (it + "/").startsWith(path + "/")).toList();
  }

  private String newPath(boolean isDirectory) {
    return top + Policies.directory(random) + pick(isDirectory ? List.of("", "/c") : List.of("/f", "/g"));
  }

  private <T> T pick(List<T> choices) {
    return Policies.pick(random, choices);
  }

  private static void onBoth(String path, Action action) throws IOException {
    action.run(HDFS.get(ADMIN), path);
    action.run(HADAL.get(ADMIN), path);
  }

  private static boolean isFile(String path) {
    return path.endsWith("/f") || path.endsWith("/g");
  }

  private static String parent(String path) {
    return path.substring(0, path.lastIndexOf('/'));
  }

  private static String either(String first, String second) {
    return first != null ? first : second;
  }
}
